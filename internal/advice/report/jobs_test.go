package report

import (
	"fmt"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// servedJob returns a Job as the API serves it.
func servedJob(name, state, reason string, counts job.Counts) batchv1.Job {
	j := batchv1.Job{ObjectMeta: metav1.ObjectMeta{Namespace: "ops", Name: name}}
	j.Spec.Suspend = new(state == job.JobSuspended)
	r := job.Report{State: state, Reason: reason, Counts: counts}
	r.ApplyTo(&j, time.Unix(1000, 0))
	return j
}

func TestProblemsOfJobs(t *testing.T) {
	const why, finished = "picket why job/x -n ops", "picket why job/x -n ops  # to clear this problem, run: picket delete job/x -n ops"
	for _, tt := range []struct {
		state, reason string
		counts        job.Counts
		want          string // the reason and the command of the problem, or the command of the note
		alsoOfEach    bool
	}{
		{job.JobRunning, "", job.Counts{Running: 1}, "", false},
		{reasons.Complete, job.ReasonCompleted, job.Counts{Succeeded: 3}, "", false},
		{reasons.Blocked, reasons.OtherReboot, job.Counts{}, "", false},
		{job.JobRunning, "", job.Counts{Failed: 1}, "HostsFailed: " + why, false},
		{job.JobFailing, job.ReasonBackoffLimitExceeded, job.Counts{Failed: 1}, "BackoffLimitExceeded: " + why, false},
		{reasons.Blocked, reasons.HostUnreachable, job.Counts{}, "HostUnreachable: " + why, false},
		{reasons.Held, reasons.WaveHeld, job.Counts{}, "note: picket rollout promote job/x -n ops", true},
		{job.JobSuspended, "JobSuspended", job.Counts{}, `note: picket patch job/x -n ops -p '{"spec":{"suspend":false}}'`, true},
		{reasons.Failed, reasons.HostLost, job.Counts{Failed: 1}, "HostLost: " + finished, true},
		{reasons.Complete, reasons.HostsMissed, job.Counts{Missed: 1}, "HostsMissed: " + finished, true},
	} {
		for _, ofEach := range []bool{false, true} {
			j, want, got := servedJob("x", tt.state, tt.reason, tt.counts), tt.want, ""
			if ofEach {
				j.Labels = map[string]string{LabelManagedBy: ManagedByEach}
			}
			if ofEach && !tt.alsoOfEach {
				want = ""
			}
			s := Build(Input{Jobs: []batchv1.Job{j}})
			for _, p := range s.Problems {
				got += p.Reason + ": " + p.Command
			}
			isOK := got == ""
			if command := s.Jobs[0].Command; command != "" {
				got += "note: " + command
			}
			if got != want || s.OK != isOK || s.Jobs[0].State != tt.state {
				t.Errorf("%s (%s), of picket each %t: got %q in state %s, want %q", tt.state, tt.reason, ofEach, got, s.Jobs[0].State, want)
			}
		}
	}
}

func TestEachFailedJobHasItsOwnProblem(t *testing.T) {
	s := Build(Input{Jobs: []batchv1.Job{servedJob("a", reasons.Failed, reasons.NoHosts, job.Counts{}), servedJob("b", reasons.Failed, reasons.NoHosts, job.Counts{})}})
	if len(s.Problems) != 2 || s.Problems[1].Job != "ops/b" {
		t.Errorf("the problems are %+v", s.Problems)
	}
}

func TestJobMayWaitForARebootingHost(t *testing.T) {
	down := corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionUnknown, Reason: "NodeDown"}
	in := Input{Nodes: []corev1.Node{hostWith("a", down), hostWith("b")}, Jobs: []batchv1.Job{servedJob("x", reasons.Blocked, reasons.HostUnreachable, job.Counts{})}}
	markRebooting(&in.Nodes[0], false)
	if s := Build(in); !s.OK {
		t.Errorf("the problems are %s", reasonsAndHosts(s))
	}
	in.Nodes[1] = hostWith("b", down)
	if got := reasonsAndHosts(Build(in)); got != "NodeDown[b] HostUnreachable[]" {
		t.Errorf("with another host down, the problems are %s", got)
	}
}

func TestGroupsOfJobHosts(t *testing.T) {
	host := func(name string, state job.State, code int32) job.Host {
		return job.Host{Node: name, State: state, ExitCode: &code}
	}
	var got []string
	for _, g := range GroupJobHosts([]job.Host{
		host("a", job.Succeeded, 0), host("b", job.Failed, 2), host("c", job.Succeeded, 0), host("d", job.Failed, 1), host("e", job.Failed, 1), {Node: "f", State: job.Missed},
	}) {
		got = append(got, fmt.Sprintf("%s%v", g.First.State, g.Names))
	}
	if want := "Failed[d e] Failed[b] Missed[f] Succeeded[a c]"; strings.Join(got, " ") != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
