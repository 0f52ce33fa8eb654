package workload

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// shipperFleet runs a daemon that sends and logs every second. A tag with "mute" sends nothing, a tag with "flood" sends 15 times
// as much, a tag with "noisy" logs errors, and a tag with "warning" logs warnings.
type shipperFleet struct {
	*protectedFleet
	canary   *agenttest.FleetHost
	settings string
	repaired bool      // all tags work
	spoiled  time.Time // if set, the pods that are created later log errors
}

func withShippers(t *testing.T, policy string, test func(t *testing.T, f *shipperFleet)) {
	withFleetToProtect(t, func(t *testing.T, p *protectedFleet) {
		f := &shipperFleet{protectedFleet: p, canary: p.Hosts[2], settings: `picket.io/waves: "1 host; kubernetes.io/hostname=host-04"`}
		if policy != "" {
			f.settings += ", picket.io/on-anomaly: " + policy
		}
		f.install(agenttest.WebUpdating("busybox:1", "1", f.settings))
		f.run(2 * time.Minute)
		test(t, f)
	})
}

func (f *shipperFleet) update(tag string, period time.Duration) {
	f.door.Apply(agenttest.WebUpdating("busybox:"+tag, "1", f.settings))
	f.run(period)
}

func (f *shipperFleet) run(period time.Duration) {
	for end := time.Now().Add(period); time.Now().Before(end); f.door.After(time.Second) {
		for _, h := range f.Up() {
			for _, p := range core.OwnPods(h.Loop.Env) {
				f.work(h, p)
			}
		}
	}
}

func (f *shipperFleet) work(h *agenttest.FleetHost, p *corev1.Pod) {
	c, line := p.Spec.Containers[0], "level=info msg=sent"
	if f.repaired || !strings.Contains(c.Image, "mute") {
		h.Fake.AddSent(string(p.UID), 1000)
	}
	if strings.Contains(c.Image, "flood") {
		h.Fake.AddSent(string(p.UID), 14000)
	}
	if strings.Contains(c.Image, "warning") {
		line = "level=warn msg=deprecated"
	}
	isSpoiled := !f.spoiled.IsZero() && !p.CreationTimestamp.Time.Before(f.spoiled)
	if !f.repaired && (isSpoiled || strings.Contains(c.Image, "noisy")) {
		line = "level=error msg=\"wrong password\""
	}
	path := pod.LogPath(h.Config.Runtime.PodLogs, p, c.Name, 0)
	f.Must(os.MkdirAll(filepath.Dir(path), 0o700))
	log, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	f.Must(err)
	fmt.Fprintln(log, time.Now().Format(time.RFC3339Nano), "stderr F", line)
	f.Must(log.Close())
}

// expectShown checks the comparisons that a viewer gets from the door.
func (f *shipperFleet) expectShown(texts ...string) {
	f.T.Helper()
	shown := report.DescribeComparisons(report.FetchComparisons(f.T.Context(), f.door.Why(), func(ctx context.Context, path string) ([]byte, error) {
		return f.Client(f.door, pki.Viewer).RESTClient().Get().AbsPath(path).DoRaw(ctx)
	}))
	for _, text := range texts {
		if !strings.Contains(strings.Join(strings.Fields(shown), " "), text) {
			f.T.Fatalf("the comparison lacks %q:\n%s", text, shown)
		}
	}
}

func (f *shipperFleet) expectHeld(tag string, evidence ...string) {
	f.T.Helper()
	f.expectShown(evidence...)
	for _, h := range f.Hosts {
		if h.Runs("busybox:"+tag) != (h == f.canary) {
			f.T.Fatalf("not only the canary runs %s:\n%s", tag, f.Report())
		}
	}
	ds, status, command := f.door.DaemonSet("web"), f.door.FleetStatus(), f.door.Why().Rollout.Command
	if report.RolloutError(ds) == nil || status.OK || !status.Problems[0].Final {
		f.T.Errorf("clients keep waiting: %+v", status.Problems)
	}
	if !strings.Contains(command, "rollout undo ds/web") || !strings.Contains(command, "rollout promote ds/web") {
		f.T.Errorf("the command is %q", command)
	}
	if metrics := f.door.Scrape("picket_rollout_blocked"); !strings.Contains(metrics, `reason="AnomalyHeld"} 1`) {
		f.T.Errorf("no alert can fire:\n%s", metrics)
	}
}

