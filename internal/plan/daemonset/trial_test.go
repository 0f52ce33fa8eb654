package daemonset

import (
	"fmt"
	"maps"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/trial"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// canary is host-01 in a wave with a soak time of ten minutes. The other hosts wait in the last wave, unless a test moves them.
type canary struct {
	*updater
	started time.Time // of the container
}

// newCanary returns a canary whose new pod has just been created. Each change runs before the update.
func newCanary(t *testing.T, annotations map[string]string, change ...func(*updater)) *canary {
	t.Helper()
	ds := makeDS()
	ds.Annotations = map[string]string{protect.Waves: "!other", protect.WaveSoak: "10m", protect.OnFailure: "Rollback"}
	maps.Copy(ds.Annotations, annotations)
	c := &canary{updater: newUpdater(t, ds, "host-02", "host-03"), started: t0}
	c.view.Waves, c.view.Common.Stage = WavesOf(ds), Stage{Waves: 2, Number: 1}
	for node := range c.view.Others {
		c.hear(node, func(w *PeerStatus) { w.Wave, w.Status.Aside, w.Status.Code, w.Status.Detail = 2, true, CodeWave, "2/2" })
	}
	for _, apply := range change {
		apply(c.updater)
	}
	c.expect("", takeDown)
	c.o.Warm = nil
	c.newPod()
	return c
}

func (c *canary) pod() *Pod { return &c.o.Pods[0] }

func (c *canary) newPod() {
	c.o.Pods = []Pod{makePod(2, revB, func(p *Pod) { p.UID, p.Created = podUID, c.now })}
	c.started = c.now
	c.plan()
}

// wait lets time pass, and plans whenever the planner has asked for it.
func (c *canary) wait(d time.Duration) Decision {
	end, decision := c.now.Add(d), c.plan()
	for !decision.WakeUp.IsZero() && decision.WakeUp.Before(end) {
		c.now = decision.WakeUp
		decision = c.plan()
	}
	c.now = end
	return c.plan()
}

func (c *canary) readyFor(d time.Duration) Decision {
	c.wait(time.Second)
	if !c.pod().Ready {
		c.pod().Ready, c.pod().ReadySince = true, c.now
	}
	return c.wait(d - time.Second)
}

func (c *canary) loseReadiness() Decision {
	c.pod().Ready, c.pod().UnreadySince = false, c.now
	return c.plan()
}

// exit ends the container, which restarts half a second later.
func (c *canary) exit(code uint8) Decision {
	pod := c.pod()
	pod.Exit = trial.Exit{Cause: trial.Cause{Reason: trial.Exited, ExitCode: code}, Started: c.started, At: c.now}
	pod.LastRestart, c.started = c.now, c.now.Add(time.Second/2)
	pod.Restarts++
	if pod.Ready {
		return c.loseReadiness()
	}
	return c.plan()
}

func (c *canary) evict() {
	c.pod().Exit = trial.Exit{Cause: trial.Cause{Reason: trial.Evicted}, Started: c.pod().Created, At: c.now}
	c.loseReadiness()
	c.pod().Phase = corev1.PodFailed
	c.wait(2 * time.Second)
	c.newPod()
}

// write is a write of the DaemonSet that keeps the revision.
func (c *canary) write(annotations map[string]string) {
	maps.Copy(c.view.DaemonSet.Annotations, annotations)
	c.view.Waves = WavesOf(c.view.DaemonSet)
	c.view.Common.Generation++
	c.view.Common.Hash[0]++
}

func (c *canary) restartAgent() { c.o.Memory.Restarted = true }

// reboot is a power failure of three minutes.
func (c *canary) reboot() {
	c.now = c.now.Add(3 * time.Minute)
	c.pod().Lost, c.pod().LastRestart, c.started = c.now, c.now, c.now
	c.restartAgent()
	c.loseReadiness()
}

func TestEverySoakEnds(t *testing.T) {
	for name, disrupt := range map[string]func(*canary){
		"crashes":                    func(c *canary) { c.exit(1) },
		"losses of readiness":        func(c *canary) { c.loseReadiness() },
		"evictions":                  (*canary).evict,
		"killed after being unready": func(c *canary) { c.loseReadiness(); c.wait(5 * time.Second); c.exit(137) },
		"with a changing annotation": func(c *canary) { c.exit(1); c.write(nil) },
		"with restarts of the agent": func(c *canary) { c.restartAgent(); c.exit(1) },
		"restarts that keep the pod ready": func(c *canary) {
			c.pod().LastRestart = c.now
			c.pod().Exit = trial.Exit{Cause: trial.Cause{Reason: trial.Exited}, Started: c.now.Add(-time.Minute), At: c.now}
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCanary(t, nil)
			for disruptions := range 6 {
				d := c.readyFor(320 * time.Second)
				if got := int(d.Status.Trial.Disruptions); d.Rollback || d.Stage != 0 || got != disruptions {
					t.Fatalf("after %d disruptions: %d are counted, rollback %t, next stage %d", disruptions, got, d.Rollback, d.Stage)
				}
				disrupt(c)
			}
			if d := c.readyFor(time.Minute); !d.Rollback {
				t.Errorf("the sixth disruption does not fail the revision: %+v", d.Memory.Watch)
			}
		})
	}
}

