package joining

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/picketd/picket/internal/join"
)

func TestFailedJoinExplainsItsAddresses(t *testing.T) {
	h := New(Config{PodSubnets: []netip.Prefix{netip.MustParsePrefix("10.88.0.0/16")}})
	const failure = "the first error"
	for _, c := range []struct {
		own, doors string
		reason     join.Reason
		want       string // "": the error is unchanged
	}{
		{"10.0.2.15", "10.0.2.15:9746", join.ReasonUnreachable, "connects to itself. On the door, choose an address"},
		{"192.168.56.3", "10.0.2.15:9746", join.ReasonOtherFleet, "--address=IP"},
		{"10.0.2.15", "192.168.56.2:9746 10.0.2.15:9746", join.ReasonUnreachable, failure + ". This host has the address 10.0.2.15 too"},
		{"10.0.2.15", "10.88.0.1:9746", join.ReasonUnreachable, failure + ". The door's address 10.88.0.1 is in this host's runtime.podCIDR"},
		{"10.88.3.4", "192.168.56.2:9746", join.ReasonUnreachable, failure + ". This host's address 10.88.3.4 is in its runtime.podCIDR"},
		{"10.0.2.15", "192.168.56.2:9746 door.example:9746", join.ReasonUnreachable, ""},
		{"127.0.0.1", "127.0.0.1:9746", join.ReasonUnreachable, ""},
		{"10.0.2.15", "10.0.2.15:9746", join.ReasonExpired, ""},
	} {
		target := Target{Network: join.Network{Address: c.own, Choices: []string{"127.0.0.1", "10.0.2.15", "10.88.0.1", c.own}}}
		err := h.explainAddresses(join.Errorf(c.reason, failure), strings.Fields(c.doors), target)
		isUnchanged := err.Error() == failure
		if join.ReasonOf(err) != c.reason || !strings.Contains(err.Error(), c.want) || isUnchanged != (c.want == "") {
			t.Errorf("%s to %s: got %q (%s), want %q", c.own, c.doors, err, join.ReasonOf(err), c.want)
		}
	}
}
