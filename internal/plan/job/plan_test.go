package job

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/protect"
)

// describeReport returns the state of a Job and of each host, one per line.
func describeReport(r *Report) string {
	lines := []string{joinReason(strings.TrimSpace(r.State+" "+r.Reason), r.Message)}
	for _, h := range r.Hosts {
		lines = append(lines, joinReason(fmt.Sprintf("%s %s %d", h.Node, h.State, h.Attempts), h.Message))
	}
	return strings.Join(lines, "\n")
}

// reportCases are stories, with the report that door a serves at their end.
var reportCases = map[string]struct {
	run   func(s stage)
	took  time.Duration
	lines []string
}{
	"nothing waits for a timer": {
		run:   func(s stage) { s.a.relabel(true, 1); s.create(s.a, simSpec{parallelism: 2, soak: "0s"}); s.run() },
		lines: []string{"Complete CompletionsReached: succeeded on 3 hosts", "a Succeeded 1", "b Succeeded 1", "c Succeeded 1"},
	},
	"a failure halts the Job after the back-off": {
		run:  func(s stage) { s.b.badCommand = true; s.create(s.a, simSpec{parallelism: 1, backoffLimit: 2}); s.run() },
		took: 30 * time.Second,
		lines: []string{
			"Failed BackoffLimitExceeded: failed on b (exit code 3)", "a Succeeded 1", "b Failed 3: exit code 3",
			"c Missed 0: the Job finished before the host's turn",
		},
	},
	"Continue runs the other hosts first": {
		run:  func(s stage) { s.b.badImage = true; s.create(s.a, simSpec{parallelism: 1, continues: true}); s.run() },
		took: startPatience,
		lines: []string{
			"Failed BackoffLimitExceeded: failed on b (the pod could not start: ErrImagePull)", "a Succeeded 1",
			"b Failed 1: the pod could not start: ErrImagePull", "c Succeeded 1",
		},
	},
	"an absent host is missed": {
		run: func(s stage) { s.powerOff(s.b); s.b.dead = true; s.settle(); s.create(s.a, oneByOne); s.run() },
		lines: []string{
			"Complete HostsMissed: succeeded on 2 hosts, but missed b", "a Succeeded 1",
			"b Missed 0: the host was unreachable or not ready when the Job was created", "c Succeeded 1",
		},
	},
	"an absent host that returns takes its turn": {
		run:   func(s stage) { s.powerOff(s.b); s.settle(); s.create(s.a, oneByOne); s.run() },
		lines: []string{"Complete CompletionsReached: succeeded on 3 hosts", "a Succeeded 1", "b Succeeded 1", "c Succeeded 1"},
	},
	"a host that dies unnoticed takes only its share of the budget": {
		run: func(s stage) {
			s.create(s.a, simSpec{parallelism: 2})
			s.powerOff(s.b)
			s.complete(s.a, s.jobs[0])
			s.complete(s.c, s.jobs[0])
		},
		lines: []string{"Blocked HostUnreachable: waiting for unreachable hosts: b", "a Succeeded 1", "b Waiting 0: the host is unreachable", "c Succeeded 1"},
	},
	"a host that has succeeded may fail or be removed": {
		run: func(s stage) {
			s.complete(s.b, s.createFor(s.a, oneByOne, s.b, s.c))
			s.powerOff(s.b)
			s.b.dead = true
			s.run()
			s.takeOut(s.a, s.b, true)
		},
		lines: []string{"Complete CompletionsReached: succeeded on 2 hosts", "b Succeeded 0: the host has not reported the details", "c Succeeded 1"},
	},
	"all hosts are absent, and return at once": {
		run: func(s stage) {
			s.partition(0b001)
			s.settle()
			s.createFor(s.a, oneByOne, s.b)
			s.partition(0)
			s.receive(s.b, s.a, allParts)
			s.run()
		},
		lines: []string{"Failed NoHosts: no host ran the Job; it missed b", "b Missed 0: the Job finished before the host's turn"},
	},
	"a host reports its result although it cannot list its containers": {
		run: func(s stage) {
			s.createFor(s.a, oneByOne, s.b)
			s.settle()
			s.advance(s.b)
			s.b.saved[0] = s.decide(s.b, s.jobs[0]).Record
			s.stopAgent(s.b)
			s.b.frozen = true
			s.run()
		},
		lines: []string{"Complete CompletionsReached: succeeded on 1 host", "b Succeeded 1"},
	},
	"a plain host does not give up before a door does": {
		run: func(s stage) {
			s.createFor(s.a, simSpec{parallelism: 1, continues: true}, s.b, s.c)
			s.share(0)
			s.c.frozen = true
			s.receive(s.b, s.a, allParts)
			s.now, s.c.frozen = s.now.Add(2*simDeadline), false
			s.run()
		},
		took:  2 * simDeadline,
		lines: []string{"Complete CompletionsReached: succeeded on 2 hosts", "b Succeeded 1", "c Succeeded 1"},
	},
	"no host fits": {
		run:   func(s stage) { s.createFor(s.a, oneByOne); s.run() },
		lines: []string{"Failed NoHosts: no host fits the Job's node selector, affinity and tolerations"},
	},
	"the active deadline stops the pod": {
		run: func(s stage) {
			s.createFor(s.a, simSpec{parallelism: 1, activeDeadline: 30}, s.b)
			s.wait(30 * time.Second)
		},
		took:  30 * time.Second,
		lines: []string{"Failed DeadlineExceeded: the Job was active for longer than activeDeadlineSeconds", "b Failed 1: the pod was stopped: DeadlineExceeded"},
	},
	"a NoExecute taint stops the pod, and a cordon does not": {
		run: func(s stage) {
			s.createFor(s.a, simSpec{parallelism: 2}, s.b, s.c)
			s.settle()
			s.b.node.Spec.Taints, s.b.dirty = []corev1.Taint{{Key: "gone", Effect: corev1.TaintEffectNoExecute}}, true
			s.c.node.Spec.Taints, s.c.dirty = []corev1.Taint{{Key: "full", Effect: corev1.TaintEffectNoSchedule}}, true
			s.settle()
			s.run()
		},
		lines: []string{
			"Failed BackoffLimitExceeded: failed on b (the pod was stopped: Evicted)",
			"b Failed 1: the pod was stopped: Evicted", "c Succeeded 1",
		},
	},
	"a held wave has no deadline": {
		run: func(s stage) { s.a.relabel(true, 1); s.create(s.a, simSpec{parallelism: 1, soak: "Hold"}); s.run() },
		lines: []string{
			"Held WaveHeld: wave 1 of 3 (wave=1) is finished and awaits promotion", "a Succeeded 1", "b Waiting 0: waiting for its wave",
			"c Waiting 0: waiting for its wave",
		},
	},
	"a host that cannot reboot says so before any host goes down": {
		run: func(s stage) { s.c.unable = true; s.createFor(s.a, rebootOnly, s.b, s.c); s.run() },
		lines: []string{
			"Failed BackoffLimitExceeded: failed on c (the host cannot reboot: picketd is not a service)",
			"b Missed 0: the Job finished before the host's turn", "c Failed 0: the host cannot reboot: picketd is not a service",
		},
	},
	"IfRequired skips a host": {
		run: func(s stage) {
			s.b.required = false
			s.create(s.a, simSpec{parallelism: 1, reboot: RebootIfRequired, noPod: true})
			s.run()
		},
		lines: []string{"Complete CompletionsReached: succeeded on 3 hosts", "a Succeeded 0", "b Succeeded 0: no reboot was required", "c Succeeded 0"},
	},
	"a host does not return": {
		run:  func(s stage) { s.b.badKernel = true; s.create(s.a, rebootOnly); s.run() },
		took: simDeadline,
		lines: []string{
			"Failed HostLost: b did not return within the progress deadline of 10m0s", "a Succeeded 0",
			"b Interrupted 0: the host has not returned from its reboot", "c Missed 0: the Job finished before the host's turn",
		},
	},
	"a pod breaks a daemon, and Continue does not apply": {
		run: func(s stage) {
			s.b.disturbs, s.b.badDaemon, s.b.required = true, true, false
			s.createFor(s.a, simSpec{parallelism: 1, reboot: RebootIfRequired, continues: true}, s.b, s.c)
			s.run()
		},
		took: simDeadline,
		lines: []string{
			"Failed RebootFailed: failed on b (no reboot was required, but the progress deadline passed while the host was waiting for default/daemon)",
			"b Failed 1: no reboot was required, but the progress deadline passed while the host was waiting for default/daemon",
			"c Missed 0: the Job finished before the host's turn",
		},
	},
	"two hosts in their turns share what a failed host leaves of the parallelism": {
		run: func(s stage) {
			s.create(s.a, simSpec{parallelism: 2, reboot: RebootAlways})
			s.settle()
			s.powerOff(s.c)
			s.advance(s.a)
			s.advanceTimes(s.b, 1)
		},
		lines: []string{
			"Blocked HostUnreachable: waiting for unreachable hosts: c", "a Rebooting 1: the reboot was requested",
			"b Running 1: the reboot waits, because other hosts use up the parallelism: a, c", "c Waiting 0: the host is unreachable",
		},
	},
	"a daemon does not return": {
		run:  func(s stage) { s.b.badDaemon = true; s.createFor(s.a, rebootOnly, s.b); s.run() },
		took: simDeadline,
		lines: []string{
			"Failed RebootFailed: failed on b (the host has rebooted, but the progress deadline passed while it was waiting for default/daemon)",
			"b Failed 0: the host has rebooted, but the progress deadline passed while it was waiting for default/daemon",
		},
	},
}