func TestNoiseDoesNotFailACanary(t *testing.T) {
	for name, noise := range map[string]func(*canary){
		"crashes until its backend answers": func(c *canary) {
			for range 9 {
				c.wait(30 * time.Second)
				c.exit(1)
			}
		},
		"two blips": func(c *canary) {
			for range 2 {
				c.readyFor(6 * time.Minute)
				c.loseReadiness()
			}
		},
		"two containers exit together": func(c *canary) {
			c.readyFor(time.Minute)
			c.exit(1)
			c.wait(time.Second / 4)
			c.started = t0
			c.exit(1)
		},
		"reboots, after which it crashes for a while": func(c *canary) {
			for range 7 {
				c.readyFor(time.Minute)
				c.reboot()
				c.wait(5 * time.Second)
				c.exit(1)
			}
		},
		"a reboot during a slow start": func(c *canary) {
			c.wait(8 * time.Minute)
			c.reboot()
			c.wait(8 * time.Minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCanary(t, nil)
			noise(c)
			if d := c.readyFor(9 * time.Minute); d.Status.Stuck || d.Stage != 0 {
				t.Fatalf("within the soak time: stuck %t, next stage %d: %+v", d.Status.Stuck, d.Stage, d.Memory.Watch)
			}
			if d := c.wait(90 * time.Second); d.Stage != 2 {
				t.Errorf("the wave does not end: %s", d.Status.Reason)
			}
		})
	}
}

func TestAPassedCanaryDoesNotSoakAgain(t *testing.T) {
	c := newCanary(t, nil)
	c.readyFor(11 * time.Minute)
	c.exit(1)
	if d := c.readyFor(time.Minute); d.Stage != 2 {
		t.Errorf("after a restart: %s", d.Status.Reason)
	}
	c.write(map[string]string{protect.WaveSoak: "1h"})
	if d := c.plan(); d.Status.Code != CodeSoaking {
		t.Errorf("a longer soak time does not apply: %q", d.Status.Reason)
	}
}

func TestTwoEvictionsAreUnstable(t *testing.T) {
	c := newCanary(t, nil)
	for range 2 {
		c.readyFor(4 * time.Minute)
		c.evict()
	}
	if d := c.readyFor(time.Minute); !d.Rollback || heard(t, d.Status).Trial.Cause.Reason != trial.Evicted {
		t.Errorf("rollback %t, report %+v", d.Rollback, d.Status.Trial)
	}
}

