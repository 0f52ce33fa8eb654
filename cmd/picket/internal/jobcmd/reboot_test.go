package jobcmd

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// rebootNodes returns Nodes from descriptions such as "a door down". A Node is Ready, can reboot and requires no reboot, unless they differ.
func rebootNodes(descriptions string) (selected, all []corev1.Node) {
	for description := range strings.SplitSeq(descriptions, ", ") {
		words := strings.Fields(description)
		annotations := map[string]string{fleetinfo.AnnotationCanReboot: "Yes", fleetinfo.AnnotationRebootRequired: "No"}
		ready := corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionTrue}
		for _, word := range words[1:] {
			switch key, value, _ := strings.Cut(word, "="); key {
			case "door":
				annotations[pki.AnnotationDoor] = "true"
			case "down":
				ready.Status = corev1.ConditionUnknown
			case "can":
				annotations[fleetinfo.AnnotationCanReboot] = value
			case "need":
				annotations[fleetinfo.AnnotationRebootRequired] = value
			}
		}
		n := corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: words[0], Annotations: annotations}}
		n.Status.Conditions = []corev1.NodeCondition{ready}
		if all = append(all, n); !strings.Contains(description, "unselected") {
			selected = append(selected, n)
		}
	}
	return selected, all
}

func TestRebootPlan(t *testing.T) {
	for _, c := range []struct {
		nodes, when    string
		parallel       int
		want, obstacle string
	}{
		{"b, a door", job.RebootAlways, 1, `a +door +reboot\nb +plain +reboot\n\n2 hosts will .* one at a time.\n.* after 30m.*\na is the only door.*\n$`, ""},
		{"a door, local door", job.RebootAlways, 2, `never two doors.\n.*\nThis command runs on local`, ""},
		{"a need=Yes, b, c need=", job.RebootIfRequired, 1, `a +plain +reboot\nb .* no reboot required\nc .* reboot if required\n\n2 hosts may`, ""},
		{"local door", job.RebootIfRequired, 1, `No host requires a reboot now.*\nIf a host .*\n$`, ""},
		{"a, b down can=", job.RebootAlways, 2, `b .* unreachable: missed(?s).*count against --parallel: b`, ""},
		{"a, d door down unselected", job.RebootAlways, 1, `1 host will`, ""},
		{"a need=Unknown", job.RebootAlways, 1, `1 host will`, ""},
		{"a need=Unknown", job.RebootIfRequired, 1, `cannot determine .*\n$`, "a cannot reboot"},
		{"a can=, b can=NotEnabled, c", job.RebootAlways, 1, `a .* systemd service.*\nb .* systemctl enable picketd\nc`, "a.* b cannot reboot"},
		{"a, b down", job.RebootAlways, 1, ``, "use up --parallel=1: b.* --parallel=2"},
		{"a down", job.RebootAlways, 2, ``, "no selected host is Ready"},
		{"a door, d door down unselected", job.RebootAlways, 5, ``, "another door is down: d"},
	} {
		selected, all := rebootNodes(c.nodes)
		plan := newRebootPlan(selected, all, job.Options{Reboot: c.when, Parallelism: c.parallel, Deadline: 30 * time.Minute}, "local")
		var out strings.Builder
		if err := plan.print(&out); err != nil || !regexp.MustCompile(c.want).MatchString(out.String()) {
			t.Errorf("%s: the plan does not match %s: %v\n%s", c.nodes, c.want, err, &out)
		}
		if err := plan.obstacle(); (err == nil) != (c.obstacle == "") || !regexp.MustCompile(c.obstacle).MatchString(fmt.Sprint(err)) {
			t.Errorf("%s: the obstacle is %v, want %q", c.nodes, err, c.obstacle)
		}
	}
}

