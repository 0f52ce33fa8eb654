package kubectlcmd

import (
	"context"
	"fmt"
	"io"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/cmd/picket/internal/rolloutview"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// onePod answers for a pod and its log, as the pod's own host does.
type onePod struct {
	report.Pods
	status corev1.PodStatus
	log    string
}

func (p onePod) Pod(_ context.Context, _, name string) (*corev1.Pod, error) {
	pod := &corev1.Pod{Status: p.status}
	pod.Name = name
	return pod, nil
}

func (p onePod) Log(context.Context, *corev1.Pod, corev1.PodLogOptions) ([]byte, error) {
	return []byte(p.log), nil
}

// writerFunc is an io.Writer.
type writerFunc func(text string)

func (w writerFunc) Write(text []byte) (int, error) {
	w(string(text))
	return len(text), nil
}

func newTestFollower(out io.Writer) *follower {
	unknownChange := func(context.Context, *whyinfo.Why) history.Change { return history.Change{} }
	return &follower{display: rolloutview.New(out), shown: &shown{}, fetchChange: unknownChange}
}

// A door of a large fleet changes the DaemonSet several times a second.
func TestAWaitSparesTheDoorOfALargeFleet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		requests := 0
		f := newTestFollower(io.Discard)
		f.fetchWhy = func(_ context.Context, isLarge bool) (*whyinfo.Why, error) {
			requests++
			if !isLarge {
				t.Error("the request asks for the hosts that are up to date")
			}
			return &whyinfo.Why{}, nil
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		alwaysChanged := make(chan struct{})
		close(alwaysChanged)

		f.run(ctx, alwaysChanged, func() int32 { return 100 })
		if requests > 31 {
			t.Errorf("the wait sends %d requests in a minute", requests)
		}
	})
}

// The DaemonSet does not change, and the fleet may be so large that each request takes seconds.
func TestWaitFindsACauseWithoutAChange(t *testing.T) {
	const cause, limit = "cannot set up the pod's network: the range overlaps eth0", 15 * time.Second
	for _, latency := range []time.Duration{0, 2 * time.Second} {
		for knownAfter := time.Second; knownAfter < 30*time.Second; knownAfter += time.Second {
			synctest.Test(t, func(t *testing.T) {
				known := time.Now().Add(knownAfter)
				var printed atomic.Int32
				f := newTestFollower(writerFunc(func(text string) { printed.Add(int32(strings.Count(text, cause))) }))
				f.pods = onePod{status: corev1.PodStatus{Phase: corev1.PodPending, Message: cause}}
				f.fetchWhy = func(context.Context, bool) (*whyinfo.Why, error) {
					h := whyinfo.Host{Host: "a", Pod: "p", Placed: true, Current: true, State: reasons.NotReady, Reason: "ContainerCreating"}
					if time.Now().After(known) {
						h.Reason = "Other"
					}
					time.Sleep(latency)
					return &whyinfo.Why{Hosts: []whyinfo.Host{h}}, nil
				}
				ctx, cancel := context.WithCancel(t.Context())
				var following sync.WaitGroup
				following.Go(func() { f.run(ctx, nil, func() int32 { return 1 }) })
				for _, pause := range []time.Duration{knownAfter + limit, 10 * time.Minute} {
					time.Sleep(pause)
					if n := printed.Load(); n != 1 {
						t.Errorf("%s after it was known, with a latency of %s, the cause is printed %d times", time.Since(known), latency, n)
					}
				}
				cancel()
				following.Wait()
			})
		}
	}
}

func TestACrashLoopIsOneCause(t *testing.T) {
	exit := func(code int32) corev1.ContainerState {
		return corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: code, Reason: "Error"}}
	}
	running := corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}
	backOff := corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}}
	var s shown
	for restarts, step := range []struct {
		reason    string
		state     corev1.ContainerState
		log, want string
	}{
		{"Error", running, "", ""},
		{"Error", exit(2), "", "exited with code 2"},
		{"Error", exit(2), "12:01 syntax error", `exited with code 2 (2 restarts). Last log line: "12:01 syntax error"`},
		{"CrashLoopBackOff", backOff, "12:02 syntax error", ""},
		{"Error", exit(2), "", ""},
		{"Unstable", running, "", ""},
		{"Error", exit(3), "no database", "exited with code 3"},
	} {
		c := corev1.ContainerStatus{Name: "main", RestartCount: int32(restarts), State: step.state, LastTerminationState: exit(2)}
		pods := onePod{status: corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{c}}, log: step.log}
		h := whyinfo.Host{Host: "a", Pod: "p", Current: true, State: reasons.NotReady, Reason: step.reason, Message: step.reason}
		got := strings.Join(s.newCauses(pods, &whyinfo.Why{Hosts: []whyinfo.Host{h}}, report.HasDiagnosis), "\n")
		if (got == "") != (step.want == "") || !strings.Contains(got, step.want) {
			t.Errorf("step %d prints %q, want %q", restarts, got, step.want)
		}
	}
}

// lastUpdate is a display that keeps the newest update.
type lastUpdate struct {
	rolloutview.Display
	atomic.Pointer[rolloutview.Update]
}

func (d *lastUpdate) Show(u rolloutview.Update) { d.Store(&u) }

// The agent responds, hangs from the 4th second, refuses connections from the 20th, and is back from the 25th.
func TestAWaitSaysWhenItsHostsAreOutOfDate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		sleepUntil := func(second time.Duration) { time.Sleep(time.Until(began.Add(second * time.Second))) }
		display := &lastUpdate{Display: rolloutview.New(io.Discard)}
		f := newTestFollower(io.Discard)
		f.display = display
		f.fetchWhy = func(context.Context, bool) (*whyinfo.Why, error) {
			if age := time.Since(began); age < 4*time.Second || age >= 25*time.Second {
				return &whyinfo.Why{}, nil
			}
			sleepUntil(20)
			return nil, &url.Error{Op: "Get", URL: "http://picket/why", Err: syscall.ECONNREFUSED}
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go f.run(ctx, nil, func() int32 { return 3 })

		for _, want := range []struct {
			second time.Duration
			err    string
		}{{3, "<nil>"}, {11, "picketd is slow to respond"}, {21, "connection refused"}, {27, "<nil>"}} {
			sleepUntil(want.second)
			if got := fmt.Sprint(display.Load().Err); got != want.err {
				t.Errorf("after %d s the error is %q, want %q", want.second, got, want.err)
			}
		}
	})
}
