package kubectlcmd

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/cli-runtime/pkg/resource"
	"k8s.io/client-go/tools/cache"
	watchtools "k8s.io/client-go/tools/watch"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	cmdwait "k8s.io/kubectl/pkg/cmd/wait"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/protect"
)

// This file ends the waits for a DaemonSet whose update has failed.

// rollbackPatience is how long apply waits for the rollback that follows a halt. A door usually writes it within ten seconds.
const rollbackPatience = 30 * time.Second

// awaitRollback returns a halted DaemonSet after its rollback. It returns the argument if no rollback follows in time.
func awaitRollback(ctx context.Context, f cmdutil.Factory, halted *appsv1.DaemonSet) *appsv1.DaemonSet {
	ctx, cancel := context.WithTimeout(ctx, rollbackPatience)
	defer cancel()
	ds, err := watchDaemonSet(ctx, f, types.NamespacedName{Namespace: halted.Namespace, Name: halted.Name}, report.IsStalled)
	if err != nil || report.RolloutError(ds) == nil {
		return halted
	}
	return ds
}

// firstRollout limits the wait for the first revision of a DaemonSet without protection. That is no update, so the hosts never fail it.
type firstRollout struct {
	factory cmdutil.Factory
	since   time.Time // when the command began to wait
}

// checkDeadline returns an error if the command has waited for the progress deadline, no pod is available, and a pod has an error. It is
// called when the DaemonSet changes, which happens whenever such a pod is retried.
func (r *firstRollout) checkDeadline(ds *appsv1.DaemonSet) error {
	r.since = cmp.Or(r.since, time.Now())
	deadline, hasNoVerdict := protect.ProgressDeadline(ds.Annotations), ds.Generation == 1 && !protect.IsOn(ds.Annotations)
	if !hasNoVerdict || ds.Status.NumberAvailable > 0 || time.Since(r.since) < deadline {
		return nil
	}
	why, err := cli.FetchWhy(context.Background(), r.factory, types.NamespacedName{Namespace: ds.Namespace, Name: ds.Name})
	if err != nil || !slices.ContainsFunc(why.Hosts, hasPodError) {
		return nil // the next change repeats the request
	}
	return fmt.Errorf("daemon set %q exceeded its progress deadline of %s: %s. Apply a working version", ds.Name, deadline,
		report.ConditionOf(ds, daemonset.ConditionAvailable).Message)
}

// hasPodError is false for a pod that may only be slow, for example because of a large image.
func hasPodError(h daemonset.WhyHost) bool {
	starting := []string{daemonset.CodeContainerCreating.String(), daemonset.CodePodInitializing.String(), reasons.NotReady, reasons.ReadinessProbe}
	return report.IsPodFailing(h) && !slices.Contains(starting, h.Reason)
}

// awaitsPods matches the values of wait's --for that wait for the pods of a DaemonSet.
var awaitsPods = regexp.MustCompile(`(?i)^condition=available(=true)?$|^jsonpath=.*\.status\.(numberReady|numberAvailable|(updated|current)NumberScheduled)\b`)

// unlessNeverRuns returns a condition that fails as soon as a new DaemonSet has failed, because no earlier revision can meet it.
func unlessNeverRuns(f cmdutil.Factory, condition cmdwait.ConditionFunc) cmdwait.ConditionFunc {
	return func(ctx context.Context, info *resource.Info, o *cmdwait.WaitOptions) (runtime.Object, bool, error) {
		if info.Mapping.GroupVersionKind.Kind != manifest.KindDaemonSet {
			return condition(ctx, info, o)
		}
		waiting, cancel := context.WithCancel(ctx)
		defer cancel()
		failed := make(chan error, 1)
		go func() { // if the watch fails, so does the condition's own watch
			if ds, err := watchDaemonSet(waiting, f, types.NamespacedName{Namespace: info.Namespace, Name: info.Name}, hasFailedAsNew); err == nil {
				failed <- report.RolloutError(ds)
				cancel()
			}
		}()
		object, met, err := condition(waiting, info, o)
		if met || len(failed) == 0 {
			return object, met, err
		}
		once := *o // the failed DaemonSet may meet the condition
		once.Timeout = 0
		if object, met, err := condition(ctx, info, &once); met {
			return object, met, err
		}
		return object, false, <-failed
	}
}

func hasFailedAsNew(ds *appsv1.DaemonSet) bool {
	return protect.PlacementOf(ds.Annotations).New && report.IsStalled(ds) && report.IsHalted(ds)
}

// watchDaemonSet returns a DaemonSet as soon as it matches.
func watchDaemonSet(ctx context.Context, f cmdutil.Factory, name types.NamespacedName, matches func(*appsv1.DaemonSet) bool) (*appsv1.DaemonSet, error) {
	client, err := f.KubernetesClientSet()
	if err != nil {
		return nil, err
	}
	source := cache.NewListWatchFromClient(client.AppsV1().RESTClient(), "daemonsets", name.Namespace, fields.OneTermEqualSelector("metadata.name", name.Name))
	event, err := watchtools.UntilWithSync(ctx, source, &appsv1.DaemonSet{}, nil, func(e watch.Event) (bool, error) {
		ds, ok := e.Object.(*appsv1.DaemonSet)
		return ok && matches(ds), nil
	})
	if err != nil {
		return nil, err
	}
	return event.Object.(*appsv1.DaemonSet), nil
}