func TestRebootPlanHasThePodsThatATaintWouldEnd(t *testing.T) {
	const remedy = "ops/web would not start again, because taint full:NoSchedule is not tolerated; remove the taint, or run: picket delete pod web-b -n ops\n"
	ds := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Namespace: "ops", Name: "web"}}
	for _, c := range []struct {
		nodes, when, state, want string
		refuses                  bool
	}{
		{"a, b", job.RebootAlways, reasons.Available, "cannot reboot: " + remedy, true},
		{"a, b need=Yes", job.RebootIfRequired, reasons.Available, "cannot reboot: " + remedy, true},
		{"a need=Yes, b", job.RebootIfRequired, reasons.Available, "b fails the Job if it requires a reboot in its turn: " + remedy, false},
		{"a, b", job.RebootAlways, reasons.NotReady, "2 hosts will reboot", false},
		{"a, b unselected", job.RebootAlways, reasons.Available, "1 host will reboot", false},
	} {
		selected, all := rebootNodes(c.nodes)
		plan := newRebootPlan(selected, all, job.Options{Reboot: c.when, Parallelism: 1}, "")
		plan.addMisscheduled(ds, []whyinfo.Host{{Host: "b", Pod: "web-b", State: c.state, By: "taint full:NoSchedule is not tolerated"}})
		var out strings.Builder
		if err := plan.print(&out); err != nil || !strings.Contains(out.String(), c.want) || (plan.obstacle() != nil) != c.refuses {
			t.Errorf("%+v: %v, %v\n%s", c, err, plan.obstacle(), &out)
		}
	}
}

func TestRebootPlanWarnsOfAHaltedUpdate(t *testing.T) {
	selected, all := rebootNodes("a")
	plan := newRebootPlan(selected, all, job.Options{Reboot: job.RebootAlways, Parallelism: 1}, "")
	blocked := func(name, reason string) (ds appsv1.DaemonSet) {
		ds.Namespace, ds.Name = "default", name
		ds.Status.Conditions = []appsv1.DaemonSetCondition{{Type: daemonset.ConditionBlocked, Status: corev1.ConditionTrue, Reason: reason}}
		return ds
	}
	plan.addHalted([]appsv1.DaemonSet{blocked("held", reasons.WaveHeld), blocked("web", reasons.HostStuck)})
	if notes := strings.Join(plan.notes(), "\n"); !strings.Contains(notes, "the update of default/web is halted") {
		t.Error(notes)
	}
}

func TestRebootNeedsATerminalOrYes(t *testing.T) {
	c := &rebootCommand{}
	c.streams.In = strings.NewReader("y\n")
	if err := c.confirm(t.Context(), &rebootPlan{}); err == nil || !strings.Contains(err.Error(), "add --yes") {
		t.Errorf("without a terminal: %v", err)
	}
}

// followSteps follows a Job whose polls give these reports or errors; the last one repeats. It returns the output without the times.
func followSteps(ctx context.Context, steps ...any) (string, error) {
	j := (&rebootCommand{namespace: "default", parallel: 1, timeout: time.Minute, ifRequired: true}).newJob()
	j.Name = "reboot-x"
	var out strings.Builder
	f := &rebootFollower{job: j, out: &out, warnings: &out, fetch: func(context.Context) (*job.Report, error) {
		step := steps[0]
		steps = steps[min(1, len(steps)-1):]
		r, _ := step.(*job.Report)
		err, _ := step.(error)
		return r, err
	}}
	r, err := f.follow(ctx)
	if err == nil {
		printRebootResult(&out, j, r)
		fmt.Fprintln(&out, "complete:", isRebootComplete(r))
	}
	return regexp.MustCompile(`(?m)^\d\d:\d\d:\d\d `).ReplaceAllString(out.String(), ""), err
}

