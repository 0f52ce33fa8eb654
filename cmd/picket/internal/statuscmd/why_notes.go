package statuscmd

import (
	"context"
	"fmt"
	"io"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/internal/report"
	"github.com/picketd/picket/internal/revisionmeta"
	"github.com/picketd/picket/internal/wavecheck"
)

// printWhyNotes prints why an update was rolled back, and whether the DaemonSet runs earlier contents of its ConfigMaps.
func printWhyNotes(ctx context.Context, f cmdutil.Factory, name types.NamespacedName, out io.Writer) error {
	client, err := f.KubernetesClientSet()
	if err != nil {
		return err
	}
	ds, err := client.AppsV1().DaemonSets(name.Namespace).Get(ctx, name.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	} else if err != nil {
		return err
	}
	if revisionmeta.HasFailed(ds) {
		fmt.Fprintf(out, "\nCause: %s\n", rollbackCause(ctx, client, ds))
	}
	if p, outdated := report.OutdatedConfig(ds); outdated {
		fmt.Fprintf(out, "\n%s: %s\n    %s\n", p.Reason, p.Message, p.Command)
	}
	return nil
}

// rollbackCause reads the cause from the events of the doors, because the rollback has removed the failed pod.
func rollbackCause(ctx context.Context, client kubernetes.Interface, ds *appsv1.DaemonSet) string {
	about := fields.Set{"involvedObject.kind": "DaemonSet", "involvedObject.name": ds.Name}
	events, err := client.CoreV1().Events(ds.Namespace).List(ctx, metav1.ListOptions{FieldSelector: about.String()})
	if err != nil {
		return "cannot read the events: " + err.Error()
	}
	cause, at := "no event has it any more; search the doors' logs for the revision "+ds.Annotations[revisionmeta.AnnotationFailed], metav1.Time{}
	for _, e := range events.Items {
		text, ofRevision := strings.CutPrefix(e.Message, "revision "+ds.Annotations[revisionmeta.AnnotationFailed]+" ")
		_, onHost, named := strings.Cut(text, "; ")
		switch {
		case !ofRevision || e.LastTimestamp.Before(&at):
		case e.Reason == wavecheck.ReasonFailed:
			cause, at = "the revision "+text, e.LastTimestamp
		case e.Reason == revisionmeta.ReasonRolledBack && named:
			cause, at = onHost, e.LastTimestamp
		}
	}
	return cause
}
