package kubectlcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/polymorphichelpers"

	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/verdict"
)

// This file decides when the wait for a rollout ends, and with which result.

// haltPatience is how long a wait gives picket to roll a halted update back, or to find that old pods fail too. That usually takes ten
// seconds. A halt that is still undecided then needs the user.
const haltPatience = 30 * time.Second

// verdictWait waits for one rollout, as kubectl's rollout status does. It also ends if the rollout has failed or needs the user.
type verdictWait struct {
	factory cmdutil.Factory
	shown   *shown
	// lines gets the lines of kubectl, without repetitions, and notes gets the warnings. Both escape control characters.
	lines, notes io.Writer
	// skipsAway ends the wait when only unreachable hosts are left, as apply does. rollout status waits for them, as in Kubernetes.
	skipsAway bool
	// isSnapshot ends the wait at the first status.
	isSnapshot bool
	// onChange is called with each version of the DaemonSet that does not end the wait. It may be nil.
	onChange func(*appsv1.DaemonSet)

	last *appsv1.DaemonSet // nil before the first status
	// heldMessage is set if the wait has ended because the rollout waits for a promotion or its window. awayMessage is set if it has
	// ended without unreachable hosts.
	heldMessage, awayMessage string

	lastLine  string
	haltTimer *time.Timer        // runs while a halt is undecided
	endStart  context.CancelFunc // see limitFirstStart; nil if no deadline runs
}

// errHaltUndecided ends a wait whose haltPatience is over.
var errHaltUndecided = errors.New("the halt is undecided")

// run returns when the rollout has a verdict, or ctx is done. first may be nil. It saves the watch if it ends the wait.
func (w *verdictWait) run(ctx context.Context, client kubernetes.Interface, name types.NamespacedName, first *appsv1.DaemonSet) error {
	waiting, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	observe := func(ds *appsv1.DaemonSet) (bool, error) {
		isDone, err := w.judge(ds)
		if isDone || err != nil {
			return true, err
		}
		w.limitHalt(ds, fail)
		w.limitFirstStart(waiting, ds, fail)
		if w.onChange != nil {
			w.onChange(ds)
		}
		return false, nil
	}

	if first != nil {
		if isDone, err := observe(first); isDone {
			return err
		}
	}
	_, err := watchEvents(waiting, client, name, func(e watch.Event) (bool, error) {
		if e.Type == watch.Deleted { // a DaemonSet that is created again is another one
			return true, errors.New("object has been deleted")
		}
		return observe(e.Object.(*appsv1.DaemonSet))
	})

	switch {
	case err == nil, waiting.Err() == nil:
		return err
	case w.last != nil && isUndecided(w.last) && !errors.Is(ctx.Err(), context.Canceled):
		return report.DescribeFailure(w.last)
	case ctx.Err() == nil:
		return context.Cause(waiting)
	}
	return err
}

// isUndecided reports whether picket may still leave a halt by itself.
func isUndecided(ds *appsv1.DaemonSet) bool {
	v := verdict.Of(ds)
	return v.State == verdict.Halted && !v.Final
}

// judge prints the status, and reports whether the wait ends. For a rollout that has failed or needs the user, it returns an error, worded
// like kubectl's for a Deployment. A rollout that waits for a promotion or its window counts as done.
func (w *verdictWait) judge(ds *appsv1.DaemonSet) (isDone bool, err error) {
	defer func() { w.last = ds }()
	defer w.warnAboutRisk(ds)

	line, isDone, err := kubectlStatus(ds)
	switch {
	case err != nil, isDone:
	case isUndecided(ds) && w.isSnapshot:
		err = report.DescribeFailure(ds)
	case verdict.Of(ds).AwaitsGate():
		w.heldMessage = heldMessage(ds)
		line, isDone = w.heldMessage, true
	default:
		err = report.RolloutError(ds)
	}
	if err == nil {
		isDone, err = w.judgeAbsence(ds, isDone)
	}
	if err != nil {
		return true, err
	}

	if line != w.lastLine {
		w.lastLine = line
		fmt.Fprint(w.lines, line)
	}
	return isDone || w.isSnapshot, nil
}