func TestMaxRestartsThatIsSet(t *testing.T) {
	c := newCanary(t, map[string]string{protect.MaxRestarts: "2"})
	for exits := 1; exits <= 3; exits++ {
		c.wait(time.Second)
		d := c.exit(78)
		want := trial.Report{Disruptions: uint8(exits), Cause: trial.Cause{Reason: trial.Exited, ExitCode: 78}, Since: t0}
		if exits < 3 {
			want.FailsAt = t0.Add(defaultDeadline)
		}
		if got := heard(t, d.Status).Trial; d.Rollback != (exits == 3) || got != want {
			t.Fatalf("after %d exits: rollback %t, report %+v, want %+v", exits, d.Rollback, got, want)
		}
	}
	c.write(map[string]string{protect.MaxRestarts: "3"})
	if c.plan().Status.Stuck {
		t.Error("a higher limit does not apply")
	}
}

func TestMaxRestartsWithHold(t *testing.T) {
	for limit, want := range map[string]bool{"": false, "5": true} {
		c := newCanary(t, map[string]string{protect.WaveSoak: "Hold", protect.MaxRestarts: limit})
		for range 6 {
			c.readyFor(time.Hour)
			c.exit(1)
		}
		if d := c.readyFor(time.Minute); d.Rollback != want {
			t.Errorf("with the limit %q: rollback %t", limit, d.Rollback)
		}
	}
}

func TestAHaltEndsWithACleanSoak(t *testing.T) {
	c := newCanary(t, map[string]string{protect.OnFailure: "Halt", protect.MaxRestarts: "0"})
	c.readyFor(time.Minute)
	c.exit(1)
	if d := c.readyFor(9 * time.Minute); !d.Status.Stuck {
		t.Error("the halt ends before the pod has passed")
	}
	if d := c.wait(2 * time.Minute); d.Status.Stuck || d.Stage != 2 {
		t.Errorf("the update does not continue: %s", d.Status.Reason)
	}
}

func TestNothingPostponesTheDeadline(t *testing.T) {
	for name, disturb := range map[string]func(*canary){
		"a write":                func(c *canary) { c.write(nil) },
		"an eviction":            (*canary).evict,
		"a restart of the agent": (*canary).restartAgent,
		"a deletion":             func(c *canary) { c.pod().Terminating = true; c.plan(); c.newPod() },
	} {
		for _, wasAvailable := range []bool{false, true} {
			c := newCanary(t, map[string]string{protect.MaxRestarts: "100"})
			if wasAvailable {
				c.readyFor(time.Minute)
				c.loseReadiness()
			}
			c.wait(4 * time.Minute)
			disturb(c)
			c.wait(4 * time.Minute)
			disturb(c)
			if d := c.wait(2*time.Minute + 10*time.Second); !d.Rollback {
				t.Errorf("%s postpones the deadline of a pod that was available: %t", name, wasAvailable)
			}
		}
	}
}

func TestWritesDoNotPostponeTheDeadlineOfABrokenCanary(t *testing.T) {
	c := newCanary(t, nil, func(u *updater) { u.o.Pods[0].Ready = false })
	c.wait(8 * time.Minute)
	c.write(nil)
	if !c.wait(2 * time.Minute).Rollback {
		t.Error("the update does not end")
	}
}

func TestAResumedUpdateHasAWholeDeadline(t *testing.T) {
	c := newCanary(t, nil)
	c.write(map[string]string{AnnotationPaused: "true"})
	c.wait(time.Hour)
	c.write(map[string]string{AnnotationPaused: "false"})
	if c.wait(9*time.Minute).Rollback || !c.wait(time.Minute).Rollback {
		t.Error("the deadline does not run from the end of the pause")
	}
}

