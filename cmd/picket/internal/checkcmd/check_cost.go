package checkcmd

import (
	"context"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/overrides"
)

// addCostError adds an error if the fleet would refuse overrides that exceed the limit. The file already has a warning about them.
func (r *checkReport) addCostError(ctx context.Context, file int, ref manifest.Ref, ds *appsv1.DaemonSet, t *checkTarget) error {
	accepted, err := t.acceptsCostly(ctx, ref, ds)
	if err != nil && !apierrors.IsNotFound(err) {
		return err
	}
	if !accepted {
		r.addFinding(file, finding{
			Severity: severityError, Object: ref.String(), Field: "spec.template.metadata.annotations[" + overrides.Annotation + "]",
			Message: "the overrides merge too many list items, and the fleet has not stored them before; shorten the lists, or use fewer overrides",
		})
	}
	return nil
}

// acceptsCostly reports whether the fleet has stored a workload that exempts ds from the limit on overrides.
func (t *checkTarget) acceptsCostly(ctx context.Context, ref manifest.Ref, ds *appsv1.DaemonSet) (bool, error) {
	if ref.Kind == manifest.KindJob {
		if ref.Name == "" { // it has a generateName
			return false, nil
		}
		_, err := t.client.BatchV1().Jobs(ref.Namespace).Get(ctx, ref.Name, metav1.GetOptions{})
		return err == nil, err
	}
	stored, err := t.client.AppsV1().DaemonSets(ref.Namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	if err != nil {
		return false, err
	}
	wanted := ds.Spec.Template.DeepCopy()
	manifest.DefaultTemplate(wanted)
	if !overrides.CostsMore(wanted, &stored.Spec.Template) {
		return true, nil
	}
	revisions, err := t.client.AppsV1().ControllerRevisions(ref.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(revisions.Items, func(r appsv1.ControllerRevision) bool {
		template, err := daemonset.Template(&r)
		if err != nil || !metav1.IsControlledBy(&r, stored) {
			return false
		}
		manifest.DefaultTemplate(template)
		return overrides.SameVariants(template, wanted)
	}), nil
}
