package kubectlcmd

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	watchtools "k8s.io/client-go/tools/watch"
	"k8s.io/klog/v2"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/cmd/picket/internal/rolloutview"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/verdict"
	"github.com/picketd/picket/internal/sys/chans"
)

// This file waits for rollouts in front of a user: it shows their progress until each has a result.

// awaitedRollout is a daemon set that a command waits for.
type awaitedRollout struct {
	types.NamespacedName
	onDelete bool
	// needsLiveConfig makes earlier contents of a ConfigMap an error. It is false if these have nothing to do with the applied objects.
	needsLiveConfig bool
}

// waitSession is the wait of one command, for one rollout after another.
type waitSession struct {
	factory cmdutil.Factory
	client  kubernetes.Interface
	display rolloutview.Display
	timeout time.Duration // for each rollout; 0 is no limit
	// isApply: the command has made the change. It does not wait for unreachable hosts, and expects the present ConfigMaps.
	isApply   bool
	showsMany bool // the command waits for several rollouts

	began time.Time
	// inProgress has the rollouts that had not ended when the command first saw them.
	inProgress map[types.NamespacedName]bool
}

func newWaitSession(f cmdutil.Factory, errOut io.Writer, timeout time.Duration) (*waitSession, error) {
	client, err := clientWithoutWarnings(f)
	if err != nil {
		return nil, err
	}

	// The display says when the agent cannot be reached. client-go would log each attempt to watch, in the middle of the lines.
	if !klog.V(1).Enabled() {
		klog.SetLogger(klog.Logger{})
	}

	s := &waitSession{factory: f, client: client, display: rolloutview.New(errOut), timeout: timeout}
	s.began = time.Now()
	s.inProgress = map[types.NamespacedName]bool{}
	return s, nil
}

// expect notes which of the rollouts are in progress. They run side by side, so a later one may have ended before its wait begins.
func (s *waitSession) expect(ctx context.Context, rollouts []awaitedRollout) {
	s.showsMany = len(rollouts) > 1
	if !s.showsMany {
		return
	}
	for _, r := range rollouts[1:] {
		ds, err := s.getDaemonSet(ctx, r.NamespacedName)
		s.inProgress[r.NamespacedName] = err == nil && !verdict.Of(ds).IsComplete() // its own wait reports the error
	}
}

func (s *waitSession) getDaemonSet(ctx context.Context, name types.NamespacedName) (*appsv1.DaemonSet, error) {
	return s.client.AppsV1().DaemonSets(name.Namespace).Get(ctx, name.Name, metav1.GetOptions{})
}

// await waits for a rollout. queue has the rollouts that follow.
func (s *waitSession) await(ctx context.Context, r awaitedRollout, queue []awaitedRollout) error {
	notes := cli.Escaping(s.display)
	if r.onDelete {
		fmt.Fprintf(notes, "Warning: not waiting for daemon set %q: its update strategy is OnDelete, so its pods are replaced only when you delete them\n", r.Name)
		return nil
	}

	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	w := &verdictWait{factory: s.factory, shown: &shown{}, lines: io.Discard, notes: notes, skipsAway: s.isApply}
	f := s.newFollower(r.NamespacedName, w.shown)
	hasWaited, err := s.follow(ctx, w, f, r, queue)
	took := time.Since(s.began)
	if ctx.Err() != nil {
		s.display.End(true)
		return interruptedError{r.NamespacedName}
	}
	if w.last == nil {
		return err
	}

	isLarge := w.last.Status.DesiredNumberScheduled > report.ManyHosts
	why, whyErr := f.fetchWhy(ctx, isLarge)
	switch {
	case whyErr != nil:
		why = nil
	case hasWaited || s.inProgress[r.NamespacedName]:
		f.show(ctx, why)
	}
	s.display.End(s.showsMany && err == nil)
	if !hasWaited {
		took = 0
	}

	end := rolloutEnd{waitSession: s, awaitedRollout: r, wait: w, why: why, notes: notes}
	if err != nil {
		return end.explainFailure(ctx, err)
	}
	return end.conclude(took)
}

// follow runs a wait, and shows the hosts and the queue meanwhile. hasWaited is false if the first status has ended the wait.
func (s *waitSession) follow(ctx context.Context, w *verdictWait, f *follower, r awaitedRollout, queue []awaitedRollout) (hasWaited bool, err error) {
	first, err := s.getDaemonSet(ctx, r.NamespacedName)
	if err != nil {
		return false, err
	}

	var following sync.WaitGroup
	defer following.Wait()
	ctx, cancel := watchtools.ContextWithOptionalTimeout(ctx, s.timeout)
	defer cancel()

	var desired atomic.Int32
	changed := make(chan struct{}, 1)
	w.onChange = func(ds *appsv1.DaemonSet) {
		desired.Store(ds.Status.DesiredNumberScheduled)
		if hasWaited {
			chans.Signal(changed)
			return
		}
		hasWaited = true
		following.Go(func() { f.run(ctx, changed, desired.Load) })
		if s.display.ShowsQueue() && len(queue) > 0 {
			following.Go(func() { s.followQueue(ctx, queue) })
		}
	}
	err = w.run(ctx, s.client, r.NamespacedName, first)
	return hasWaited, err
}

// interruptedError ends the command after a signal, such as that of Ctrl-C.
type interruptedError struct{ name types.NamespacedName }

func (e interruptedError) Error() string {
	return "interrupted, but the update continues. To follow it, run:\n    picket rollout status ds/" + e.name.Name +
		report.NamespaceFlag(e.name.Namespace)
}