func (f *shipperFleet) expectEverywhere(tag string) {
	f.T.Helper()
	if !allRunImage(f.protectedFleet.Fleet, "busybox:"+tag) || !f.door.FleetStatus().OK {
		f.T.Fatalf("%s is not complete: %s\n%s", tag, f.door.Why().Rollout.Message, f.Report())
	}
}

// bothSoaks is the time that an update takes with the default soak times.
const bothSoaks = 3*time.Minute + 5*time.Second

// untilClientsFail is the default soak time of the canary, and one more for the hold.
const untilClientsFail = 4*time.Minute + 15*time.Second

func TestAnAnomalyHoldsUntilItEnds(t *testing.T) {
	withShippers(t, "Hold", func(t *testing.T, f *shipperFleet) {
		f.update("mute", 20*time.Second)
		f.canary.Kill()
		f.run(105 * time.Second)
		f.canary.Boot()
		f.run(5 * time.Second)
		if own := f.canary.Own(); own.Code.String() != reasons.Comparing && own.Code.String() != reasons.Soaking {
			t.Errorf("a canary that has observed nothing reports %q", own.Reason)
		}
		for range 2 { // before and during the hold
			f.canary.Kill()
			f.canary.Boot()
			f.run(6 * time.Minute)
			f.expectHeld("mute", "Sent 1000 B/s 0 B/s ANOMALY")
		}
		f.update("mute-too", untilClientsFail)
		f.expectHeld("mute-too", "1000 B/s 0 B/s ANOMALY")
		f.repaired = true
		f.run(100 * time.Second)
		f.expectEverywhere("mute-too")
	})
}

// Clients would keep waiting for the unreachable host, although only a user can end the hold.
func TestAnUnreachableHostDoesNotHideAHold(t *testing.T) {
	withShippers(t, "Hold", func(t *testing.T, f *shipperFleet) {
		f.settings = `picket.io/waves: "kubernetes.io/hostname in (host-02,host-03)", picket.io/on-anomaly: Hold`
		f.update("mute", 30*time.Second)
		f.Hosts[1].Kill()
		f.run(untilClientsFail)
		blockedBy(f.protectedFleet.Fleet, f.door, reasons.AnomalyHeld)
		if report.RolloutError(f.door.DaemonSet("web")) == nil {
			t.Error("clients keep waiting")
		}
	})
}

func TestAnAnomalyIsUndoneOrAccepted(t *testing.T) {
	withShippers(t, "Hold", func(t *testing.T, f *shipperFleet) {
		f.update("noisy", untilClientsFail)
		f.expectHeld("noisy", "has been logging errors", `| level=error msg="wrong password"`)
		undoByAPI(f.protectedFleet.Fleet, f.door)
		f.run(15 * time.Second)
		f.expectEverywhere("1")
		f.expectInHistory("Held anomaly on host-03: the new pod runs, but keeps logging errors")

		f.update("mute", untilClientsFail)
		f.expectHeld("mute", "sends 100 % less")
		const named = "host-03: the new pod runs, but sends 100 % less"
		forHelm := report.ConditionOf(f.door.DaemonSet("web"), reasons.Stalled).Message
		for _, message := range []string{forHelm, f.door.FleetStatus().Problems[0].Message} {
			if !strings.Contains(message, named) || !strings.Contains(message, "ends by itself") {
				t.Errorf("the message is %q", message)
			}
		}
		_, err := f.door.Promote(false)
		f.Must(err)
		f.run(70 * time.Second)
		f.expectEverywhere("mute")
		list, err := f.door.Loop.Changelog.List(t.Context())
		f.Must(err)
		last := list.Changes[len(list.Changes)-1]
		if last.User == "" || last.User == "picketd" || last.Changed[0] != "promoted revision 4 past the anomaly on "+named {
			t.Errorf("the last change is %+v", last)
		}
	})
}

func (f *shipperFleet) expectInHistory(text string) {
	f.T.Helper()
	list, err := f.door.Loop.Changelog.List(f.T.Context())
	f.Must(err)
	if !strings.Contains(fmt.Sprint(list), text) {
		f.T.Errorf("the history lacks %q: %v", text, list.Changes)
	}
}

func TestClientsOutwaitAShortHold(t *testing.T) {
	withShippers(t, "Hold", func(t *testing.T, f *shipperFleet) {
		f.update("mute", 220*time.Second)
		blockedBy(f.protectedFleet.Fleet, f.door, reasons.AnomalyHeld)
		ds := f.door.DaemonSet("web")
		if err := report.RolloutError(ds); err != nil || report.IsStalled(ds) || f.door.FleetStatus().Problems[0].Final {
			t.Errorf("clients stop waiting: %v; %+v", err, ds.Status.Conditions)
		}
		f.repaired = true
		f.run(100 * time.Second)
		f.expectEverywhere("mute")
	})
}

