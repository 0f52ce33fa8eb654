package agent

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/window"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// windowIn returns a daily window that opens at a full minute, at least a delay from now, and its opening.
func windowIn(delay, length time.Duration) (text string, opens time.Time) {
	opens = time.Now().Add(delay + time.Minute).Truncate(time.Minute).UTC()
	return opens.Format("15:04-") + opens.Add(length).Format("15:04 UTC"), opens
}

func webInWindow(image, text, more string) string {
	return webUpdating(image, "1", fmt.Sprintf("%s: %q, %s", window.Annotation, text, more))
}

func (f *testFleet) allRunImage(image string) bool {
	return f.everywhere(func(h *fleetHost) bool { return h.runs(image) })
}

// awaitWindow waits until all hosts say that the update waits for its window, which is no problem.
func (f *testFleet) awaitWindow() {
	f.t.Helper()
	f.within(time.Minute, "the update waits for its window", func() bool {
		return f.everywhere(func(h *fleetHost) bool { return h.why().Rollout.State == daemonset.RolloutWindow && h.fleetStatus().OK })
	})
}

func (f *testFleet) webStatuses() (bodies []string) {
	for _, h := range f.hosts {
		s, _ := h.loop.Fleet.Statuses.Get(h.cfg.Node.Name, web.String())
		bodies = append(bodies, string(s.Body))
	}
	return bodies
}

func TestUpdateWaitsForItsWindow(t *testing.T) {
	longtest.SkipIfShort(t)
	withJobs(t, 2, 1, func(t *testing.T, f *jobFleet) {
		door := f.hosts[0]
		text, opens := windowIn(4*time.Minute, time.Hour)
		door.apply(webInWindow("busybox:1", text, ""))
		f.rollsOut(10*time.Second, "busybox:1", 1) // a new DaemonSet does not wait
		door.apply(webInWindow("busybox:2", text, ""))
		f.awaitWindow()
		if why := f.hosts[2].why(); !why.Window.Opens.Equal(opens) || !strings.Contains(why.Hosts[0].Message, opens.Format("opens on Mon 2006-01-02 15:04")) {
			t.Errorf("picket why shows %+v and %+v", why.Window, why.Hosts[0])
		}
		metric := fmt.Sprintf(`picket_rollout_window_opens_timestamp_seconds{daemonset="web",namespace="default"} %g`, float64(opens.Unix()))
		if !strings.Contains(door.get("/metrics"), metric) {
			t.Errorf("the metrics lack %s", metric)
		}

		f.hosts[1].powerCut()
		f.hosts[1].boot()
		f.hosts[2].fake.Exit(f.hosts[2].running()[0].ID, 1)
		f.add("host-04", false)
		f.within(time.Minute, "hosts that reboot, crash or join run the previous revision", func() bool { return f.allRunImage("busybox:1") })
		f.awaitWindow()
		if time.Sleep(time.Until(opens) - time.Second); !f.allRunImage("busybox:1") {
			t.Fatalf("a host was updated before the window:%s", f.whyNot("busybox:1"))
		}
		f.rollsOut(20*time.Second, "busybox:2", 1)

		door.clockOffset.Store(int64(2 * time.Hour))
		door.undoWeb()
		f.rollsOut(20*time.Second, "busybox:1", 1)
	})
}

// Hosts hold back their acknowledgments while the window is closed, and must send them when it opens.
func TestClosedWindowCausesNoStatuses(t *testing.T) {
	longtest.SkipIfShort(t)
	withJobs(t, 2, 6, func(t *testing.T, f *jobFleet) {
		f.runWeb(8)
		text, opens := windowIn(2*time.Minute, time.Hour)
		f.hosts[0].apply(webInWindow("busybox:2", text, ""))
		f.awaitWindow()
		time.Sleep(5 * time.Second)
		before := f.webStatuses()
		f.add("host-09", false)
		if time.Sleep(time.Until(opens) - time.Second); !slices.Equal(f.webStatuses()[:8], before) {
			t.Error("hosts have sent statuses while the window was closed")
		}
		f.rollsOut(30*time.Second, "busybox:2", 1)
	})
}

