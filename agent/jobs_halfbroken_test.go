package agent

import (
	"maps"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"

	"github.com/picketd/picket/internal/job"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// deadOrHalfBroken returns the faults of halfBreak, and a dead host to compare them with.
func deadOrHalfBroken() map[string]func(*testFleet, *fleetHost) func() {
	faults := maps.Clone(halfBreak)
	faults["is dead"] = func(_ *testFleet, h *fleetHost) func() { h.kill(); return func() {} }
	return faults
}

// followAdvice waits until the first host reports that the Job waits for one host, and does what the report advises.
func (f *jobFleet) followAdvice(broken *fleetHost) {
	f.t.Helper()
	door := f.hosts[0]
	f.within(time.Minute, "the Job is blocked", func() bool {
		state, _ := job.StateOf(door.taskJob())
		return state == job.JobBlocked && door.taskReport().Command != ""
	})
	r := door.taskReport()
	if !strings.HasSuffix(r.Message, ": "+broken.cfg.Node.Name) || !strings.HasPrefix(r.Command, `picket patch job/task -n default -p '{"spec":{"parallelism":2}}'`) {
		f.t.Fatalf("picket why shows %q and %q", r.Message, r.Command)
	}
	door.editTask(func(j *batchv1.Job) { j.Spec.Parallelism = new(int32(2)) })
}

func TestJobSkipsAHostWithoutConnections(t *testing.T) {
	withJobs(t, 4, 0, func(_ *testing.T, f *jobFleet) {
		door := f.hosts[0]
		halfBreak["has no connections"](f.testFleet, f.hosts[3])
		time.Sleep(3 * time.Minute)
		door.apply(taskOf("", "", ""))
		for _, h := range f.hosts[:3] {
			f.exitTask(h, 0)
		}
		f.within(time.Minute, "the Job is complete", func() bool { return strings.HasPrefix(door.taskSummary(), "Complete/") })
	})
}

func TestJobNamesAHostThatBreaksBeforeItsTurn(t *testing.T) {
	longtest.SkipIfShort(t)
	for name, inject := range deadOrHalfBroken() {
		t.Run(name, func(t *testing.T) {
			withJobs(t, 3, 0, func(_ *testing.T, f *jobFleet) {
				door, broken := f.hosts[0], f.hosts[1]
				door.apply(taskOf("", "parallelism: 1", ""))
				f.awaitTask(door)
				defer inject(f.testFleet, broken)()
				f.exitTask(door, 0)
				f.followAdvice(broken)
				f.awaitTask(f.hosts[2])
			})
		})
	}
}

func TestNoAdviceToHurryAJobThatMayHaveBrokenAHost(t *testing.T) {
	withJobs(t, 3, 0, func(t *testing.T, f *jobFleet) {
		door := f.hosts[0]
		door.apply(taskOf("", "parallelism: 1", ""))
		f.exitTask(door, 0)
		f.awaitTask(f.hosts[1])
		time.Sleep(time.Second)
		f.hosts[1].kill()
		time.Sleep(time.Minute)
		if r := door.taskReport(); !strings.HasSuffix(r.Message, "host-02") || !strings.HasPrefix(r.Command, "picket delete job/task") {
			t.Errorf("picket why shows %q and %q", r.Message, r.Command)
		}
	})
}

func TestJobEndsIfAHostCannotSaveItsResult(t *testing.T) {
	withJobs(t, 2, 0, func(t *testing.T, f *jobFleet) {
		door, broken := f.hosts[0], f.hosts[1]
		door.apply(taskOf(`picket.io/progress-deadline: "120"`, "", ""))
		f.exitTask(door, 0)
		f.awaitTask(broken)
		defer broken.rejectStateWrites()()
		f.exitTask(broken, 0)
		f.within(130*time.Second, "the Job fails", func() bool { return door.taskReport().State == job.JobFailed })
		if r := door.taskReport(); !strings.HasSuffix(r.Message, "host-02") {
			t.Errorf("picket why shows %q", r.Message)
		}
	})
}

func TestRebootsContinueBesideABrokenHost(t *testing.T) {
	longtest.SkipIfShort(t)
	for name, inject := range deadOrHalfBroken() {
		t.Run(name, func(t *testing.T) {
			withMachinesOf(t, 1, 3, func(_ *testing.T, f *jobFleet) {
				door, broken := f.hosts[0], f.hosts[1]
				defer inject(f.testFleet, broken)()
				door.apply(webOf("busybox:1", "terminationGracePeriodSeconds: 5")) // a write reveals a disk that fails
				time.Sleep(3 * time.Minute)
				door.apply(rebootJob(job.RebootAlways))
				f.followAdvice(broken)
				for _, h := range []*fleetHost{door, f.hosts[2], f.hosts[3]} {
					f.awaitRequest(h)
					h.powerOff()
					h.powerOn()
				}
				f.within(time.Minute, "the Job is complete", func() bool {
					return door.taskSummary() == "Complete/HostsMissed: Succeeded Missed Succeeded Succeeded"
				})
			})
		})
	}
}