func TestWarningsHoldNoUpdate(t *testing.T) {
	withShippers(t, "Hold", func(t *testing.T, f *shipperFleet) {
		f.update("warning", time.Minute)
		f.expectShown("warning, holds no update", "| level=warn msg=deprecated")
		f.run(bothSoaks - time.Minute)
		f.expectEverywhere("warning")
		if events := f.canary.EventsOf(reasons.Anomaly); len(events) != 1 {
			t.Errorf("the events are %q", events)
		}
	})
}

func TestAReturnToAProvenRevisionIsNotHeld(t *testing.T) {
	withShippers(t, "Hold", func(t *testing.T, f *shipperFleet) {
		f.update("flood", bothSoaks+time.Minute)
		f.expectEverywhere("flood")
		f.update("1", 20*time.Second)
		f.canary.Kill()
		f.canary.Boot()
		f.run(70 * time.Second)
		f.expectShown("warning, holds no update: the new pod sends 93 % less")
		f.run(bothSoaks)
		f.expectEverywhere("1")
	})
}

// A revision does not include a Secret of this type, so the earlier template would bring the wrong password to all hosts.
func TestAReturnWithANewSecretIsHeld(t *testing.T) {
	withShippers(t, "Hold", func(t *testing.T, f *shipperFleet) {
		apply := func(tag, password string, period time.Duration) {
			secret := "{apiVersion: v1, kind: Secret, metadata: {name: login}, type: kubernetes.io/basic-auth, stringData: {password: " + password + "}}\n---\n"
			f.door.Apply(secret + strings.Replace(agenttest.WebUpdating("busybox:"+tag, "1", f.settings), "image:", "envFrom: [{secretRef: {name: login}}], image:", 1))
			f.run(period)
		}
		apply("2", "right", bothSoaks+2*time.Minute)
		f.expectEverywhere("2")
		f.spoiled = time.Now()
		apply("3", "wrong", bothSoaks)
		blockedBy(f.protectedFleet.Fleet, f.door, reasons.AnomalyHeld)
		apply("2", "wrong", bothSoaks+time.Minute)
		blockedBy(f.protectedFleet.Fleet, f.door, reasons.AnomalyHeld)
	})
}

func TestAnAnomalyOnlyWarnsByDefault(t *testing.T) {
	withShippers(t, "", func(t *testing.T, f *shipperFleet) {
		f.update("mute", bothSoaks)
		f.expectEverywhere("mute")
		f.expectShown("host-03", "sends 100 % less")
		if events := f.canary.EventsOf(reasons.Anomaly); len(events) != 1 {
			t.Errorf("the events are %q", events)
		}
	})
}

func TestAnAnomalyCanBeIgnored(t *testing.T) {
	withShippers(t, "Ignore", func(t *testing.T, f *shipperFleet) {
		f.update("mute", bothSoaks)
		f.expectEverywhere("mute")
		if events := f.canary.EventsOf(reasons.Anomaly); len(events) > 0 {
			t.Errorf("the events are %q", events)
		}
	})
}

// The comparison needs a minute, however short the soak time is.
func TestAShortSoakAnnouncesTheEndOfTheComparison(t *testing.T) {
	withShippers(t, "Hold", func(t *testing.T, f *shipperFleet) {
		f.settings += ", picket.io/wave-soak: 10s"
		f.update("2", 5*time.Second)
		announced := f.door.Why().Waves[0].Until
		if announced == nil {
			t.Fatalf("no end is announced: %s", f.door.Why().Rollout.Message)
		}

		f.run(time.Until(announced.Time) - 2*time.Second)
		if w := f.door.Why().Waves[0]; w.State != reasons.Soaking || !w.Until.Equal(announced) {
			t.Errorf("just before its end at %s, the wave is %+v", announced, w)
		}
		f.run(5 * time.Second)
		if why := f.door.Why(); why.Waves[0].State != whyinfo.WaveDone {
			t.Errorf("after the announced end at %s: %s", announced, why.Rollout.Message)
		}
	})
}

