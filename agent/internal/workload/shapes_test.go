package workload

import (
	"errors"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/testkit/longtest"
)

func TestProtectionInEveryShape(t *testing.T) {
	for name, story := range protectionStories {
		t.Run(name, func(t *testing.T) {
			inEveryShape(t, func(f *shapedFleet) { f.expect(story) })
		})
	}
}

// A canary replaces a broken pod without waiting for its wave.
func TestACorrectionHasACanaryInEveryShape(t *testing.T) {
	inEveryShape(t, func(f *shapedFleet) {
		f.expect(protectionStories["a wrong Secret after a withdrawal"])
		f.change(protectionStory{password: "crash-40s"})
		if err := f.awaitVerdict(); err == nil || errors.Is(err, errNoVerdict) {
			f.T.Errorf("a correction that crashes after 40 s ends with %v", err)
		}
		f.change(protectionStory{password: "3"})
		f.Must(f.awaitVerdict())
	})
}

func TestAHostJoinsDuringTheSoakInEveryShape(t *testing.T) {
	inEveryShape(t, func(f *shapedFleet) {
		f.change(protectionStories["a good change"])
		for range 30 {
			f.tick()
		}
		f.addHost(len(f.Hosts), '-')
		f.Must(f.awaitVerdict())
	})
}

// Helm's --atomic applies the earlier manifest when its timeout expires, and then waits with the same timeout.
func TestAReturnDuringTheSoakIsImmediateInEveryShape(t *testing.T) {
	inEveryShape(t, func(f *shapedFleet) {
		f.change(protectionStories["a good change"])
		f.tickFor(60)

		began := time.Now()
		f.change(protectionStory{})
		f.Must(f.awaitVerdict())
		if took := time.Since(began); took > time.Minute {
			f.T.Errorf("the return to the last good revision takes %s", took)
		}

		f.change(protectionStories["a crash later"])
		if err := f.awaitVerdict(); err == nil || errors.Is(err, errNoVerdict) {
			f.T.Errorf("a later change that crashes after 40 s ends with %v", err)
		}
	})
}

// An outdated file is a change like any other.
func TestAReturnAfterTheSoakHasACanaryInEveryShape(t *testing.T) {
	inEveryShape(t, func(f *shapedFleet) {
		f.expect(protectionStories["a good change"])

		began := time.Now()
		f.change(protectionStory{})
		f.Must(f.awaitVerdict())
		if took := time.Since(began); took < 2*time.Minute {
			f.T.Errorf("the earlier manifest has passed after %s, without its soak time", took)
		}
	})
}

func TestTheHistoryBlamesNoRevisionForHostsThatAreOff(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withShape(t, "sSS", func(f *shapedFleet) {
		list, err := f.door.Loop.Changelog.List(f.T.Context())
		f.Must(err)
		namesHosts := func(c history.Change) bool { return c.Number == 1 && strings.Contains(c.Cause, "Unreachable: ") }
		if !slices.ContainsFunc(list.Changes, namesHosts) {
			f.T.Errorf("the history does not say that hosts are off: %+v", list.Changes)
		}
	})
}

func TestADoorInTheMinorityReportsNoSuccess(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withShape(t, "sSS", func(f *shapedFleet) {
		f.change(protectionStories["a good change"])
		if f.awaitVerdict() == nil {
			f.T.Error("the change has succeeded on one of three hosts")
		}
	})
}

// picket rollout status ends with this message, seconds before the hosts know whether old pods fail too.
func TestAHaltAnnouncesItsRollback(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withShape(t, "sss", func(f *shapedFleet) {
		f.change(protectionStory{image: "crash-6s"})
		for i := 0; i < 120 && !report.IsHalted(f.door.DaemonSet("web")); i++ {
			f.tick()
		}
		if message := report.ConditionOf(f.door.DaemonSet("web"), "RolloutBlocked").Message; !strings.Contains(message, "rolls back") {
			f.T.Errorf("the update is blocked with %q", message)
		}
	})
}

func TestAWaveThatWaitsForContactAnnouncesNoEndInThePast(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for _, soak := range []string{"10s", "2m"} {
		t.Run(soak, func(t *testing.T) {
			withShape(t, "s-", func(f *shapedFleet) {
				f.door.Apply(agenttest.DefaultsOf(agenttest.ProtectOn + ", wave-soak: " + soak))
				f.tickFor(5)
				f.change(protectionStory{image: "2"})
				f.tickFor(4)
				f.Hosts[1].PowerOff()
				f.expectEndsAhead(300)
			})
		})
	}
}

var announcedEnd = regexp.MustCompile(`ends at (\S+)`)

// expectEndsAhead reads picket why for some seconds.
func (f *shapedFleet) expectEndsAhead(seconds int) {
	announcements := 0
	for range seconds {
		f.tick()
		message := f.door.Why().Rollout.Message
		match := announcedEnd.FindStringSubmatch(message)
		if match == nil {
			continue
		}
		announcements++
		end, err := time.Parse(time.RFC3339, match[1])
		f.Must(err)
		if time.Since(end) > 4*time.Second {
			f.T.Fatalf("at %s: %s", time.Now().Format(time.RFC3339), message)
		}
	}
	if announcements < seconds/2 {
		f.T.Errorf("the wave has had an end for only %d s: %s", announcements, f.door.Why().Rollout.Message)
	}
}

// The new pod cannot be why the other host is gone.
func TestAChangePassesIfTheOnlyOtherHostHasJustGoneOff(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withShape(t, "ss", func(f *shapedFleet) {
		f.Hosts[1].PowerOff()
		f.selected = f.selected[:1]
		f.tickFor(5)
		f.expect(protectionStories["a good change"])
	})
}

func TestTheDoorReplacesTheOnlyOtherHostAsTheCanary(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withShape(t, "ss", func(f *shapedFleet) {
		f.Hosts[1].PowerCut()
		f.selected = f.selected[:1]
		f.change(protectionStories["a good change"])
		f.Must(f.awaitVerdict())
	})
}