// kubectlStatus returns kubectl's line about a DaemonSet, and whether kubectl would end its wait.
func kubectlStatus(ds *appsv1.DaemonSet) (line string, isDone bool, err error) {
	fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(ds)
	if err != nil {
		return "", false, err
	}
	return new(polymorphichelpers.DaemonSetStatusViewer).Status(&unstructured.Unstructured{Object: fields}, 0)
}

// heldMessage describes a rollout that waits for a promotion or its window.
func heldMessage(ds *appsv1.DaemonSet) string {
	message := report.ConditionOf(ds, daemonset.ConditionBlocked).Message
	s := ds.Status
	return fmt.Sprintf("daemon set %q: %d of %d pods are updated; %s\n", ds.Name, s.UpdatedNumberScheduled, s.DesiredNumberScheduled, message)
}

// judgeAbsence returns whether the wait ends, if only unreachable hosts lack the update. isDone is kubectl's opinion, which ignores the
// hosts that have never had a pod.
func (w *verdictWait) judgeAbsence(ds *appsv1.DaemonSet, isDone bool) (bool, error) {
	away := report.ConditionOf(ds, failure.ConditionHostsAway)
	if away.Reason == "" {
		return isDone, nil
	}
	text := fmt.Sprintf("daemon set %q: %s", ds.Name, away.Message)
	isFirstStatus := w.last == nil
	switch {
	case w.skipsAway && report.IsDoneWhereReachable(ds, isFirstStatus):
		w.awayMessage = "Warning: " + text + "\n"
		return true, nil
	case w.skipsAway && isDone:
		return false, errors.New(text)
	}

	isDone = isDone && verdict.Of(ds).State != verdict.OutOfReach
	if !isDone && w.shown.add(text) {
		fmt.Fprintln(w.notes, "Waiting for "+text)
	}
	return isDone, nil
}

// warnAboutRisk prints what happens next when a new pod gets into trouble. The message then changes with each restart, which is no news.
func (w *verdictWait) warnAboutRisk(ds *appsv1.DaemonSet) {
	if w.last != nil && report.ConditionOf(w.last, failure.ConditionAtRisk).Message != "" {
		return
	}
	outlook := report.ConditionOf(ds, failure.ConditionAtRisk).Message
	if outlook == "" {
		return
	}
	isNew := w.shown.add(report.WithoutVariables(outlook))
	if isNew {
		fmt.Fprintf(w.notes, "Warning: daemon set %q: %s\n", ds.Name, outlook)
	}
}

// limitHalt calls fail if a halt stays undecided for haltPatience.
func (w *verdictWait) limitHalt(ds *appsv1.DaemonSet, fail context.CancelCauseFunc) {
	switch waits := isUndecided(ds); {
	case waits && w.haltTimer == nil:
		w.haltTimer = time.AfterFunc(haltPatience, func() { fail(errHaltUndecided) })
	case !waits && w.haltTimer != nil:
		w.haltTimer.Stop()
		w.haltTimer = nil
	}
}

// limitFirstStart runs the progress deadline in this program while it waits for a revision that the hosts never fail.
func (w *verdictWait) limitFirstStart(ctx context.Context, ds *appsv1.DaemonSet, fail context.CancelCauseFunc) {
	switch waits := report.StartsWithoutTrial(ds); {
	case waits && w.endStart == nil:
		ctx, w.endStart = context.WithCancel(ctx)
		go func() {
			if err := awaitFailedStart(ctx, w.factory, ds, w.shown); err != nil {
				fail(err)
			}
		}()
	case !waits && w.endStart != nil:
		w.endStart()
		w.endStart = nil
	}
}
