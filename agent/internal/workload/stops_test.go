package workload

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/protocol/stopped"
)

// stopStories are the ways in which a change meets a daemon that is stopped on all hosts. Each ends before the start.
var stopStories = map[string]func(*shapedFleet, protectionStory){
	"before the change": func(f *shapedFleet, s protectionStory) {
		f.actOnAll(stopped.ActionStop)
		f.change(s)
	},
	"before two changes": func(f *shapedFleet, s protectionStory) {
		f.actOnAll(stopped.ActionStop)
		f.change(protectionStory{image: "crash-0s"})
		f.tickFor(20)
		f.change(s)
	},
	"during the soak": func(f *shapedFleet, s protectionStory) {
		f.change(s)
		f.tickFor(10)
		f.actOnAll(stopped.ActionStop)
	},
}

func TestAChangeKeepsItsCanaryWhileTheDaemonIsStoppedInEveryShape(t *testing.T) {
	for when, interrupt := range stopStories {
		for _, name := range []string{"a good change", "a crash later", "a bad Secret"} {
			t.Run(name+"/"+when, func(t *testing.T) {
				inEveryShape(t, func(f *shapedFleet) {
					story := protectionStories[name]
					interrupt(f, story)
					f.tickFor(150)
					f.expectCanaryAfterStart(story)
				})
			})
		}
	}
}

func (f *shapedFleet) actOnAll(action stopped.Action) {
	for _, h := range f.selected {
		_, _, err := h.Backend().ActOnDaemon(f.T.Context(), types.NamespacedName{Namespace: "default", Name: "web"}, action, "root")
		f.Must(err)
	}
	f.tickFor(5)
}

// expectCanaryAfterStart starts the daemon on all hosts. A bad change may then run on one host, and is rolled back.
func (f *shapedFleet) expectCanaryAfterStart(s protectionStory) {
	hadBadChange := map[string]bool{}
	f.onSettings = func(h *agenttest.FleetHost, settings string) {
		if strings.Contains(settings, "crash") {
			hadBadChange[h.Config.Node.Name] = true
		}
	}

	f.actOnAll(stopped.ActionStart)
	if slices.Contains(f.containers(), "") {
		f.T.Errorf("a host has not started the daemon at once: %s", f.door.Why().Rollout.Message)
	}
	err := f.awaitVerdict()
	if isGood := s.outcome == history.Complete; isGood != (err == nil) || errors.Is(err, errNoVerdict) {
		f.T.Fatalf("the wait ends with %v: %s", err, f.door.Why().Rollout.Message)
	}
	if len(hadBadChange) > 1 {
		f.T.Errorf("the bad change has run on %v", hadBadChange)
	}

	f.tickFor(45)
	clear(hadBadChange)
	f.tick()
	if why := f.door.Why().Rollout; len(hadBadChange) > 0 || int(why.Available) != len(f.selected) {
		f.T.Errorf("not all pods work: %s", why.Message)
	}
}
