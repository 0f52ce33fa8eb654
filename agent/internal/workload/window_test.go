package workload

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/window"
	"github.com/picketd/picket/internal/testkit/longtest"
)

func webInWindow(image, text, more string) string {
	return agenttest.WebUpdating(image, "1", fmt.Sprintf("%s: %q, %s", window.Annotation, text, more))
}

func allRunImage(f *agenttest.Fleet, image string) bool {
	return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.Runs(image) })
}

// awaitWindow waits until all hosts say that the update waits for its window, which is no problem.
func awaitWindow(f *agenttest.Fleet) {
	f.T.Helper()
	f.Within(time.Minute, "the update waits for its window", func() bool {
		return f.Everywhere(func(h *agenttest.FleetHost) bool {
			return h.Why().Rollout.State == reasons.WaitingForWindow && h.FleetStatus().OK
		})
	})
}

func webStatuses(f *agenttest.Fleet) (bodies []string) {
	for _, h := range f.Hosts {
		s, _ := h.Loop.Fleet.Statuses.Get(h.Config.Node.Name, agenttest.Web.String())
		bodies = append(bodies, string(s.Body))
	}
	return bodies
}

func TestUpdateWaitsForItsWindow(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithJobs(t, 2, 1, func(t *testing.T, f *agenttest.JobFleet) {
		door := f.Hosts[0]
		text, opens := agenttest.WindowIn(4*time.Minute, time.Hour)
		door.Apply(webInWindow("busybox:1", text, ""))
		f.RollsOut(10*time.Second, "busybox:1", 1) // a new DaemonSet does not wait
		door.Apply(webInWindow("busybox:2", text, ""))
		awaitWindow(f.Fleet)
		if why := f.Hosts[2].Why(); !why.Window.Opens.Equal(opens) || !strings.Contains(why.Hosts[0].Message, opens.Format("opens on Mon 2006-01-02 15:04")) {
			t.Errorf("picket why shows %+v and %+v", why.Window, why.Hosts[0])
		}
		metric := fmt.Sprintf(`picket_rollout_window_opens_timestamp_seconds{daemonset="web",namespace="default"} %g`, float64(opens.Unix()))
		if !strings.Contains(door.Get("/metrics"), metric) {
			t.Errorf("the metrics lack %s", metric)
		}

		f.Hosts[1].PowerCut()
		f.Hosts[1].Boot()
		f.Hosts[2].Fake.Exit(f.Hosts[2].Running()[0].ID, 1)
		f.Add("host-04", false)
		f.Within(time.Minute, "hosts that reboot, crash or join run the previous revision", func() bool { return allRunImage(f.Fleet, "busybox:1") })
		awaitWindow(f.Fleet)
		if time.Sleep(time.Until(opens) - time.Second); !allRunImage(f.Fleet, "busybox:1") {
			t.Fatalf("a host was updated before the window:%s", f.WhyNot("busybox:1"))
		}
		f.RollsOut(20*time.Second, "busybox:2", 1)

		door.ClockOffset.Store(int64(2 * time.Hour))
		undoWeb(door.Host)
		f.RollsOut(20*time.Second, "busybox:1", 1)
	})
}

// Hosts hold back their acknowledgments while the window is closed, and must send them when it opens.
func TestClosedWindowCausesNoStatuses(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithJobs(t, 2, 6, func(t *testing.T, f *agenttest.JobFleet) {
		f.RunWeb(8)
		text, opens := agenttest.WindowIn(2*time.Minute, time.Hour)
		f.Hosts[0].Apply(webInWindow("busybox:2", text, ""))
		awaitWindow(f.Fleet)
		time.Sleep(5 * time.Second)
		before := webStatuses(f.Fleet)
		f.Add("host-09", false)
		if time.Sleep(time.Until(opens) - time.Second); !slices.Equal(webStatuses(f.Fleet)[:8], before) {
			t.Error("hosts have sent statuses while the window was closed")
		}
		f.RollsOut(30*time.Second, "busybox:2", 1)
	})
}

