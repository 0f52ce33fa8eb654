package workload

import (
	"slices"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// Another version comes while the old pod takes its whole grace period to end: the next pod is ready when it has, and nothing is left of
// the one in between.
func TestAnotherVersionWhileTheOldPodEnds(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(2)
		first := f.Hosts[0]
		first.Fake.SetDeaf("web-0")
		f.Hosts[1].Apply(agenttest.WebOf("busybox:2", ""))
		f.Within(10*time.Second, "host-01 is in its turn", func() bool { return first.Own().Terminating })
		f.Hosts[1].Apply(agenttest.WebOf("busybox:3", ""))
		f.Within(10*time.Second, "its next pod is ready", func() bool {
			return slices.ContainsFunc(first.Observed().Warm, func(w daemonset.Warm) bool { return w.Prepared && !w.ImagesOnly })
		})
		if !first.Own().Terminating {
			t.Error("the old pod has ended before")
		}
		f.RollsOut(time.Minute, "busybox:3", 1)
		f.Within(time.Minute, "nothing else is left", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return len(h.Fake.List()) == 1 })
		})
	})
}

// Who wrote a version hears directly, once, that it is taken up, beside those whose turn comes next.
func TestTheWriterHearsWhoHasTakenItUp(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(2)
		f.Hosts[1].Apply(agenttest.WebUpdating("busybox:2", "1", `picket.io/paused: "true"`))
		first := f.Hosts[0]
		f.Within(time.Second, "host-01 has heard of it", func() bool { return first.Own().Generation == 2 })
		var taken, later, done []string
		if err := first.Do(func() error {
			d := first.Loop.Specs.Entries[agenttest.Web]
			later = first.Loop.Rollout.DirectRecipients(d, daemonset.Decision{Status: d.OwnStatus, Next: []string{"host-03"}})
			taken = first.Loop.Rollout.DirectRecipients(d, daemonset.Decision{Next: []string{"host-03"}})
			done = first.Loop.Rollout.DirectRecipients(d, daemonset.Decision{})
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(taken, []string{"host-03", "host-02"}) || !slices.Equal(later, []string{"host-03"}) || len(done) > 0 {
			t.Errorf("told are %v, then %v, and %v when nothing is to be updated", taken, later, done)
		}
	})
}
