package report

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// logs serves the logs of containers by "name" and "name previous". Reading any other log is forbidden.
type logs map[string]string

func (logs) Pod(context.Context, string, string) (*corev1.Pod, error) {
	return nil, errors.New("unreachable")
}

// Events returns the same events for every DaemonSet.
func (logs) Events(context.Context, string, string) (*corev1.EventList, error) {
	event := func(host, message string, at int64) corev1.Event {
		return corev1.Event{Source: corev1.EventSource{Host: host}, Message: message, LastTimestamp: metav1.Unix(at, 0)}
	}
	return &corev1.EventList{Items: []corev1.Event{
		event("a", "ErrImagePull: not signed", 2), event("a", "ErrImagePull: an earlier reason", 1), event("b", "ErrImagePull: timeout", 3),
	}}, nil
}

func TestReasonOfAPodThatCannotBeCreated(t *testing.T) {
	why := &whyinfo.Why{}
	for _, host := range []string{"a", "c"} {
		why.Hosts = append(why.Hosts, whyinfo.Host{Host: host, Reason: daemonset.CodeAside.String(), Message: "ErrImagePull"})
	}
	var status Status
	status.addWhy(why)
	status.DiagnoseProblems(logs{})
	DiagnoseHosts(logs{}, why)
	got := []string{status.Problems[0].Message, why.Hosts[0].Message, why.Hosts[1].Message}
	if want := []string{"ErrImagePull: not signed", "ErrImagePull: not signed", "ErrImagePull"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func (l logs) Log(_ context.Context, _ *corev1.Pod, o corev1.PodLogOptions) ([]byte, error) {
	if o.Previous {
		o.Container += " previous"
	}
	text, ok := l[o.Container]
	if !ok {
		return nil, errors.New("forbidden")
	}
	lines := strings.SplitAfter(strings.TrimSuffix(text, "\n"), "\n")
	text = strings.Join(lines[max(0, len(lines)-int(*o.TailLines)):], "")
	return []byte(text[:min(len(text), int(*o.LimitBytes))]), nil
}

func TestCrashTextHasRestartsAndDelay(t *testing.T) {
	exit := &corev1.ContainerStateTerminated{ExitCode: 1, Reason: "Error", FinishedAt: metav1.Unix(100, 0)}
	for _, tt := range []struct {
		restarts int32
		now      int64
		want     string
	}{
		{7, 114, "(7 restarts, next in 26s)"},
		{1, 100, "(1 restart, next in 40s)"},
		{0, 130, "(first restart in 10s)"},
		{7, 0, "(7 restarts, next in 40s)"}, // the host's clock is ahead
		{7, 900, "(7 restarts, next in 1s)"},
	} {
		c := corev1.ContainerStatus{Name: "c", RestartCount: tt.restarts}
		c.State.Waiting = &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff", Message: "back-off 40s restarting failed container=c pod=p_shop(1)"}
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "p"}, Status: corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{c}}}
		if got, want := crashText(pod, c, exit, time.Unix(tt.now, 0)), "pod p is in CrashLoopBackOff: container c exited with code 1 "+tt.want; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestDiagnosePod(t *testing.T) {
	exit := func(code int32, reason, message string) corev1.ContainerState {
		return corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: code, Reason: reason, Message: message, FinishedAt: metav1.Unix(100, 0)}}
	}
	waiting := func(reason string) corev1.ContainerState {
		return corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason}}
	}
	web := func(now, last corev1.ContainerState) corev1.PodStatus {
		return corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{{Name: "web", State: now, LastTerminationState: last}}}
	}
	running := corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}
	unstable := func(cause string, since int64) corev1.PodStatus {
		s := web(running, exit(1, "Error", ""))
		s.InitContainerStatuses = []corev1.ContainerStatus{{Name: "side", State: running, LastTerminationState: exit(2, "Error", "")}}
		s.Conditions = []corev1.PodCondition{{Type: daemonset.PodUnstable, Status: corev1.ConditionTrue, Message: cause, LastTransitionTime: metav1.Unix(since, 0)}}
		return s
	}
	crash := web(waiting("CrashLoopBackOff"), exit(3, "Error", ""))
	const crashed, previous = "pod p is in CrashLoopBackOff: container web exited with code ", "picket logs p -n shop --previous"
	for _, c := range []struct {
		name   string
		status corev1.PodStatus
		logs   logs
		want   Diagnosis
	}{
		{"log", crash, logs{"web previous": "first\nno database\n"}, Diagnosis{crashed + `3. Last log line: "no database"`, previous}},
		{"blank lines", crash, logs{"web previous": "no database\r\n\n \n"}, Diagnosis{crashed + `3. Last log line: "no database"`, previous}},
		{"empty log", crash, logs{"web previous": ""}, Diagnosis{crashed + "3", previous}},
		{"forbidden", crash, nil, Diagnosis{crashed + `3. Cannot read its log: "forbidden"`, previous}},
		{"control characters", crash, logs{"web previous": "\x1b[2J\x1b[1;31ma\x1b[0m\tb\rc\u009b\u202e\xff"}, Diagnosis{crashed + `3. Last log line: "\x1b[2Ja\tb\rc\u009b\u202e\xff"`, previous}},
		{"long line", crash, logs{"web previous": strings.Repeat("é", 1<<20)}, Diagnosis{crashed + `3. Last log line: "` + strings.Repeat("é", 200) + `"...`, previous}},
		{
			"termination message", web(waiting("CrashLoopBackOff"), exit(137, "OOMKilled", "a\nb\x07\n")), nil,
			Diagnosis{crashed + `137 (OOMKilled). Termination message: "b\a"`, previous},
		},
		{
			"just exited", web(exit(4, "Error", ""), exit(3, "Error", "")),
			logs{"web": "now"},
			Diagnosis{`pod p is not ready: container web exited with code 4. Last log line: "now"`, "picket logs p -n shop"},
		},
		{
			"unstable", unstable("container web repeatedly exits", 100),
			logs{"web previous": "bye"},
			Diagnosis{`pod p is unstable: container web repeatedly exits; container web exited with code 1. Last log line: "bye"`, previous + " -c web"},
		},
		{
			"unstable sidecar", unstable("container side repeatedly exits", 100),
			logs{"side previous": "bye"},
			Diagnosis{`pod p is unstable: container side repeatedly exits; container side exited with code 2. Last log line: "bye"`, previous + " -c side"},
		},
		{"an exit before the problem", unstable("container web flaps", 200), nil, Diagnosis{Message: "pod p is unstable: container web flaps"}},
		{"exit code 0", web(waiting("CrashLoopBackOff"), exit(0, "Completed", "")), logs{"web previous": ""}, Diagnosis{crashed + "0", previous}},
		{"derived from gossip", web(waiting("CrashLoopBackOff"), exit(0, "", "")), nil, Diagnosis{Message: "pod p is not ready: CrashLoopBackOff"}},
		{"one restart", web(running, exit(3, "Error", "")), nil, Diagnosis{}},
		{"another problem", web(waiting("ImagePullBackOff"), exit(3, "Error", "")), nil, Diagnosis{Message: "pod p is not ready: ImagePullBackOff"}},
	} {
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "p"}, Status: c.status}
		if got := DiagnosePod(c.logs, pod); got != c.want {
			t.Errorf("%s:\n got %q\nwant %q", c.name, got, c.want)
		}
	}
}
