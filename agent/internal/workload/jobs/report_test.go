package jobs_test

import (
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/plan/job"
)

// expectProblems checks throughout a period what a host reports.
func expectProblems(h *agenttest.FleetHost, period time.Duration, want string) {
	h.T.Helper()
	for began := time.Now(); time.Since(began) < period; time.Sleep(250 * time.Millisecond) {
		if got := h.Problems(); got != want {
			h.T.Fatalf("after %s, %s reports %q, want %q: %+v", time.Since(began), h.Config.Node.Name, got, want, h.PodReport().Problems)
		}
	}
}

func TestNothingIsWrongAtAnyMomentOfAReboot(t *testing.T) {
	withMachines(t, 1, func(t *testing.T, f *agenttest.JobFleet) {
		door, observer := f.Hosts[0], f.Hosts[2]
		door.Apply(agenttest.RebootJob(job.RebootAlways))
		expectProblems(observer, 5*time.Second, "")
		awaitRequest(f, door)
		done := door.ShutDown()
		expectProblems(observer, 5*time.Second, "")
		<-done
		door.PowerCut()
		expectProblems(observer, time.Minute, "")
		if got := observer.Scrape("picket_host_reboot"); !strings.Contains(got, `picket_host_rebooting{node="host-01"} 1`) {
			t.Errorf("the metrics are %s", got)
		}
		powerOn(door)
		f.Within(time.Minute, "web runs again", func() bool { expectProblems(observer, time.Millisecond, ""); return door.WebReady(3, 3) })
		for range 2 { // the daemon becomes unstable
			door.CrashContainer("web")
			time.Sleep(5 * time.Second)
		}
		if got := observer.Problems(); !strings.Contains(got, "[host-01]") {
			t.Errorf("after the reboot of host-01, its crashes are reported as %q", got)
		}
	})
}

func TestARebootHidesNoOtherProblem(t *testing.T) {
	withMachines(t, 3, func(t *testing.T, f *agenttest.JobFleet) {
		first, other, observer := f.Hosts[0], f.Hosts[1], f.Hosts[2]
		first.Apply(agenttest.RebootJob(job.RebootAlways))
		awaitRequest(f, first)
		first.PowerOff()
		time.Sleep(10 * time.Second)
		other.CrashContainer("web")
		time.Sleep(5 * time.Second)
		other.CrashContainer("web")
		time.Sleep(5 * time.Second)
		expectProblems(observer, 5*time.Second, "Unstable[host-02]")
		time.Sleep(3 * time.Minute)
		expectProblems(observer, time.Second, "RebootOverdue[host-01] HostLost[]")
		if got := observer.Scrape("picket_host_reboot"); !strings.Contains(got, `overdue{node="host-01"} 1`) || strings.Contains(got, "rebooting") {
			t.Errorf("the metrics are %s", got)
		}
	})
}

func TestAFailedPodIsReportedOnlyAsItsJob(t *testing.T) {
	agenttest.WithJobs(t, 1, 1, func(t *testing.T, f *agenttest.JobFleet) {
		door := f.Hosts[0]
		door.After(time.Minute) // a host that has just started is not synced yet, which blocks a Job
		door.Apply(agenttest.TaskOf("", "backoffLimit: 2", ""))
		expectProblems(door, time.Second, "")
		f.ExitTask(door, 0)
		for range 3 {
			expectProblems(door, 5*time.Second, "")
			f.ExitTask(f.Hosts[1], 1)
		}
		time.Sleep(5 * time.Second)
		for _, h := range f.Hosts {
			expectProblems(h, time.Second, "BackoffLimitExceeded[]")
		}
		f.DeleteTask()
		f.ExpectNoProblem(time.Minute)
	})
}