func TestTurnAtTheEndOfAWindow(t *testing.T) {
	longtest.SkipIfShort(t)
	const slow = "picket.io/on-failure: Rollback, picket.io/progress-deadline: '90'"
	t.Run("is rolled back after the end", func(t *testing.T) {
		agenttest.WithJobs(t, 2, 0, func(t *testing.T, f *agenttest.JobFleet) {
			door := f.Hosts[0]
			f.RunWeb(2)
			text, opens := agenttest.WindowIn(0, time.Minute)
			door.Apply(strings.Replace(webInWindow("busybox:2", text, slow), "image:", "readinessProbe: {exec: {command: [ready]}}, image:", 1))
			door.ProbesExitWith(1)
			if time.Sleep(time.Until(opens) + 70*time.Second); !door.Runs("busybox:2") {
				t.Fatal("the turn has not begun")
			}
			f.RollsOut(time.Minute, "busybox:1", 1)
		})
	})
	t.Run("is the last until the next window", func(t *testing.T) {
		agenttest.WithJobs(t, 2, 0, func(t *testing.T, f *agenttest.JobFleet) {
			door, other := f.Hosts[0], f.Hosts[1]
			f.RunWeb(2)
			text, opens := agenttest.WindowIn(0, time.Minute)
			door.Apply(strings.Replace(webInWindow("busybox:2", text, ""), "spec:\n", "spec:\n  minReadySeconds: 70\n", 1))
			time.Sleep(time.Until(opens) + 75*time.Second)
			awaitWindow(f.Fleet)
			for _, h := range f.Hosts {
				h.PowerCut()
			}
			time.Sleep(time.Until(opens.Add(24*time.Hour - 2*time.Minute)))
			door.Boot()
			other.Boot()
			f.Within(time.Minute, "each host returns to its own revision", func() bool { return door.Runs("busybox:2") && other.Runs("busybox:1") })
			f.RollsOut(5*time.Minute, "busybox:2", 1)
		})
	})
}

// A step of the clock does not move timers.
func TestWindowFollowsTheClock(t *testing.T) {
	agenttest.WithJobs(t, 1, 0, func(_ *testing.T, f *agenttest.JobFleet) {
		f.RunWeb(1)
		text, _ := agenttest.WindowIn(3*time.Hour, time.Hour)
		f.Hosts[0].Apply(webInWindow("busybox:2", text, ""))
		awaitWindow(f.Fleet)
		f.Hosts[0].ClockOffset.Store(int64(3*time.Hour + 10*time.Minute))
		f.RollsOut(70*time.Second, "busybox:2", 1)
	})
}

func TestIgnoredWindowAppliesToTheNextRevision(t *testing.T) {
	agenttest.WithJobs(t, 2, 0, func(t *testing.T, f *agenttest.JobFleet) {
		door := f.Hosts[0]
		f.RunWeb(2)
		text, _ := agenttest.WindowIn(3*time.Hour, time.Hour)
		door.Apply(webInWindow("busybox:2", text, `picket.io/waves: "kubernetes.io/hostname=host-02", picket.io/wave-soak: 5s`))
		awaitWindow(f.Fleet)
		time.Sleep(time.Second)
		if _, err := door.Promote(false); err == nil || !strings.Contains(err.Error(), "waits for the maintenance window") {
			t.Errorf("a promotion that would skip the canary ends with %v", err)
		}
		door.Edit(func(ds *appsv1.DaemonSet) { ds.Annotations[window.AnnotationIgnore] = door.Why().Window.Update })
		f.RollsOut(time.Minute, "busybox:2", 1)

		for _, image := range []string{"busybox:3", "busybox:4"} {
			door.Edit(func(ds *appsv1.DaemonSet) { ds.Spec.Template.Spec.Containers[0].Image = image })
			awaitWindow(f.Fleet)
			time.Sleep(2 * time.Second)
		}
		undoWeb(door.Host) // to a revision that no host has run
		if awaitWindow(f.Fleet); !allRunImage(f.Fleet, "busybox:2") || report.RolloutError(door.DaemonSet("web")) != nil {
			t.Errorf("the hosts have left their revision:%s", f.WhyNot("busybox:2"))
		}
	})
}