func TestTurnAtTheEndOfAWindow(t *testing.T) {
	longtest.SkipIfShort(t)
	const slow = "picket.io/on-failure: Rollback, picket.io/progress-deadline: '90'"
	t.Run("is rolled back after the end", func(t *testing.T) {
		withJobs(t, 2, 0, func(t *testing.T, f *jobFleet) {
			door := f.hosts[0]
			f.runWeb(2)
			text, opens := windowIn(0, time.Minute)
			door.apply(strings.Replace(webInWindow("busybox:2", text, slow), "image:", "readinessProbe: {exec: {command: [ready]}}, image:", 1))
			door.probesExitWith(1)
			if time.Sleep(time.Until(opens) + 70*time.Second); !door.runs("busybox:2") {
				t.Fatal("the turn has not begun")
			}
			f.rollsOut(time.Minute, "busybox:1", 1)
		})
	})
	t.Run("is the last until the next window", func(t *testing.T) {
		withJobs(t, 2, 0, func(t *testing.T, f *jobFleet) {
			door, other := f.hosts[0], f.hosts[1]
			f.runWeb(2)
			text, opens := windowIn(0, time.Minute)
			door.apply(strings.Replace(webInWindow("busybox:2", text, ""), "spec:\n", "spec:\n  minReadySeconds: 70\n", 1))
			time.Sleep(time.Until(opens) + 75*time.Second)
			f.awaitWindow()
			for _, h := range f.hosts {
				h.powerCut()
			}
			time.Sleep(time.Until(opens.Add(24*time.Hour - 2*time.Minute)))
			door.boot()
			other.boot()
			f.within(time.Minute, "each host returns to its own revision", func() bool { return door.runs("busybox:2") && other.runs("busybox:1") })
			f.rollsOut(5*time.Minute, "busybox:2", 1)
		})
	})
}

// A step of the clock does not move timers.
func TestWindowFollowsTheClock(t *testing.T) {
	withJobs(t, 1, 0, func(_ *testing.T, f *jobFleet) {
		f.runWeb(1)
		text, _ := windowIn(3*time.Hour, time.Hour)
		f.hosts[0].apply(webInWindow("busybox:2", text, ""))
		f.awaitWindow()
		f.hosts[0].clockOffset.Store(int64(3*time.Hour + 10*time.Minute))
		f.rollsOut(70*time.Second, "busybox:2", 1)
	})
}

func TestIgnoredWindowAppliesToTheNextRevision(t *testing.T) {
	withJobs(t, 2, 0, func(t *testing.T, f *jobFleet) {
		door := f.hosts[0]
		f.runWeb(2)
		text, _ := windowIn(3*time.Hour, time.Hour)
		door.apply(webInWindow("busybox:2", text, `picket.io/waves: "kubernetes.io/hostname=host-02", picket.io/wave-soak: 5s`))
		f.awaitWindow()
		time.Sleep(time.Second)
		if _, err := door.promote(false); err == nil || !strings.Contains(err.Error(), "waits for the maintenance window") {
			t.Errorf("a promotion that would skip the canary ends with %v", err)
		}
		door.edit(func(ds *appsv1.DaemonSet) { ds.Annotations[window.AnnotationIgnore] = door.why().Window.Update })
		f.rollsOut(time.Minute, "busybox:2", 1)

		for _, image := range []string{"busybox:3", "busybox:4"} {
			door.edit(func(ds *appsv1.DaemonSet) { ds.Spec.Template.Spec.Containers[0].Image = image })
			f.awaitWindow()
			time.Sleep(2 * time.Second)
		}
		door.undoWeb() // to a revision that no host has run
		if f.awaitWindow(); !f.allRunImage("busybox:2") || report.RolloutError(door.daemonSet("web")) != nil {
			t.Errorf("the hosts have left their revision:%s", f.whyNot("busybox:2"))
		}
	})
}