func TestReports(t *testing.T) {
	for name, c := range reportCases {
		t.Run(name, func(t *testing.T) {
			s := newStage(intact, 3, 1)
			c.run(s)
			r := s.report(s.a, s.jobs[0])
			if got, want := describeReport(r), strings.Join(c.lines, "\n"); got != want || s.flaw != "" {
				t.Errorf("got\n%s\nwant\n%s\n%s", got, want, s.flaw)
			}
			if r.Finished != nil && r.Finished.Sub(t0) != c.took {
				t.Errorf("the Job took %s, want %s", r.Finished.Sub(t0), c.took)
			}
		})
	}
}

func TestASoakingHostHasTheEndOfItsSoakTime(t *testing.T) {
	s := newStage(intact, 3, 1)
	s.a.relabel(true, 1)
	j := s.create(s.a, simSpec{parallelism: 1, soak: simSoak.String()})
	s.complete(s.a, j)
	hosts := s.report(s.b, j).Hosts
	if want := t0.Add(simSoak); !hosts[0].Until.Time.Equal(want) || !hosts[1].Until.IsZero() {
		t.Errorf("the hosts are %+v, want only the first with the end %s", hosts, want)
	}
}

func TestAPodThatCannotBeCreatedFailsTheHost(t *testing.T) {
	s := newStage(intact, 3, 1)
	j := s.createFor(s.a, oneByOne, s.a)
	v, self := s.viewOf(s.a, j), s.selfOf(s.a, j)
	first := Plan(v, self, Observed{}, t0)
	if !first.Save || len(first.Actions) != 1 || first.Actions[0].Kind != daemonset.Create {
		t.Fatalf("the first decision is %+v", first)
	}
	d := Plan(v, self, Observed{Record: first.Record, CreateError: "host port 80 is in use"}, t0)
	if want := "failed on a (the pod could not start: host port 80 is in use)"; d.Finish == nil || d.Finish.Message != want || len(d.Actions) > 0 {
		t.Errorf("the finish is %+v, want %q", d.Finish, want)
	}
}

