package agent

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/job"
)

// problems returns the reasons and hosts of the problems that picket status reports on a host.
func (h *fleetHost) problems() string {
	var list []string
	for _, p := range h.podReport().Problems {
		list = append(list, fmt.Sprint(p.Reason, p.Hosts))
	}
	return strings.Join(list, " ")
}

// expectProblems checks throughout a period what a host reports.
func (h *fleetHost) expectProblems(period time.Duration, want string) {
	h.t.Helper()
	for began := time.Now(); time.Since(began) < period; time.Sleep(250 * time.Millisecond) {
		if got := h.problems(); got != want {
			h.t.Fatalf("after %s, %s reports %q, want %q: %+v", time.Since(began), h.cfg.Node.Name, got, want, h.podReport().Problems)
		}
	}
}

func TestNothingIsWrongAtAnyMomentOfAReboot(t *testing.T) {
	withMachines(t, 1, func(t *testing.T, f *jobFleet) {
		door, observer := f.hosts[0], f.hosts[2]
		door.apply(rebootJob(job.RebootAlways))
		observer.expectProblems(5*time.Second, "")
		f.awaitRequest(door)
		done := door.shutDown()
		observer.expectProblems(5*time.Second, "")
		<-done
		door.powerCut()
		observer.expectProblems(time.Minute, "")
		if got := observer.scrape("picket_host_reboot"); !strings.Contains(got, `picket_host_rebooting{node="host-01"} 1`) {
			t.Errorf("the metrics are %s", got)
		}
		door.powerOn()
		f.within(time.Minute, "web runs again", func() bool { observer.expectProblems(time.Millisecond, ""); return door.webReady(3, 3) })
		for range 2 { // the daemon becomes unstable
			door.crashContainer("web")
			time.Sleep(5 * time.Second)
		}
		if got := observer.problems(); !strings.Contains(got, "[host-01]") {
			t.Errorf("after the reboot of host-01, its crashes are reported as %q", got)
		}
	})
}

func TestARebootHidesNoOtherProblem(t *testing.T) {
	withMachines(t, 3, func(t *testing.T, f *jobFleet) {
		first, other, observer := f.hosts[0], f.hosts[1], f.hosts[2]
		first.apply(rebootJob(job.RebootAlways))
		f.awaitRequest(first)
		first.powerOff()
		time.Sleep(10 * time.Second)
		other.crashContainer("web")
		time.Sleep(5 * time.Second)
		other.crashContainer("web")
		time.Sleep(5 * time.Second)
		observer.expectProblems(5*time.Second, "Unstable[host-02]")
		time.Sleep(3 * time.Minute)
		observer.expectProblems(time.Second, "RebootOverdue[host-01] HostLost[]")
		if got := observer.scrape("picket_host_reboot"); !strings.Contains(got, `overdue{node="host-01"} 1`) || strings.Contains(got, "rebooting") {
			t.Errorf("the metrics are %s", got)
		}
	})
}

func TestAFailedPodIsReportedOnlyAsItsJob(t *testing.T) {
	withJobs(t, 1, 1, func(t *testing.T, f *jobFleet) {
		door := f.hosts[0]
		door.after(time.Minute) // a host that has just started is not synced yet, which blocks a Job
		door.apply(taskOf("", "backoffLimit: 2", ""))
		door.expectProblems(time.Second, "")
		f.exitTask(door, 0)
		for range 3 {
			door.expectProblems(5*time.Second, "")
			f.exitTask(f.hosts[1], 1)
		}
		time.Sleep(5 * time.Second)
		for _, h := range f.hosts {
			h.expectProblems(time.Second, "BackoffLimitExceeded[]")
		}
		f.deleteTask()
		f.expectNoProblem(time.Minute)
	})
}
