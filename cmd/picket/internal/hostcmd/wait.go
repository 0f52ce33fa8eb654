package hostcmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// patience is how long a command waits for new containers, and for old containers after their grace period. It is systemd's default.
const patience = 90 * time.Second

// waiter follows a daemon on one host after an action.
type waiter struct {
	client rest.Interface
	target
	notices io.Writer
}

// poll calls isDone with the daemon's state until it returns true or an error.
func (w waiter) poll(ctx context.Context, isDone func(*whyinfo.Daemon) (bool, error)) error {
	began, limit := time.Now(), patience
	for pause := pollInterval / 5; ; pause = min(2*pause, 2*pollInterval) {
		d, err := cli.FetchDaemon(ctx, w.client, w.NamespacedName, w.host)
		if err != nil {
			return fmt.Errorf("%s has accepted the action, but its result is unknown: %w", w.host, err)
		}
		if done, err := isDone(d); done || err != nil {
			return err
		}

		limit = max(limit, patience+longestGrace(d.Pods))
		if time.Since(began) > limit {
			return w.errorf("%s keeps trying, but has not finished in time: %s", w.host, d.Message)
		}
		time.Sleep(pause)
	}
}

func longestGrace(pods []*corev1.Pod) (grace time.Duration) {
	for _, pod := range pods {
		grace = max(grace, time.Duration(ptr.Deref(pod.Spec.TerminationGracePeriodSeconds, 0))*time.Second)
	}
	return grace
}

func (w waiter) errorf(format string, args ...any) error {
	return fmt.Errorf("%s\n    %s", cli.EscapeControls(fmt.Sprintf(format, args...)), report.WhyOnHost(w.Namespace, w.Name, w.host))
}

// awaitExit waits until the daemon has no process.
func (w waiter) awaitExit(ctx context.Context) error {
	return w.poll(ctx, func(d *whyinfo.Daemon) (bool, error) {
		if d.Stop == nil {
			return false, w.errorf("the daemon was started again meanwhile")
		}
		if len(d.Pods) > 0 {
			return false, nil
		}
		w.warnOfUncleanStop(d)
		return true, nil
	})
}

func (w waiter) warnOfUncleanStop(d *whyinfo.Daemon) {
	if d.LastStop.IsUncleanStop() {
		fmt.Fprintf(w.notices, "Warning: the daemon %s, so it may not have saved its state.\n", d.LastStop.Text())
	}
}

// awaitStart waits until the containers of a new pod run. As with systemd, the daemon need not be ready.
func (w waiter) awaitStart(ctx context.Context, isRestart bool) error {
	return w.poll(ctx, func(d *whyinfo.Daemon) (bool, error) {
		i := slices.IndexFunc(d.Pods, func(pod *corev1.Pod) bool { return pod.DeletionTimestamp == nil })
		switch {
		case d.Stop != nil:
			return false, w.errorf("the daemon was %s", d.Stop)
		case d.Waits:
			fmt.Fprintf(w.notices, "Warning: %s starts no pod now: %s\n", w.host, cli.EscapeControls(d.Message))
			return true, nil
		case i < 0:
			return false, nil
		case isFailing(d.Pods[i]):
			return false, w.errorf("the daemon fails on %s: %s", w.host, d.Message)
		case !isRunning(d.Pods[i]):
			return false, nil
		}

		if isRestart {
			w.warnOfUncleanStop(d)
		}
		return true, nil
	})
}

func isRunning(pod *corev1.Pod) bool {
	waits := func(c corev1.ContainerStatus) bool { return c.State.Running == nil }
	return pod.Status.Phase == corev1.PodRunning && !slices.ContainsFunc(pod.Status.ContainerStatuses, waits)
}

// isFailing reports whether a container waits because of an error.
func isFailing(pod *corev1.Pod) bool {
	return slices.ContainsFunc(slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses), func(c corev1.ContainerStatus) bool {
		w := c.State.Waiting
		startingReasons := []string{"", reasons.ContainerCreating, reasons.PodInitializing}
		return w != nil && !slices.Contains(startingReasons, w.Reason)
	})
}