func TestRebootFollowsAcrossTheRebootOfItsDoor(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		down := &job.Report{Hosts: []job.Host{{Node: "a", State: job.Rebooting, Message: "the host is rebooting"}, {Node: "b", State: job.Waiting}}}
		failed := &job.Report{State: reasons.Failed, Message: "b did not return", Finished: &metav1.Time{}, Hosts: []job.Host{
			{Node: "a", State: job.Succeeded},
			{Node: "b", State: job.Interrupted, Message: "no return"},
			{Node: "c", State: job.Missed, Message: "too late"},
			{Node: "d", State: job.Succeeded, Reason: job.HostRebootNotRequired, Message: "not required"},
		}}
		refused := errors.New("refused")
		got, err := followSteps(t.Context(), errJobDeleted, down, refused, refused, down, failed)
		const want = `a: the host is rebooting
Warning: cannot read the progress, perhaps because the host that serves it is rebooting; retrying: refused
a: rebooted, and its daemons are available
b: failed: no return
d: not required

Rebooted 1 host; 1 host required no reboot.
Failed: b
Not rebooted (too late): c
The Job has failed, and no further host will reboot: b did not return.
`
		if err != nil || !strings.HasPrefix(got, want) {
			t.Errorf("got %v\n%s\nwant\n%s", err, got, want)
		}
	})
}

func TestResultOfACompleteReboot(t *testing.T) {
	complete := func(state job.State, reason string) *job.Report {
		r := &job.Report{State: reasons.Complete, Reason: job.ReasonCompleted, Finished: &metav1.Time{}, Hosts: []job.Host{{Node: "a", State: state, Reason: reason}}}
		if state == job.Missed {
			r.Reason, r.Counts.Missed = reasons.HostsMissed, 1
		}
		return r
	}
	for _, c := range []struct {
		steps []any
		want  string
	}{
		{[]any{complete(job.Rebooting, ""), errors.New("refused"), complete(job.Succeeded, "")}, `Rebooted 1 host.\ncomplete: true`},
		{[]any{complete(job.Rebooting, ""), errJobDeleted}, `Rebooted 1 host.\ncomplete: true`},
		{[]any{complete(job.Succeeded, job.HostNoDetails), complete(job.Succeeded, job.HostRebootNotRequired)}, `^a: succeeded\n\nRebooted 0 hosts; 1 host required no`},
		{[]any{complete(job.Succeeded, job.HostNoDetails)}, `^\nRebooted 0 hosts.\nSucceeded, but .*: a\ncomplete: true`},
		{[]any{complete(job.NotPlaced, "")}, `Not rebooted .*no longer matches.*: a\ncomplete: false`},
		{[]any{complete(job.Missed, "")}, `picket delete job/reboot-x\ncomplete: false`},
	} {
		simtest.Run(t, func(t *testing.T) {
			if got, err := followSteps(t.Context(), c.steps...); err != nil || !regexp.MustCompile(c.want).MatchString(got) {
				t.Errorf("got %v\n%s\nwant %s", err, got, c.want)
			}
		})
	}
}

func TestRebootStopsFollowing(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		running := &job.Report{State: job.JobRunning}
		for _, c := range []struct {
			then  any
			after time.Duration
			want  string
		}{
			{errors.New("refused"), 2 * time.Minute, "no progress for 2m0s"},
			{running, 2 * time.Minute, "no progress for 2m0s"},
			{errJobDeleted, replicationPatience, "was deleted"},
			{apierrors.NewUnauthorized("revoked"), 0, "continues to reboot hosts: revoked"},
			{&job.Report{State: job.JobSuspended}, time.Hour, "interrupted(?s).*picket reboot --follow job/reboot-x.*picket delete job/reboot-x"},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour+time.Millisecond) // like Ctrl-C
			began := time.Now()
			_, err := followSteps(ctx, running, c.then)
			cancel()
			if took := time.Since(began); !regexp.MustCompile(c.want).MatchString(fmt.Sprint(err)) || took < c.after || took > c.after+2*time.Second {
				t.Errorf("after %s: %v; want after %s: %s", took, err, c.after, c.want)
			}
		}
	})
}
