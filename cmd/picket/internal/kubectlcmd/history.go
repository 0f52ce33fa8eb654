package kubectlcmd

import (
	"context"
	"strings"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/polymorphichelpers"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// kubectlHistoryViewer is kubectl's original HistoryViewerFn.
var kubectlHistoryViewer = polymorphichelpers.HistoryViewerFn

// ExtendRolloutHistory makes rollout history --revision name the changed keys of ConfigMaps, which the pod template does not show. It also
// escapes change causes, which kubectl prints unchanged.
func ExtendRolloutHistory(f cmdutil.Factory) {
	polymorphichelpers.HistoryViewerFn = func(getter genericclioptions.RESTClientGetter, mapping *meta.RESTMapping) (polymorphichelpers.HistoryViewer, error) {
		viewer, err := kubectlHistoryViewer(getter, mapping)
		return historyViewer{viewer, f}, err
	}
}

type historyViewer struct {
	polymorphichelpers.HistoryViewer
	factory cmdutil.Factory
}

func (v historyViewer) ViewHistory(namespace, name string, revision int64) (string, error) {
	text, err := v.HistoryViewer.ViewHistory(namespace, name, revision)
	if err != nil || revision <= 0 {
		return cli.EscapeControls(text), err
	}
	client, err := v.factory.KubernetesClientSet()
	if err != nil {
		return "", err
	}
	all, err := client.AppsV1().ControllerRevisions(namespace).List(context.Background(), metav1.ListOptions{})
	if err != nil {
		return "", err
	}
	for _, r := range all.Items {
		owner, changes := metav1.GetControllerOf(&r), r.Annotations[revisionmeta.AnnotationChanges]
		if owner != nil && owner.Name == name && r.Revision == revision && changes != "" {
			text += "Changed Configuration:\n  " + strings.ReplaceAll(changes, "; ", "\n  ") + "\n"
		}
	}
	return cli.EscapeControls(text), nil
}