func TestTheTTLWaitsForRunningHosts(t *testing.T) {
	s := newStage(intact, 3, 1)
	s.a.badCommand = true
	s.complete(s.a, s.create(s.a, simSpec{parallelism: 2, ttl: 60}))
	if s.wait(time.Hour); s.a.jobs[0].finish == nil || s.a.jobs[0].deleted {
		t.Fatalf("while b is running, the Job is %+v", s.a.jobs[0])
	}
	if s.advanceTimes(s.b, 1); !s.a.jobs[0].deleted {
		t.Error("the Job is not deleted after its last host has a result")
	}
}

func TestRecordsSurviveJSON(t *testing.T) {
	s := newStage(intact, 3, 1)
	s.loseRebootingHost()
	s.wait(time.Minute)
	for _, h := range s.hosts {
		var got Record
		b, err := json.Marshal(h.saved[0])
		if err == nil {
			err = json.Unmarshal(b, &got)
		}
		if err != nil || got.UID == "" || !reflect.DeepEqual(got, h.saved[0]) {
			t.Errorf("%s is read as %+v, want %+v: %v", b, got, h.saved[0], err)
		}
	}
}

func TestApplyTo(t *testing.T) {
	s := newStage(intact, 3, 1)
	s.powerOff(s.c)
	s.c.dead = true
	s.settle()
	j := s.create(s.a, simSpec{parallelism: 1, suspend: true})
	served := j.object.DeepCopy()
	describe := func() string {
		s.report(s.a, j).ApplyTo(served, s.now)
		text := fmt.Sprintf("%d/%d, %d missed", served.Status.Succeeded, Desired(served), MissedHosts(served))
		for _, c := range served.Status.Conditions {
			text += fmt.Sprintf(", %s since %s", c.Type, c.LastTransitionTime.Sub(t0))
		}
		return text
	}
	for _, step := range []struct {
		do   func()
		want string
	}{
		{s.settle, "0/3, 0 missed, Suspended since 0s"},
		{func() { s.wait(time.Hour) }, "0/3, 0 missed, Suspended since 0s"},
		{func() { s.end(s.a) }, "2/3, 1 missed, SuccessCriteriaMet since 1h0m0s, Complete since 1h0m0s"},
	} {
		if step.do(); describe() != step.want {
			t.Errorf("got %q, want %q", describe(), step.want)
		}
	}
	if served.Status.CompletionTime == nil || len(j.object.Annotations) == len(served.Annotations) {
		t.Errorf("the served Job is %+v", served)
	}
}

