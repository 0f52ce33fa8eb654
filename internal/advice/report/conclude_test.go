package report

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// crashedPod is the evidence of a fleet with one pod.
type crashedPod struct {
	Evidence
	pod *corev1.Pod
}

func (c crashedPod) Pod(context.Context, string, string) (*corev1.Pod, error) { return c.pod, nil }

func (crashedPod) Log(context.Context, *corev1.Pod, corev1.PodLogOptions) ([]byte, error) {
	return nil, nil
}

// The tests in test/ansible have the final problems of real fleets. These cases are those in which waiting may still help.
func TestWhenWaitingCannotHelp(t *testing.T) {
	const crash, pull = "CrashLoopBackOff", "ErrImagePull"
	notFound := map[string]string{finding.Annotation: finding.Encode(finding.Images{NotFound: []string{"web:1"}})}
	for name, c := range map[string]struct {
		reason                        string
		restarts                      int32
		age                           time.Duration
		annotations, findings         map[string]string
		otherWorks, otherStarts, want bool
	}{
		"a crash loop":                {reason: crash, restarts: 6, age: time.Minute, want: true},
		"a few crashes":               {reason: crash, restarts: 2, age: time.Minute},
		"crashes just after a start":  {reason: crash, restarts: 6, age: time.Second},
		"a higher limit":              {reason: crash, restarts: 6, age: time.Minute, annotations: map[string]string{"picket.io/max-restarts": "9"}},
		"it works on another host":    {reason: crash, restarts: 6, age: time.Minute, otherWorks: true},
		"another daemon still starts": {reason: crash, restarts: 6, age: time.Minute, otherStarts: true},
		"a wrong tag":                 {reason: pull, findings: notFound, want: true},
		"an image only on the hosts":  {reason: "ContainerCreating", findings: notFound},
		"a registry that is down":     {reason: pull, age: time.Minute},
		"the deadline has passed":     {reason: pull, age: time.Hour, want: true},
		"a slow pull":                 {reason: "ContainerCreating", age: time.Hour},
	} {
		now := time.Now()
		began := metav1.NewTime(now.Add(-c.age))
		setOf := func(name, reason string) DaemonSet {
			return DaemonSet{
				DaemonSet: &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Name: name, Generation: 1, Annotations: c.annotations}},
				Why: &whyinfo.Why{
					ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: c.findings}, Rollout: whyinfo.Rollout{State: reasons.Progressing},
					Hosts: []whyinfo.Host{{Host: "a", Pod: "p", Current: true, State: reasons.NotReady, Reason: reason, Since: &began}},
				},
			}
		}
		sets := []DaemonSet{setOf("web", c.reason)}
		if c.otherWorks {
			sets[0].Why.Hosts = append(sets[0].Why.Hosts, whyinfo.Host{Host: "b", Current: true, State: reasons.Available})
		}
		if c.otherStarts {
			sets = append(sets, setOf("database", "ContainerCreating"))
		}
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{CreationTimestamp: began}}
		pod.Status.ContainerStatuses = []corev1.ContainerStatus{{
			RestartCount: c.restarts, State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: c.reason}},
		}}
		s := Build(Input{DaemonSets: sets})
		s.Conclude(t.Context(), sets, crashedPod{pod: pod}, now)
		if slices.ContainsFunc(s.Problems, func(p Problem) bool { return p.Final }) != c.want {
			t.Errorf("%s: want final=%t: %+v", name, c.want, s.Problems)
		}
	}
}

// loggingPod is the evidence of a pod with a log. Like a kubelet, it applies the limit to the last lines.
type loggingPod struct {
	Evidence
	lines []string
}

func (p loggingPod) Log(_ context.Context, _ *corev1.Pod, o corev1.PodLogOptions) ([]byte, error) {
	text := strings.Join(p.lines[max(0, len(p.lines)-int(*o.TailLines)):], "\n") + "\n"
	return []byte(text[:min(len(text), int(*o.LimitBytes))]), nil
}

func TestALongLineDoesNotHideTheLastLine(t *testing.T) {
	j := judge{evidence: loggingPod{lines: []string{strings.Repeat("x", 3<<20), "the cause", "exiting"}}}
	if got := j.crashLog(t.Context(), &corev1.Pod{}, corev1.ContainerStatus{}); !strings.HasSuffix(got, "| the cause\n  | exiting") {
		t.Errorf("got %.200q", got)
	}
}

func TestProgressHasTheCauseOfAnError(t *testing.T) {
	for reason, want := range map[string]string{
		"Other": "; a: the range overlaps eth0", "Error": "; a: a container has failed", "CrashLoopBackOff": "; a: a container has failed", "ContainerCreating": "",
	} {
		meta := metav1.ObjectMeta{Namespace: "shop", Name: "web"}
		sets := []DaemonSet{{DaemonSet: &appsv1.DaemonSet{ObjectMeta: meta}, Why: &whyinfo.Why{
			ObjectMeta: meta, Rollout: whyinfo.Rollout{State: reasons.Progressing, Message: "counts"},
			Hosts: []whyinfo.Host{{Host: "a", Pod: "p", Current: true, State: reasons.NotReady, Reason: reason, Message: "cannot set up the pod…"}},
		}}}
		pods := crashedPod{pod: &corev1.Pod{}}
		s := Build(Input{DaemonSets: sets})
		s.Problems[0].ApplyDiagnosis(Diagnosis{Message: "the range overlaps eth0"})
		s.Conclude(t.Context(), sets, pods, time.Now())
		if got := s.DaemonSets[0].Progress; got != "shop/web: counts"+want {
			t.Errorf("%s: got %q", reason, got)
		}
	}
}
