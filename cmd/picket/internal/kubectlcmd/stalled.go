package kubectlcmd

import (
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
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	watchtools "k8s.io/client-go/tools/watch"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	cmdwait "k8s.io/kubectl/pkg/cmd/wait"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/sys/chans"
)

// This file ends the waits for a new DaemonSet that has failed.

// startCheckInterval is how often awaitFailedStart asks for the pods. A lasting error does not change the DaemonSet, so a watch is not enough.
const startCheckInterval = 5 * time.Second

// failedStartError is the result of awaitFailedStart. It has the causes already.
type failedStartError struct{ error }

// awaitFailedStart waits for the progress deadline of a DaemonSet that report.StartsWithoutTrial. It then returns an error as soon as no pod is
// available and a pod of that revision has failed. It returns nil when ctx is done.
func awaitFailedStart(ctx context.Context, f cmdutil.Factory, ds *appsv1.DaemonSet, s *shown) error {
	client, err := f.KubernetesClientSet()
	if err != nil {
		return err
	}
	deadline, began := protect.ProgressDeadline(ds.Annotations), time.Now()
	fails := func(h whyinfo.Host) bool {
		return h.Current && h.Revision == 1 && report.HasFailedToStart(h, time.Since(began))
	}
	for chans.Sleep(ctx, deadline); ctx.Err() == nil; chans.Sleep(ctx, startCheckInterval) {
		why, err := cli.FetchWhy(ctx, f, types.NamespacedName{Namespace: ds.Namespace, Name: ds.Name})
		if err == nil && why.Rollout.Available == 0 && slices.ContainsFunc(why.Hosts, fails) {
			return failedStartError{fmt.Errorf("daemon set %q exceeded its progress deadline: no pod is available after %s. %s%s",
				ds.Name, deadline, adviseOnFailedStart(why), rolloutDetails(cli.PodReader{Client: client}, why, s))}
		}
	}
	return nil
}

// adviseOnFailedStart blames the manifest unless the hosts could not set up the pods.
func adviseOnFailedStart(why *whyinfo.Why) string {
	wasSetUp := func(h whyinfo.Host) bool {
		return report.IsPodFailing(h) && h.Reason != reasons.Other
	}
	if slices.ContainsFunc(why.Hosts, wasSetUp) {
		return "Apply a working version"
	}
	return failure.HostAdvice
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
		go func() {
			if err := awaitFirstFailure(waiting, f, types.NamespacedName{Namespace: info.Namespace, Name: info.Name}); err != nil {
				failed <- err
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

// awaitFirstFailure returns why a DaemonSet without a good revision has failed. It returns nil when ctx is done.
func awaitFirstFailure(ctx context.Context, f cmdutil.Factory, name types.NamespacedName) error {
	ds, err := watchDaemonSet(ctx, f, name, func(ds *appsv1.DaemonSet) bool { return report.StartsWithoutTrial(ds) || hasFailedAsNew(ds) })
	switch {
	case err != nil:
		return nil // the caller's own watch reports it
	case report.StartsWithoutTrial(ds):
		return awaitFailedStart(ctx, f, ds, &shown{})
	}
	return report.RolloutError(ds)
}

func hasFailedAsNew(ds *appsv1.DaemonSet) bool {
	return protect.PlacementOf(ds.Annotations).New && report.IsHalted(ds) && report.IsStalled(ds)
}

// watchDaemonSet returns a DaemonSet as soon as it matches.
func watchDaemonSet(ctx context.Context, f cmdutil.Factory, name types.NamespacedName, matches func(*appsv1.DaemonSet) bool) (*appsv1.DaemonSet, error) {
	client, err := clientWithoutWarnings(f)
	if err != nil {
		return nil, err
	}
	event, err := watchEvents(ctx, client, name, func(e watch.Event) (bool, error) {
		ds, ok := e.Object.(*appsv1.DaemonSet)
		return ok && matches(ds), nil
	})
	if err != nil {
		return nil, err
	}
	return event.Object.(*appsv1.DaemonSet), nil
}

// watchEvents passes the events of a DaemonSet to a condition, until that is met.
func watchEvents(ctx context.Context, client kubernetes.Interface, name types.NamespacedName, isMet watchtools.ConditionFunc) (*watch.Event, error) {
	source := cache.NewListWatchFromClient(client.AppsV1().RESTClient(), "daemonsets", name.Namespace, fields.OneTermEqualSelector("metadata.name", name.Name))
	return watchtools.UntilWithSync(ctx, source, &appsv1.DaemonSet{}, nil, isMet)
}

// clientWithoutWarnings returns a client for the watch of a DaemonSet. Its warnings would repeat the state, which the caller reports.
func clientWithoutWarnings(f cmdutil.Factory) (kubernetes.Interface, error) {
	config, err := f.ToRESTConfig()
	if err != nil {
		return nil, err
	}
	config = rest.CopyConfig(config)
	config.WarningHandler, config.WarningHandlerWithContext = rest.NoWarnings{}, nil
	return kubernetes.NewForConfig(config)
}