func TestPodOf(t *testing.T) {
	ended := func(code int32, reason string) []corev1.ContainerStatus {
		return []corev1.ContainerStatus{{State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: code, Reason: reason}}}}
	}
	for want, status := range map[string]corev1.PodStatus{
		"false none ":           {Phase: corev1.PodPending},
		"true 0 ":               {Phase: corev1.PodSucceeded, InitContainerStatuses: ended(143, "Error")},
		"true 3 ":               {Phase: corev1.PodFailed, InitContainerStatuses: ended(143, "Error"), ContainerStatuses: ended(3, "Error")},
		"true 137 OOMKilled":    {Phase: corev1.PodFailed, InitContainerStatuses: ended(137, "OOMKilled")},
		"false none Evicted: x": {Phase: corev1.PodFailed, Reason: "Evicted", Message: "x"},
	} {
		p, code := PodOf(daemonset.Pod{}, &corev1.Pod{Status: status}), "none"
		if p.ExitCode != nil {
			code = fmt.Sprint(*p.ExitCode)
		}
		if got := fmt.Sprintf("%t %s %s", p.Started, code, p.Failure); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestOptionsOf(t *testing.T) {
	j := &batchv1.Job{}
	if got := OptionsOf(j); got != (Options{Parallelism: 1, Deadline: DefaultDeadline}) {
		t.Errorf("the defaults are %+v", got)
	}
	j.Annotations, j.Spec.Parallelism = map[string]string{AnnotationReboot: "ifrequired", protect.OnFailure: "continue"}, new(int32)
	if got := OptionsOf(j); got != (Options{Suspended: true, Continue: true, Reboot: RebootIfRequired, Deadline: DefaultRebootDeadline, Settle: DefaultSettle}) {
		t.Errorf("got %+v", got)
	}
}

// largeFleet returns the arguments of a door that waits for its turn, while all other hosts are in the given state.
func largeFleet(hosts int, state State) (View, Self) {
	j := simSpec{parallelism: 10, soak: "0s"}.object("uid", t0)
	v := View{Job: j, DaemonSet: AsDaemonSet(j), Others: map[string]daemonset.PeerStatus{}}
	v.Waves = daemonset.WavesOf(v.DaemonSet)
	v.Common = daemonset.Common{Level: fleetlevel.Known, Roster: map[string]daemonset.Entry{}, Stage: daemonset.Stage{Waves: 3, Number: 5}}
	for i := range hosts {
		name := fmt.Sprintf("host-%04d", i)
		v.Scope.Hosts, v.Common.Roster[name] = append(v.Scope.Hosts, name), daemonset.Entry{Number: 1}
	}
	status := daemonset.Status{View: newFleet(&v, "").digest, Job: daemonset.JobStatus{ID: idOf(j), State: state.encode()}}
	for _, name := range v.Scope.Hosts[:hosts-1] {
		v.Others[name] = daemonset.PeerStatus{Status: status, Told: true, Wave: 3}
	}
	v.Doors = v.Scope.Hosts[hosts-1:]
	return v, Self{Node: &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: v.Doors[0], Labels: map[string]string{"fits": "true"}}}, Synced: t0}
}