func TestIgnoredWindowAppliesWhenTheRevisionReturns(t *testing.T) {
	withJobs(t, 2, 0, func(_ *testing.T, f *jobFleet) {
		door := f.hosts[0]
		f.runWeb(2)
		text, _ := windowIn(3*time.Hour, time.Hour)
		door.apply(webInWindow("busybox:2", text, `picket.io/waves: "kubernetes.io/hostname=host-01", picket.io/wave-soak: Hold`))
		f.awaitWindow()
		door.edit(func(ds *appsv1.DaemonSet) { ds.Annotations[window.AnnotationIgnore] = door.why().Window.Update })
		f.within(time.Minute, "the canary is updated", func() bool { return door.runs("busybox:2") && door.own().Available })
		door.undoWeb()
		f.rollsOut(time.Minute, "busybox:1", 1)

		door.edit(func(ds *appsv1.DaemonSet) { ds.Spec.Template.Spec.Containers[0].Image = "busybox:2" })
		f.awaitWindow()
		f.onlyOn(time.Minute, "busybox:2")
	})
}

func TestUndoToAnUntriedRevisionWaits(t *testing.T) {
	withJobs(t, 2, 0, func(t *testing.T, f *jobFleet) {
		door := f.hosts[0]
		f.runWeb(2)
		text, opens := windowIn(time.Minute, time.Minute)
		for _, image := range []string{"busybox:2", "busybox:3"} {
			door.apply(webInWindow(image, text, ""))
			time.Sleep(5 * time.Second)
		}
		time.Sleep(time.Until(opens) + 70*time.Second)
		door.undoWeb()
		if time.Sleep(time.Minute); !f.allRunImage("busybox:3") {
			t.Errorf("the hosts have left their revision:%s", f.whyNot("busybox:3"))
		}
	})
}

func TestJobWaitsForItsWindow(t *testing.T) {
	withJobs(t, 3, 0, func(t *testing.T, f *jobFleet) {
		door, absent := f.hosts[0], f.hosts[2]
		door.cfg.Cluster.ReapAfter = time.Minute
		door.kill()
		door.boot()
		f.within(time.Minute, "all are ready", f.allReady)
		text, opens := windowIn(3*time.Minute, time.Minute)
		door.apply(taskOf(fmt.Sprintf("%s: %q, picket.io/progress-deadline: '30'", window.Annotation, text), "", ""))
		time.Sleep(5 * time.Second)
		if r := door.taskReport(); r.Reason != reasons.WindowClosed || door.problems() != "" {
			t.Errorf("the Job has the state %s: %s; the problems are %v", r.Reason, r.Message, door.problems())
		}
		if metric := fmt.Sprintf(`picket_job_window_opens_timestamp_seconds{job_name="task",namespace="default"} %g`, float64(opens.Unix())); !strings.Contains(door.get("/metrics"), metric) {
			t.Errorf("the metrics lack %s", metric)
		}
		absent.kill() // until it is reaped
		time.Sleep(90 * time.Second)
		absent.boot()
		time.Sleep(time.Until(opens) - 40*time.Second)
		absent.kill() // for longer than the deadline, and into the window
		time.Sleep(time.Until(opens) + 10*time.Second)
		f.expectStarts("0 0 0")
		absent.boot()
		f.awaitTask(door)
		time.Sleep(time.Minute)
		f.exitTask(door, 0) // the turn finishes after the window
		time.Sleep(time.Minute)
		f.expectStarts("1 0 0")

		door.editTask(func(j *batchv1.Job) { delete(j.Annotations, window.Annotation) })
		f.exitTask(f.hosts[1], 0)
		f.exitTask(absent, 0)
		f.within(time.Minute, "the Job is complete", func() bool { return strings.HasPrefix(door.taskSummary(), "Complete/") })
	})
}
