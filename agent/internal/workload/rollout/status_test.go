package rollout

import (
	"slices"
	"testing"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// The next hosts get a status directly when they may have waited for it.
func TestWhoGetsAStatusDirectly(t *testing.T) {
	before := daemonset.Status{View: daemonset.Digest{1}, HasPod: true, Available: true, Code: daemonset.CodeBefore}
	failed := before
	failed.Available = false
	for _, c := range []struct {
		what   string
		own    daemonset.Status
		status daemonset.Status
		direct bool
	}{
		{"it waits for another host", before, daemonset.Status{HasPod: true, Code: daemonset.CodeUpdating}, false},
		{"its turn has begun", before, daemonset.Status{HasPod: true, Updating: true, Terminating: true}, false},
		{"its turn is over", before, daemonset.Status{HasPod: true, Updated: true, Available: true}, true},
		{"the new pod does not start", before, daemonset.Status{HasPod: true, Updating: true, Stuck: true}, true},
		{"the old pod is available again", failed, daemonset.Status{HasPod: true, Code: daemonset.CodeUpdating}, true},
	} {
		c.status.View = before.View
		if got := (&Manager{}).DirectRecipients(&specs.Entry{OwnStatus: c.own}, daemonset.Decision{Status: c.status, Next: []string{"host-02"}}); (len(got) > 0) != c.direct {
			t.Errorf("%s: %q get it directly", c.what, got)
		}
	}
}

func TestFewHostsGetAStatusDirectly(t *testing.T) {
	decision := daemonset.Decision{Next: []string{"a", "b", "c", "d", "e", "f"}}
	if got := (&Manager{}).DirectRecipients(&specs.Entry{}, decision); !slices.Equal(got, decision.Next[:4]) {
		t.Errorf("%q get it directly, want the first four", got)
	}
}