func TestTheFinishIsBounded(t *testing.T) {
	v, self := largeFleet(5000, Waiting)
	failed := v.Others["host-4000"]
	failed.Status.Job.State = Failed.encode()
	v.Others["host-4000"] = failed
	v.Finish = Plan(v, self, Observed{}, t0).Finish
	if f := v.Finish; f == nil || len(f.Hosts) != maxFinishHosts || f.Omitted != 5000-maxFinishHosts || f.Hosts[0].Node != "host-4000" {
		t.Fatalf("the finish is %+v", f)
	}
	r := Summarize(v, self.Node, daemonset.Status{})
	if r.Counts != (Counts{Desired: 5000, Failed: 1, Missed: 4999}) || !slices.IsSortedFunc(r.Hosts, func(a, b Host) int { return strings.Compare(a.Node, b.Node) }) {
		t.Errorf("the counts are %+v", r.Counts)
	}
}

func BenchmarkPlan(b *testing.B) {
	for _, hosts := range []int{10, 500, 5000} {
		b.Run(fmt.Sprint(hosts), func(b *testing.B) {
			v, self := largeFleet(hosts, Waiting)
			b.ReportAllocs()
			for b.Loop() {
				Plan(v, self, Observed{}, t0)
			}
		})
	}
}

// Helm 3 reads no conditions: a Job is done when status.succeeded has reached spec.completions.
func TestOnlyACompleteJobReachesItsCompletions(t *testing.T) {
	for _, state := range []string{JobRunning, JobSuspended, reasons.Held, reasons.Blocked, JobFailing, reasons.Failed, reasons.Complete} {
		for _, counts := range []Counts{{}, {Desired: 3, Succeeded: 2, Missed: 1}, {Desired: 3, Succeeded: 3}} {
			j := &batchv1.Job{}
			(&Report{State: state, Counts: counts}).ApplyTo(j, time.Time{})
			if done := j.Spec.Completions == nil || j.Status.Succeeded >= *j.Spec.Completions; done != (state == reasons.Complete) {
				t.Errorf("%s with %+v is done: %t", state, counts, done)
			}
		}
	}
}
