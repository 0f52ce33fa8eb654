package agent

import (
	"slices"
	"testing"
	"time"

	"github.com/picketd/picket/agent/daemonset"
)

// Another version comes while the old pod takes its whole grace period to end: the next pod is ready when it has, and nothing is left of
// the one in between.
func TestAnotherVersionWhileTheOldPodEnds(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		f.runWeb(2)
		first := f.hosts[0]
		first.fake.SetDeaf("web-0")
		f.hosts[1].apply(webOf("busybox:2", ""))
		f.within(10*time.Second, "host-01 is in its turn", func() bool { return first.own().Terminating })
		f.hosts[1].apply(webOf("busybox:3", ""))
		f.within(10*time.Second, "its next pod is ready", func() bool {
			return slices.ContainsFunc(first.observed().Warm, func(w daemonset.Warm) bool { return w.Prepared && !w.ImagesOnly })
		})
		if !first.own().Terminating {
			t.Error("the old pod has ended before")
		}
		f.rollsOut(time.Minute, "busybox:3", 1)
		f.within(time.Minute, "nothing else is left", func() bool {
			return f.everywhere(func(h *fleetHost) bool { return len(h.fake.List()) == 1 })
		})
	})
}

// Who wrote a version hears directly, once, that it is taken up, beside those whose turn comes next.
func TestTheWriterHearsWhoHasTakenItUp(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		f.runWeb(2)
		f.hosts[1].apply(webUpdating("busybox:2", "1", `picket.io/paused: "true"`))
		first := f.hosts[0]
		f.within(time.Second, "host-01 has heard of it", func() bool { return first.own().Generation == 2 })
		var taken, later, done []string
		if err := first.do(func() error {
			d := first.loop.specs.Entries[web]
			later = first.loop.rollout.DirectRecipients(d, daemonset.Decision{Status: d.OwnStatus, Next: []string{"host-03"}})
			taken = first.loop.rollout.DirectRecipients(d, daemonset.Decision{Next: []string{"host-03"}})
			done = first.loop.rollout.DirectRecipients(d, daemonset.Decision{})
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(taken, []string{"host-03", "host-02"}) || !slices.Equal(later, []string{"host-03"}) || len(done) > 0 {
			t.Errorf("told are %v, then %v, and %v when nothing is to be updated", taken, later, done)
		}
	})
}
