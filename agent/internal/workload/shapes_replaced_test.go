package workload

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// A DaemonSet that is created again at once has no canary, so clients must not wait for one if all its hosts run it.
func TestAReplacedDaemonSetHasNoSoak(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for _, shape := range []string{"s", "ss", "-ss", "--s--", "s-_", "s_"} {
		t.Run(shape, func(t *testing.T) {
			withShape(t, shape, func(f *shapedFleet) {
				began := time.Now()
				f.replace(protectionStories["a good change"])
				f.Must(f.awaitVerdict())
				if took := time.Since(began); took > time.Minute {
					f.T.Errorf("the wait ends after %s, although the old pods have stopped after 30 s", took)
				}
				f.expect(protectionStories["a crash later"])
			})
		})
	}
}

// The other hosts await a new view from a host for as long as its status shows an old pod.
func TestAHostWhoseOldPodStopsSlowlyIsNotUnreachable(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	changesOfTheView := map[string]func(*shapedFleet){
		"the first wave opens": func(f *shapedFleet) {
			f.replace(protectionStories["a good change"])
		},
		"a host joins": func(f *shapedFleet) {
			canary := f.selected[0]
			canary.Fake.SetDeaf(canary.Running()[0].ID)
			f.change(protectionStories["a good change"])
			f.tickFor(5)
			f.addHost(len(f.Hosts), '-')
		},
	}

	for name, changeView := range changesOfTheView {
		t.Run(name, func(t *testing.T) {
			withShape(t, "-s-", func(f *shapedFleet) {
				changeView(f)
				f.Must(f.awaitVerdict())

				blamesHost := func(message string) bool { return strings.Contains(message, "unreachable") }
				if i := slices.IndexFunc(f.messages, blamesHost); i >= 0 {
					f.T.Errorf("all hosts work, but the user has read: %s", f.messages[i])
				}
			})
		})
	}
}

// Clients do not wait for its first wave, but that wave still judges the new pod.
func TestAReplacedDaemonSetThatCrashesHalts(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for _, image := range []string{"crash-0s", "crash-8s"} {
		t.Run(image, func(t *testing.T) {
			withShape(t, "ss", func(f *shapedFleet) {
				f.replace(protectionStory{image: image})
				f.tickFor(55)
				if !report.IsHalted(f.door.DaemonSet("web")) {
					f.T.Errorf("the update has not halted: %s", f.door.Why().Rollout.Message)
				}
			})
		})
	}
}

func TestTheFirstChangeOfATypedSecretHasACanary(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	const secretType = "example.com/login"
	for password, outcome := range map[string]history.Outcome{"2": history.Complete, "crash-20s": history.RolledBack} {
		t.Run(password, func(t *testing.T) {
			withShape(t, "s", func(f *shapedFleet) {
				f.Must(f.door.Delete(corev1.Resource("secrets"), "default", "login"))
				f.replace(protectionStory{secretType: secretType})
				f.Must(f.awaitVerdict())
				f.tickFor(180)

				f.expect(protectionStory{secretType: secretType, password: password, outcome: outcome})
			})
		})
	}
}

// replace deletes the DaemonSet, and creates it again while the old pods are terminating.
func (f *shapedFleet) replace(s protectionStory) {
	for _, h := range f.selected {
		h.Fake.SetDeaf(h.Running()[0].ID)
	}
	f.Must(f.door.Delete(objects.ResourceDaemonSets, "default", "web"))
	f.tick()
	f.change(s)
}