func TestAnUnstableOldPodNeedsAWitness(t *testing.T) {
	unstable := func(u *updater) { u.o.Pods[0].Unstable = true }
	secondCanary := func(wasUnstable bool) func(*updater) {
		return func(u *updater) {
			u.hear("host-02", func(w *PeerStatus) {
				done(w)
				w.Wave, w.Status.Aside, w.Status.Code, w.Status.Trial.WasUnstable = 1, false, CodeNone, wasUnstable
			})
		}
	}
	for name, tc := range map[string]struct {
		other   func(*updater)
		excused bool
	}{
		"it is the only canary":         {func(*updater) {}, false},
		"the other canary was unstable": {secondCanary(true), false},
		"the other canary has passed":   {secondCanary(false), true},
	} {
		c := newCanary(t, nil, unstable, tc.other)
		for range 2 {
			c.readyFor(time.Minute)
			c.exit(1)
		}
		c.pod().Unstable = true
		if d := c.readyFor(time.Minute); d.Rollback == tc.excused || (d.Stage == 2) != tc.excused {
			t.Errorf("%s: rollback %t, next stage %d", name, d.Rollback, d.Stage)
		}
	}
}

func TestALaterWaveDoesNotWaitForAFewFailingHosts(t *testing.T) {
	for failing, want := range map[int]uint{1: 4, 2: 0} {
		var hosts []string
		for i := range 16 {
			hosts = append(hosts, fmt.Sprintf("host-%02d", i+2))
		}
		u := newUpdater(t, makeDS(), hosts...)
		u.view.DaemonSet.Annotations = map[string]string{protect.Waves: "first; second", protect.WaveSoak: "10m"}
		u.view.Waves, u.view.Common.Stage = WavesOf(u.view.DaemonSet), Stage{Waves: 3, Number: 3}
		for i, node := range hosts {
			u.hear(node, func(w *PeerStatus) {
				done(w)
				w.Wave = 2
				if i < failing {
					w.Status.Code, w.Status.Verdict = CodeSoaking, verdictFailing
				}
			})
		}
		if got := u.plan().Stage; got != want {
			t.Errorf("with %d of 16 hosts failing, the next stage is %d, want %d", failing, got, want)
		}
	}
}

func TestAGoodRevisionStaysGood(t *testing.T) {
	c := newCanary(t, nil)
	if d := c.readyFor(time.Hour); d.Status.Trial != (trial.Report{}) {
		t.Errorf("a healthy pod has the report %+v", d.Status.Trial)
	}
	unready := heard(t, c.loseReadiness().Status)

	broken := newUpdater(t, makeDS(), "host-02")
	broken.o.Pods[0].Ready = false
	broken.plan()
	broken.o.Pods = []Pod{makePod(2, revB, func(p *Pod) { p.UID = podUID })}

	starting := newCanary(t, nil).plan().Status
	for name, tc := range map[string]struct {
		status Status
		want   string
	}{
		"a pod is unready":                 {unready, revisionmeta.OutcomeAvailable},
		"a pod was broken before":          {heard(t, broken.plan().Status), revisionmeta.OutcomeAvailable},
		"a pod has never become available": {heard(t, starting), ""},
	} {
		if got := revisionOutcome(makeDS(), append(became(well), tc.status), Stage{}); got != tc.want {
			t.Errorf("%s: the outcome is %q, want %q", name, got, tc.want)
		}
	}
}

func TestTheLargestStatusHasRoomForAReport(t *testing.T) {
	s := largest()
	s.Override = 3
	s.Trial = trial.Report{Proven: true, WasDown: true, WasUnstable: true, Disruptions: 255, Cause: trial.Cause{Reason: trial.OOMKilled, ExitCode: 137}, Since: t0, FailsAt: t0}
	if size, got := len(s.Encode()), heard(t, s).Trial; size > maxStatus || got != s.Trial {
		t.Errorf("%d bytes are decoded as %+v", size, got)
	}
}

