package jobs_test

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/cluster/clustertest"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// deadOrHalfBroken returns the faults of HalfBreak, and a dead host to compare them with.
func deadOrHalfBroken() map[string]func(*agenttest.Fleet, *agenttest.FleetHost) func() {
	faults := maps.Clone(agenttest.HalfBreak)
	faults["is dead"] = func(_ *agenttest.Fleet, h *agenttest.FleetHost) func() { h.Kill(); return func() {} }
	return faults
}

// followAdvice waits until the first host reports that the Job waits for one host, and does what the report advises.
func followAdvice(f *agenttest.JobFleet, broken *agenttest.FleetHost) {
	f.T.Helper()
	door := f.Hosts[0]
	f.Within(time.Minute, "the Job is blocked", func() bool {
		state, _ := job.StateOf(door.TaskJob())
		return state == reasons.Blocked && door.TaskReport().Command != ""
	})
	r := door.TaskReport()
	if !strings.HasSuffix(r.Message, ": "+broken.Config.Node.Name) || !strings.HasPrefix(r.Command, `picket patch job/task -n default -p '{"spec":{"parallelism":2}}'`) {
		f.T.Fatalf("picket why shows %q and %q", r.Message, r.Command)
	}
	door.EditTask(func(j *batchv1.Job) { j.Spec.Parallelism = new(int32(2)) })
}

func TestJobSkipsAHostWithoutConnections(t *testing.T) {
	agenttest.WithJobs(t, 4, 0, func(_ *testing.T, f *agenttest.JobFleet) {
		door := f.Hosts[0]
		agenttest.HalfBreak["has no connections"](f.Fleet, f.Hosts[3])
		time.Sleep(3 * time.Minute)
		door.Apply(agenttest.TaskOf("", "", ""))
		for _, h := range f.Hosts[:3] {
			f.ExitTask(h, 0)
		}
		f.Within(time.Minute, "the Job is complete", func() bool { return strings.HasPrefix(door.TaskSummary(), "Complete/") })
	})
}

// The other hosts relay between the door and the host.
func TestJobRunsOnAHostThatOnlyTheDoorCannotReach(t *testing.T) {
	agenttest.WithJobs(t, 3, 0, func(_ *testing.T, f *agenttest.JobFleet) {
		door, distant := f.Hosts[0], f.Hosts[2]
		pair := []string{door.Config.Node.Name, distant.Config.Node.Name}
		f.Net.Drop(func(t clustertest.Traffic) bool {
			return t.Stream && slices.Contains(pair, t.From) && slices.Contains(pair, t.To)
		})
		f.Within(10*time.Minute, "both hosts report the link", func() bool {
			problems := door.HostProblems()
			return strings.Contains(problems, "reported by host-01") && strings.Contains(problems, "reported by host-03")
		})

		door.Apply(agenttest.TaskOf("", "", "nodeSelector: {kubernetes.io/hostname: host-03}"))
		f.ExitTask(distant, 0)
		f.Within(time.Minute, "the Job is complete", func() bool { return door.TaskSummary() == "Complete/CompletionsReached: Succeeded" })
	})
}

func TestJobNamesAHostThatBreaksBeforeItsTurn(t *testing.T) {
	longtest.SkipIfShort(t)
	for name, inject := range deadOrHalfBroken() {
		t.Run(name, func(t *testing.T) {
			agenttest.WithJobs(t, 3, 0, func(_ *testing.T, f *agenttest.JobFleet) {
				door, broken := f.Hosts[0], f.Hosts[1]
				door.Apply(agenttest.TaskOf("", "parallelism: 1", ""))
				f.AwaitTask(door)
				defer inject(f.Fleet, broken)()
				f.ExitTask(door, 0)
				followAdvice(f, broken)
				f.AwaitTask(f.Hosts[2])
			})
		})
	}
}

func TestNoAdviceToHurryAJobThatMayHaveBrokenAHost(t *testing.T) {
	agenttest.WithJobs(t, 3, 0, func(t *testing.T, f *agenttest.JobFleet) {
		door := f.Hosts[0]
		door.Apply(agenttest.TaskOf("", "parallelism: 1", ""))
		f.ExitTask(door, 0)
		f.AwaitTask(f.Hosts[1])
		time.Sleep(time.Second)
		f.Hosts[1].Kill()
		time.Sleep(time.Minute)
		if r := door.TaskReport(); !strings.HasSuffix(r.Message, "host-02") || !strings.HasPrefix(r.Command, "picket delete job/task") {
			t.Errorf("picket why shows %q and %q", r.Message, r.Command)
		}
	})
}

func TestJobEndsIfAHostCannotSaveItsResult(t *testing.T) {
	agenttest.WithJobs(t, 2, 0, func(t *testing.T, f *agenttest.JobFleet) {
		door, broken := f.Hosts[0], f.Hosts[1]
		door.Apply(agenttest.TaskOf(`picket.io/progress-deadline: "120"`, "", ""))
		f.ExitTask(door, 0)
		f.AwaitTask(broken)
		defer broken.RejectStateWrites()()
		f.ExitTask(broken, 0)
		f.Within(130*time.Second, "the Job fails", func() bool { return door.TaskReport().State == reasons.Failed })
		if r := door.TaskReport(); !strings.HasSuffix(r.Message, "host-02") {
			t.Errorf("picket why shows %q", r.Message)
		}
	})
}

func TestRebootsContinueBesideABrokenHost(t *testing.T) {
	longtest.SkipIfShort(t)
	for name, inject := range deadOrHalfBroken() {
		t.Run(name, func(t *testing.T) {
			withMachinesOf(t, 1, 3, func(_ *testing.T, f *agenttest.JobFleet) {
				door, broken := f.Hosts[0], f.Hosts[1]
				defer inject(f.Fleet, broken)()
				door.Apply(agenttest.WebOf("busybox:1", "terminationGracePeriodSeconds: 5")) // a write reveals a disk that fails
				time.Sleep(3 * time.Minute)
				door.Apply(agenttest.RebootJob(job.RebootAlways))
				followAdvice(f, broken)
				for _, h := range []*agenttest.FleetHost{door, f.Hosts[2], f.Hosts[3]} {
					awaitRequest(f, h)
					h.PowerOff()
					powerOn(h)
				}
				f.Within(time.Minute, "the Job is complete", func() bool {
					return door.TaskSummary() == "Complete/HostsMissed: Succeeded Missed Succeeded Succeeded"
				})
			})
		})
	}
}
