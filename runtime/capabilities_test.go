package runtime

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

// A capability that the host itself lacks, as in a machine that is a container, is named before runc stumbles over it.
func TestCapabilitiesThatTheHostLacks(t *testing.T) {
	defaults, own := []string{"CAP_CHOWN"}, []string{"CAP_CHOWN", "CAP_KILL"}
	for _, c := range []struct {
		add, drop, want []string
		err             string
	}{
		{add: []string{"CAP_KILL"}, want: []string{"CAP_CHOWN", "CAP_KILL"}},
		{add: []string{"ALL"}, drop: []string{"CAP_CHOWN"}, want: []string{"CAP_KILL"}},
		{add: []string{"CAP_SYS_RESOURCE"}, err: "cannot grant capability CAP_SYS_RESOURCE, because picketd does not have it on this host"},
		{add: []string{"CAP_FLY"}, err: "unknown capability CAP_FLY"},
	} {
		got, err := effectiveCapabilities(defaults, own, Security{AddCapabilities: c.add, DropCapabilities: c.drop})
		if c.err != "" {
			if !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), c.err) {
				t.Errorf("%v: %v", c.add, err)
			}
		} else if err != nil || !slices.Equal(got, c.want) {
			t.Errorf("%v, %v: %v, %v", c.add, c.drop, got, err)
		}
	}
}
