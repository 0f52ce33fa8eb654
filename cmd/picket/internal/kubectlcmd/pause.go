package kubectlcmd

import (
	"context"
	"errors"

	"github.com/spf13/cobra"
	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/polymorphichelpers"
	"k8s.io/kubectl/pkg/scheme"
	"k8s.io/kubectl/pkg/util/completion"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/window"
)

// PauseDaemonSets makes kubectl's rollout pause and resume, which support only Deployments, work on DaemonSets. The flags and
// messages stay kubectl's.
func PauseDaemonSets(root *cobra.Command, f cmdutil.Factory) {
	ignoreWindow := cli.MustFind(root, "rollout", "resume").Flags().Bool("ignore-window", false,
		"If true, also let the current revision roll out while its maintenance window is closed.")
	polymorphichelpers.ObjectPauserFn = pauseObject
	polymorphichelpers.ObjectResumerFn = func(obj runtime.Object) ([]byte, error) {
		if ds, ok := obj.(*appsv1.DaemonSet); ok && *ignoreWindow {
			return resumeOutsideWindow(f, ds)
		}
		return resumeObject(obj)
	}
	texts := map[string]struct{ short, long, example string }{
		"pause": {"Pause the rollout of a DaemonSet", `
			Pause the rollout of a DaemonSet.

			While the rollout is paused, no host stops a healthy pod to update it. Hosts that have already started the update finish it,
			and pods that are not available are still replaced. The command sets the annotation ` + daemonset.AnnotationPaused + `="true".`, `
			# Pause the rollout of the DaemonSet web
			picket rollout pause daemonset/web`},
		"resume": {"Resume a paused rollout", `
			Resume the paused rollout of a DaemonSet.`, `
			# Resume the rollout of the DaemonSet web
			picket rollout resume daemonset/web

			# Roll out an urgent fix before the maintenance window opens
			picket rollout resume daemonset/web --ignore-window`},
	}
	for name, text := range texts {
		c := cli.MustFind(root, "rollout", name)
		c.Short, c.Long, c.Example = text.short, templates.LongDesc(text.long), templates.Examples(text.example)
		c.ValidArgsFunction = completion.SpecifiedResourceTypeAndNameCompletionFunc(f, []string{"daemonset"})
	}
}

// pauseObject returns the object with the annotation. The errors are those of kubectl for a Deployment.
func pauseObject(obj runtime.Object) ([]byte, error) {
	ds, ok := obj.(*appsv1.DaemonSet)
	switch {
	case !ok:
		return nil, errors.New("pausing is not supported")
	case daemonset.Paused(ds):
		return nil, errors.New("is already paused")
	}
	metav1.SetMetaDataAnnotation(&ds.ObjectMeta, daemonset.AnnotationPaused, "true")
	return encodeDaemonSet(ds)
}

// resumeObject returns the object without the annotation.
func resumeObject(obj runtime.Object) ([]byte, error) {
	ds, ok := obj.(*appsv1.DaemonSet)
	switch {
	case !ok:
		return nil, errors.New("resuming is not supported")
	case !daemonset.Paused(ds) && report.ConditionOf(ds, daemonset.ConditionBlocked).Reason == reasons.WindowClosed:
		return nil, errors.New("is not paused, but waits for its maintenance window; to start now, add --ignore-window")
	case !daemonset.Paused(ds):
		return nil, errors.New("is not paused")
	}
	delete(ds.Annotations, daemonset.AnnotationPaused)
	return encodeDaemonSet(ds)
}

// resumeOutsideWindow also returns the object with the annotation that lifts the window for the current update.
func resumeOutsideWindow(f cmdutil.Factory, ds *appsv1.DaemonSet) ([]byte, error) {
	why, err := cli.FetchWhy(context.Background(), f, types.NamespacedName{Namespace: ds.Namespace, Name: ds.Name})
	switch {
	case err != nil:
		return nil, err
	case why.Window.Update == "":
		return nil, errors.New("has no maintenance window")
	}
	delete(ds.Annotations, daemonset.AnnotationPaused)
	metav1.SetMetaDataAnnotation(&ds.ObjectMeta, window.AnnotationIgnore, why.Window.Update)
	return encodeDaemonSet(ds)
}

func encodeDaemonSet(ds *appsv1.DaemonSet) ([]byte, error) {
	return runtime.Encode(scheme.Codecs.LegacyCodec(appsv1.SchemeGroupVersion), ds)
}
