package nodes

import (
	"maps"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/internal/fleetinfo"
)

// RebootReport is what a host reports about reboots. It is zero unless picketd is the machine's systemd service.
type RebootReport struct {
	Support fleetinfo.RebootSupport `json:"support,omitempty"`
	Need    fleetinfo.RebootNeed    `json:"need,omitempty"`
	Turn    RebootTurn              `json:"turn,omitzero"`
}

// RebootTurn announces that a host reboots for a Job. Package reboot decides whether the Node shows it.
type RebootTurn struct {
	UID      types.UID `json:"uid"`
	Job      string    `json:"job"` // namespace/name
	Since    time.Time `json:"since"`
	Deadline time.Time `json:"deadline"`
}

// IsRebooting reports whether the host reboots on purpose, and is not overdue.
func (n *Node) IsRebooting() bool { return n.Rebooting.Job != "" && !n.Rebooting.Overdue }

// Reboots holds Node.Rebooting of all hosts that have it, so that a scrape need not compose every Node. It is safe for concurrent use.
type Reboots struct {
	mu     sync.Mutex
	byHost map[string]fleetinfo.Reboot
}

// Set stores the reboot of a host, or removes it if it is zero. It reports whether that is a change.
func (r *Reboots) Set(host string, reboot fleetinfo.Reboot) (changed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.byHost[host] == reboot:
		return false
	case reboot.Job == "":
		delete(r.byHost, host)
	case r.byHost == nil:
		r.byHost = map[string]fleetinfo.Reboot{host: reboot}
	default:
		r.byHost[host] = reboot
	}
	return true
}

// All returns the reboots by host.
func (r *Reboots) All() map[string]fleetinfo.Reboot {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.byHost)
}
