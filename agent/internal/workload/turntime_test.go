package workload

import (
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/testkit/longtest"
)

func TestHostsMeasureTheirTurns(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		door, slow := f.Hosts[0], f.Hosts[1]
		web := func(image string) string { return agenttest.WebOf(image, "terminationGracePeriodSeconds: 720") }
		door.Apply(web("busybox:1"))
		f.Within(time.Minute, "web runs", door.RolledOut)
		if turn := door.Why().Rollout.Turn(); turn != 0 {
			t.Errorf("before the first update, a turn takes %s", turn)
		}

		slow.Fake.SetDeaf(slow.Running()[0].ID)
		door.Apply(web("busybox:2"))
		f.Within(15*time.Minute, "web is updated", door.RolledOut)
		slow.PowerCut()
		slow.Boot()
		door.After(time.Minute)

		why := door.Why()
		if quick, long := why.Hosts[0].TurnSeconds, why.Hosts[1].TurnSeconds; quick <= 0 || quick > 2 || long < 720 || long > 722 {
			t.Errorf("the turns have taken %v s and %v s", quick, long)
		}
		if average := why.Rollout.Turn().Truncate(time.Minute); average != 6*time.Minute {
			t.Errorf("the average turn takes %s", average)
		}
	})
}

// A protected update has three waves, of which a small fleet leaves one or two empty.
func TestMessagesCountOnlyWavesWithHosts(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for shape, title := range map[string]string{"s": "the only wave", "--s--": "the only wave", "sss": "wave 1 of 2"} {
		withShape(t, shape, func(f *shapedFleet) {
			f.change(protectionStories["a good change"])
			f.Must(f.awaitVerdict())

			if !slices.ContainsFunc(f.messages, regexp.MustCompile(title+` \(1 host\) ends at`).MatchString) {
				t.Errorf("%s: no message has %q: %q", shape, title, slices.Compact(f.messages))
			}
			if i := slices.IndexFunc(f.messages, regexp.MustCompile(`wave \d of 3|10%`).MatchString); i >= 0 {
				t.Errorf("%s: the user has read: %s", shape, f.messages[i])
			}
		})
	}
}