func TestNoAnomalyWithoutABaseline(t *testing.T) {
	withShippers(t, "Hold", func(t *testing.T, f *shipperFleet) {
		f.canary.Fake.SetFail("count sent", errors.New("no BPF"))
		f.update("2", 100*time.Second)
		f.expectShown("Sent bytes are not compared: no BPF")
		f.run(100 * time.Second)
		f.expectEverywhere("2")

		f.run(11 * time.Minute) // the end of the watch
		for range 3 {
			for _, h := range f.Hosts {
				f.crash(h, "busybox:2")
			}
			f.run(15 * time.Second)
		}
		f.update("noisy", time.Minute)
		f.expectShown("not compared: the old pod was down")
		f.run(bothSoaks)
		f.expectEverywhere("noisy")
	})
}

func (f *shipperFleet) crash(h *agenttest.FleetHost, image string) {
	for _, c := range h.Running() {
		if strings.HasSuffix(c.ImageRef, image) {
			h.Fake.Exit(c.ID, 1)
		}
	}
}

func TestAFailingNeighborIsAnAnomaly(t *testing.T) {
	withShippers(t, "Hold", func(t *testing.T, f *shipperFleet) {
		f.door.Apply(strings.ReplaceAll(agenttest.WebUpdating("busybox:other", "1", `picket.io/protect: "false"`), "web", "other"))
		f.run(time.Minute)
		f.update("2", 0)
		for range 10 {
			f.run(15 * time.Second)
			f.crash(f.canary, "busybox:other")
		}
		f.expectShown("ANOMALY: default/other began to fail here")
		blockedBy(f.protectedFleet.Fleet, f.door, reasons.AnomalyHeld)

		for _, p := range core.OwnPods(f.canary.Loop.Env) {
			if strings.HasPrefix(p.Name, "other") {
				f.Must(f.canary.Delete(pods.Resource, p.Namespace, p.Name))
			}
		}
		f.run(40 * time.Second)
		f.expectShown("ANOMALY: default/other")
		f.run(2 * time.Minute)
		if r := f.door.Why().Rollout; r.Updated != 4 {
			t.Errorf("after the recovery: %s", r.Message)
		}
	})
}

// One file changes web and other, and the new pod of other fails on web's canary, but only after the soak time.
func TestANeighborThatStillFailsAfterItsRollbackIsAnAnomaly(t *testing.T) {
	for name, isCausedByWeb := range map[string]bool{"web breaks it": true, "its own change breaks it": false} {
		t.Run(name, func(t *testing.T) {
			withShippers(t, "Hold", func(t *testing.T, f *shipperFleet) {
				other := func(tag string) string {
					return strings.ReplaceAll(agenttest.WebUpdating("busybox:other-"+tag, "1", `picket.io/waves: "kubernetes.io/hostname=host-03"`), "web", "other")
				}
				f.door.Apply(other("1"))
				f.run(bothSoaks)
				f.door.Apply(other("2"))
				f.update("2", 100*time.Second)
				for range 14 {
					f.crash(f.canary, "busybox:other-2")
					if isCausedByWeb {
						f.crash(f.canary, "busybox:other-1")
					}
					f.run(25 * time.Second)
				}
				if !revisionmeta.HasFailed(f.door.DaemonSet("other")) {
					t.Fatalf("other was not rolled back:\n%s", f.Report())
				}
				if isCausedByWeb {
					f.expectShown("ANOMALY: default/other began to fail here")
					blockedBy(f.protectedFleet.Fleet, f.door, reasons.AnomalyHeld)
				}
				want := map[bool]int32{true: 1, false: 4}[isCausedByWeb]
				if r := f.door.Why().Rollout; r.Updated != want {
					t.Errorf("want %d updated pods: %s", want, r.Message)
				}
			})
		})
	}
}

func TestEachArchitectureHasACanaryForAnImage(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		other := f.Hosts[1]
		f.Must(other.Do(func() error {
			other.Loop.Node.Report.Info.Architecture = "riscv64"
			other.Loop.Hosts.SaveReport()
			other.Loop.Hosts.PublishNode(other.Loop.Node)
			return nil
		}))
		f.install(agenttest.WebOf("busybox:1", ""))
		f.door.After(time.Minute)
		f.door.Apply(agenttest.WebOf("busybox:2", ""))
		f.expectOnly("busybox:2", "host-02", "host-03")
		f.awaitImage("busybox:2")
		f.door.Apply(strings.Replace(agenttest.WebOf("busybox:2", ""), "image:", "args: [other], image:", 1))
		if canaries := f.copied().Canaries; len(canaries) != 1 {
			t.Errorf("a change of the arguments has the canaries %v", canaries)
		}
	})
}