func TestIgnoredWindowAppliesWhenTheRevisionReturns(t *testing.T) {
	agenttest.WithJobs(t, 2, 0, func(_ *testing.T, f *agenttest.JobFleet) {
		door := f.Hosts[0]
		f.RunWeb(2)
		text, _ := agenttest.WindowIn(3*time.Hour, time.Hour)
		door.Apply(webInWindow("busybox:2", text, `picket.io/waves: "kubernetes.io/hostname=host-01", picket.io/wave-soak: Hold`))
		awaitWindow(f.Fleet)
		door.Edit(func(ds *appsv1.DaemonSet) { ds.Annotations[window.AnnotationIgnore] = door.Why().Window.Update })
		f.Within(time.Minute, "the canary is updated", func() bool { return door.Runs("busybox:2") && door.Own().Available })
		undoWeb(door.Host)
		f.RollsOut(time.Minute, "busybox:1", 1)

		door.Edit(func(ds *appsv1.DaemonSet) { ds.Spec.Template.Spec.Containers[0].Image = "busybox:2" })
		awaitWindow(f.Fleet)
		onlyOn(f.Fleet, time.Minute, "busybox:2")
	})
}

func TestUndoToAnUntriedRevisionWaits(t *testing.T) {
	agenttest.WithJobs(t, 2, 0, func(t *testing.T, f *agenttest.JobFleet) {
		door := f.Hosts[0]
		f.RunWeb(2)
		text, opens := agenttest.WindowIn(time.Minute, time.Minute)
		for _, image := range []string{"busybox:2", "busybox:3"} {
			door.Apply(webInWindow(image, text, ""))
			time.Sleep(5 * time.Second)
		}
		time.Sleep(time.Until(opens) + 70*time.Second)
		undoWeb(door.Host)
		if time.Sleep(time.Minute); !allRunImage(f.Fleet, "busybox:3") {
			t.Errorf("the hosts have left their revision:%s", f.WhyNot("busybox:3"))
		}
	})
}

func TestJobWaitsForItsWindow(t *testing.T) {
	agenttest.WithJobs(t, 3, 0, func(t *testing.T, f *agenttest.JobFleet) {
		door, absent := f.Hosts[0], f.Hosts[2]
		door.Config.Cluster.ReapAfter = time.Minute
		door.Kill()
		door.Boot()
		f.Within(time.Minute, "all are ready", f.AllReady)
		text, opens := agenttest.WindowIn(3*time.Minute, time.Minute)
		door.Apply(agenttest.TaskOf(fmt.Sprintf("%s: %q, picket.io/progress-deadline: '30'", window.Annotation, text), "", ""))
		time.Sleep(5 * time.Second)
		if r := door.TaskReport(); r.Reason != reasons.WindowClosed || door.Problems() != "" {
			t.Errorf("the Job has the state %s: %s; the problems are %v", r.Reason, r.Message, door.Problems())
		}
		if metric := fmt.Sprintf(`picket_job_window_opens_timestamp_seconds{job_name="task",namespace="default"} %g`, float64(opens.Unix())); !strings.Contains(door.Get("/metrics"), metric) {
			t.Errorf("the metrics lack %s", metric)
		}
		absent.Kill() // until it is reaped
		time.Sleep(90 * time.Second)
		absent.Boot()
		time.Sleep(time.Until(opens) - 40*time.Second)
		absent.Kill() // for longer than the deadline, and into the window
		time.Sleep(time.Until(opens) + 10*time.Second)
		f.ExpectStarts("0 0 0")
		absent.Boot()
		f.AwaitTask(door)
		time.Sleep(time.Minute)
		f.ExitTask(door, 0) // the turn finishes after the window
		time.Sleep(time.Minute)
		f.ExpectStarts("1 0 0")

		door.EditTask(func(j *batchv1.Job) { delete(j.Annotations, window.Annotation) })
		f.ExitTask(f.Hosts[1], 0)
		f.ExitTask(absent, 0)
		f.Within(time.Minute, "the Job is complete", func() bool { return strings.HasPrefix(door.TaskSummary(), "Complete/") })
	})
}