func TestADoorThatDoesNotTryRollsBack(t *testing.T) {
	for reason, want := range map[string]bool{"CreateContainerConfigErr": true, "ContainerdUnavailable": false, "NotStarted": false} {
		for name, change := range map[string]func(*appsv1.DaemonSet){"waits": func(*appsv1.DaemonSet) {}, "is not placed": selecting("a", "b")} {
			u := newGated(t, change)
			u.view.DaemonSet.Annotations[protect.OnFailure] = "Rollback"
			u.hear("host-02", tells(func(s *Status) {
				s.Revision, s.Updated, s.Aside, s.Code, s.Detail = revA, false, true, CodeAside, reason
			}))
			u.hear("host-03", tells(func(s *Status) { s.Aside, s.Code = true, CodeWave }))
			if early, got := u.plan().Rollback, u.planAfter(2*time.Minute).Rollback; early || got != want {
				t.Errorf("the door %s, and the canary reports %s: rollback %t, then %t", name, reason, early, got)
			}
		}
	}
}

func TestARollbackPrefersTheRevisionThatStillWorks(t *testing.T) {
	first, second := makeDS(image("first")), makeDS(image("second"))
	history := NextHistory(withJudged(NextHistory(nil, first, nil), first, became(well)), second, nil)
	statuses := became(well)
	for i := range statuses {
		statuses[i].Revision, statuses[i].Unstable = RevisionHash(history[1]), true // an outage
	}
	third := makeDS(image("third"))
	history = NextHistory(withJudged(history, second, statuses), third, nil)
	statuses[0].Revision, statuses[0].Stuck, statuses[1].Updated = RevisionHash(history[2]), true, false
	for recovered, want := range map[bool]string{true: "second", false: "first"} {
		statuses[1].Unstable = !recovered
		if got := rollbackResult(third, history, statuses); got != want {
			t.Errorf("recovered %t: no rollback to %s: %s", recovered, want, got)
		}
	}
}

func TestAWaveIsNotStuckBeforeTheStatusesArrive(t *testing.T) {
	ds := makeDS()
	ds.Annotations = map[string]string{protect.Waves: "canary", protect.WaveSoak: "10m"}
	door := Status{Node: "door", Generation: 1, Placed: true, HasPod: true, Available: true, Aside: true, Revision: revA, Code: CodeWave, Detail: "2/2"}
	for name, canary := range map[string]Status{
		"has sent no status": {Unheard: true, Silent: "unreachable"},
		"has a broken pod":   {Generation: 1, Placed: true, HasPod: true, Aside: true, Revision: revA, Code: CodeErrImagePull},
	} {
		for recent, want := range map[bool]string{true: whyinfo.WaveOpen, false: whyinfo.WaveStuck} {
			course := WaveProgress{Waves: WavesOf(ds), Stage: Stage{Waves: 2, Number: 1}, Recent: recent}
			if _, at := Sum(ds, []Status{door, canary}, Rest{Course: course}); at.State != want {
				t.Errorf("the canary %s, recent %t: the wave is %s, want %s", name, recent, at.State, want)
			}
		}
	}
}

func TestOnlyAHostThatTriesAnnouncesAFailure(t *testing.T) {
	for name, c := range map[string]struct {
		trouble, waves string
		want           bool
	}{
		"a missing image":        {"ErrImagePull: not found", "!other", true},
		"a fault of the host":    {"ContainerdUnavailable: containerd does not answer", "!other", false},
		"a host before its wave": {"ErrImagePull: not found", "other", false},
	} {
		u := newUpdater(t, makeDS(withRollback), "host-02")
		u.view.DaemonSet.Annotations[protect.Waves] = c.waves
		u.view.Waves, u.view.Common.Stage = WavesOf(u.view.DaemonSet), Stage{Waves: 2, Number: 1}
		u.o.Warm = []Warm{{UID: "warm", Revision: revB, Since: t0, Trouble: c.trouble, TroubleSince: t0}}
		if at := u.planAfter(time.Minute).Status.Trial.FailsAt; at.Equal(t0.Add(defaultDeadline)) != c.want {
			t.Errorf("%s: the update fails at %v", name, at)
		}
	}
}
