package fleetlevel

import "github.com/picketd/picket/internal/text/shortlist"

// maxNamedHosts is how many hosts a Hold names in its message.
const maxNamedHosts = 5

// Hold is why a host keeps its containers and applies no changes: its fleet comes from a release that cannot run beside this one.
type Hold struct {
	// Hosts are not upgraded yet. If there are none, no door has raised the fleet to the Lowest level yet.
	Hosts []string `json:"hosts,omitempty"`
}

// String returns the cause and the fix.
func (h Hold) String() string {
	if len(h.Hosts) == 0 {
		return "the upgrade of the fleet is incomplete: run picket finish-upgrade on a door"
	}
	return "the upgrade of the fleet is incomplete: upgrade picketd on " + shortlist.Sentence.Join(h.Hosts, maxNamedHosts) +
		", or remove a host that is permanently gone with picket delete node"
}
