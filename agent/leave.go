package agent

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/agent/internal/events"
	"github.com/picketd/picket/agent/internal/nodes"
	"github.com/picketd/picket/agent/internal/pods"
	"github.com/picketd/picket/agent/pod"
)

// ErrLeft is returned by Run after Leave.
var ErrLeft = errors.New("this host has left the fleet")

// removeWithin is how long a leaving host waits for the removal of its pods after the longest grace period.
const removeWithin = time.Minute

// Leave takes this host out of the fleet: its pods stop, it announces that it leaves, and Run ends. If ctx ends first, Leave returns
// but the host still leaves. It also leaves if pods are not removed in time; the error then lists them.
func (a *Agent) Leave(ctx context.Context) error {
	a.leaving.Do(func() { go a.leave() })
	select {
	case <-a.left:
		return a.leftWith
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Left returns a channel that is closed when this host has left the fleet. Run then ends.
func (a *Agent) Left() <-chan struct{} { return a.left }

func (a *Agent) leave() {
	ctx := context.Background()
	var deadline time.Time
	err := a.loop.do(ctx, func() error {
		a.loop.leaving = true
		a.loop.updateRemoved()
		a.loop.changeStatus(func(w *nodes.Status) { w.GoingDown = true }) // so that other hosts know why its pods stop
		deadline = time.Now().Add(longestGrace(a.loop.pods)).Add(removeWithin)
		return nil
	})
	var problems []string
	for waiting := true; err == nil && waiting; {
		err = a.loop.do(ctx, func() error {
			if waiting = len(a.loop.pods.ByUID) > 0 && time.Now().Before(deadline); !waiting {
				problems = remainingPods(a.loop)
			}
			return nil
		})
		if waiting {
			time.Sleep(100 * time.Millisecond)
		}
	}
	if err != nil {
		return // the agent ends anyway
	}
	if len(problems) > 0 {
		problems = append(problems, "To remove the pods, correct the cause, start picketd and run picket leave again, or purge picket.")
	}
	if err := a.fleet.leave(ctx); err != nil {
		problems = append(problems, fmt.Sprintf("The other hosts were not notified, and will show this host as unreachable: %v", err))
	}
	if len(problems) > 0 {
		a.log.Error("this host leaves the fleet with problems", "problems", problems)
		a.leftWith = &apierrors.StatusError{ErrStatus: metav1.Status{
			Code: http.StatusInternalServerError, Message: a.cfg.Node.Name + " has left the fleet, with problems:\n" + strings.Join(problems, "\n"),
		}}
	}
	close(a.left)
}

func longestGrace(set *pods.Set) (longest time.Duration) {
	for _, h := range set.ByUID {
		longest = max(longest, pod.Grace(ptr.Deref(h.Pod.Spec.TerminationGracePeriodSeconds, corev1.DefaultTerminationGracePeriodSeconds)))
		if h.Stop != nil { // a deletion can have a longer one
			longest = max(longest, time.Until(h.Stop.Deadline))
		}
	}
	return longest
}

// remainingPods returns a sentence for each pod that is still on the host. Call it in the loop.
func remainingPods(l *loop) (list []string) {
	recorded := listCached[*corev1.Event](l, events.Resource)
	slices.SortStableFunc(recorded, func(a, b *corev1.Event) int { return b.LastTimestamp.Compare(a.LastTimestamp.Time) })
	for uid, h := range l.pods.ByUID {
		state := "its containers have stopped, but its clean-up has not finished"
		if slices.ContainsFunc(pods.ContainerStatuses(h.Pod), func(s corev1.ContainerStatus) bool { return s.State.Running != nil }) {
			state = "its containers may still run"
		}
		if !l.containerdUp.Load() {
			state += ": containerd does not answer"
		} else if i := slices.IndexFunc(recorded, func(e *corev1.Event) bool {
			return e.InvolvedObject.UID == uid && e.Type == corev1.EventTypeWarning
		}); i >= 0 {
			state += "; its last warning: " + shorten(recorded[i].Message)
		}
		list = append(list, fmt.Sprintf("Pod %s/%s is left: %s.", h.Pod.Namespace, h.Pod.Name, state))
	}
	for _, containers := range l.strays {
		owner, name := strayIdentity(containers)
		list = append(list, fmt.Sprintf("Pod %s/%s is left running: its record is lost, and its DaemonSet %s is unknown until it is applied again.", owner.Namespace, name, owner))
	}
	slices.Sort(list)
	return list
}
