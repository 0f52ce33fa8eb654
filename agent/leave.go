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
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/localpods"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/spec/priority"
	"github.com/picketd/picket/internal/sys/chans"
)

// ErrLeft is returned by Run after Leave.
var ErrLeft = errors.New("this host has left the fleet")

// podRemovalTimeout is how long a leaving host waits for the removal of its pods after the last grace period.
const podRemovalTimeout = time.Minute

// Leave removes this host from the fleet: its pods stop, it announces that it leaves, and Run returns. If ctx is done first, Leave returns
// but the host still leaves. It also leaves if pods are not removed in time; the error then lists them.
func (a *Agent) Leave(ctx context.Context) error {
	a.leaving.Do(func() { go a.leave() })
	select {
	case <-a.left:
		return a.leaveErr
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Left returns a channel that is closed when this host has left the fleet. Run then returns.
func (a *Agent) Left() <-chan struct{} { return a.left }

func (a *Agent) leave() {
	ctx := context.Background()
	var deadline time.Time
	err := a.Loop.Do(ctx, func() error {
		a.Loop.Hosts.Leaving = true
		a.Loop.Hosts.UpdateRemoved()
		a.Loop.Hosts.ChangeStatus(func(w *nodes.Status) { w.GoingDown = true }) // so that other hosts know why its pods stop
		deadline = a.Loop.LocalPods.Pods.LatestExit(time.Now()).Add(podRemovalTimeout)
		return nil
	})
	var problems []string
	for waiting := true; err == nil && waiting; {
		err = a.Loop.Do(ctx, func() error {
			waiting = len(a.Loop.LocalPods.Pods.ByUID) > 0 && time.Now().Before(deadline)
			if !waiting {
				problems = remainingPods(a.Loop)
			}
			return nil
		})
		if waiting {
			time.Sleep(100 * time.Millisecond)
		}
	}
	if err != nil {
		return // the agent is stopping anyway
	}
	if len(problems) > 0 {
		problems = append(problems, "To remove the pods, fix the cause, start picketd and run picket leave again, or purge the picket package.")
	}
	if err := a.Fleet.AnnounceLeave(ctx); err != nil {
		problems = append(problems, fmt.Sprintf("The other hosts were not notified, and will show this host as unreachable: %v", err))
	}
	if len(problems) > 0 {
		a.Log.Error("this host is leaving the fleet with problems", "problems", problems)
		a.leaveErr = &apierrors.StatusError{ErrStatus: metav1.Status{
			Code: http.StatusInternalServerError, Message: a.Config.Node.Name + " has left the fleet, with problems:\n" + strings.Join(problems, "\n"),
			Details: &metav1.StatusDetails{Causes: []metav1.StatusCause{{Type: route.CauseLeft}}},
		}}
	}
	close(a.left)
}

// remainingPods returns a sentence for each pod that is still on the host. Call it in the loop.
func remainingPods(l *Loop) (list []string) {
	recorded := core.ListCached[*corev1.Event](l.Env, events.Resource)
	slices.SortStableFunc(recorded, func(a, b *corev1.Event) int { return b.LastTimestamp.Compare(a.LastTimestamp.Time) })
	for uid, h := range l.LocalPods.Pods.ByUID {
		state := "its containers have stopped, but cleanup has not finished"
		if slices.ContainsFunc(pods.ContainerStatuses(h.Pod), func(s corev1.ContainerStatus) bool { return s.State.Running != nil }) {
			state = "its containers may still be running"
		}
		if !l.ContainerdUp.Load() {
			state += ": containerd does not answer"
		} else if i := slices.IndexFunc(recorded, func(e *corev1.Event) bool {
			return e.InvolvedObject.UID == uid && e.Type == corev1.EventTypeWarning
		}); i >= 0 {
			state += "; its last warning: " + nodes.Shorten(recorded[i].Message)
		}
		list = append(list, fmt.Sprintf("Pod %s/%s was not removed: %s.", h.Pod.Namespace, h.Pod.Name, state))
	}
	for _, containers := range l.LocalPods.Strays {
		owner, name := localpods.StrayIdentity(containers)
		list = append(list, fmt.Sprintf("Pod %s/%s is still running: its record is lost, and its DaemonSet %s is unknown until you apply it again.", owner.Namespace, name, owner))
	}
	slices.Sort(list)
	return list
}

// When the host shuts down, its pods stop as if they were deleted, critical pods last, and are not replaced. Their records mark them as
// stopping. So the next agent removes their remains and creates new pods, whose restart counts begin at 0.

const (
	// KillTimeout is how long the agent waits for a pod after SIGKILL. With the grace periods, the sum is below the unit's TimeoutStopSec.
	KillTimeout      = 2 * time.Second
	ExitPollInterval = 50 * time.Millisecond
)

// ShutDown stops the pods because the host shuts down. It returns when they have exited or their time is over. Afterwards the agent starts
// no pods, and the caller must stop it. An ephemeral host also leaves the fleet, until it starts again.
func (a *Agent) ShutDown(ctx context.Context) {
	if a.Loop.Do(ctx, func() error { a.Loop.Hosts.BeginShutdown(); return nil }) != nil {
		return
	}
	for _, wave := range []struct {
		critical bool
		grace    time.Duration
	}{{false, priority.ShutdownGrace}, {true, priority.ShutdownGraceCritical}} {
		if err := a.stopPods(ctx, wave.critical, wave.grace); err != nil {
			a.Log.Warn("some pods were still running when the host shut down", "error", err)
		}
	}
	if f := a.Loop.Fleet; f.Membership != nil && f.Roster.IsEphemeral(f.Settings.Node) {
		if err := f.AnnounceLeave(ctx); err != nil {
			a.Log.Warn("other hosts may show this ephemeral host as unreachable until a door removes it", "error", err)
		}
	}
}

func (a *Agent) stopPods(ctx context.Context, isCritical bool, grace time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, grace+KillTimeout)
	defer cancel()
	var ending []types.UID
	if err := a.Loop.Do(ctx, func() error {
		ending = a.Loop.LocalPods.Pods.StopForShutdown(isCritical, grace, a.Loop.Now())
		a.Loop.Specs.PlanAll() // so that other hosts get the new status
		return nil
	}); err != nil {
		return err
	}
	for {
		left := 0
		if err := a.Loop.Do(ctx, func() error { left = a.Loop.LocalPods.Pods.ByUID.CountRunning(ending); return nil }); err != nil || left == 0 {
			return err
		}
		if !chans.Sleep(ctx, ExitPollInterval) {
			return ctx.Err()
		}
	}
}
