package daemonset

import (
	"strings"
	"testing"
)

// Each letter is a host: lower case is reachable, and upper case is not. R reboots.
func TestExcessHosts(t *testing.T) {
	for hosts, want := range map[string]string{"abC": "", "abCD": "", "ABcd": "A", "abCDE": "C", "AbcDE": "A", "ABcDe": "AB", "aBCDE": "BCD", "abRST": "S"} {
		var b whyBuilder
		for name := range strings.SplitSeq(hosts, "") {
			s := Status{Node: name, HostRebooting: name == "R"}
			if name < "a" {
				s.Silent = "unreachable"
			}
			b.statuses = append(b.statuses, s)
		}
		if got := strings.Join(b.excessHosts(), ""); got != want {
			t.Errorf("%s: delete %q, want %q", hosts, got, want)
		}
	}
}
