package checkcmd

import (
	"context"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/advice/cnisetup"
	"github.com/picketd/picket/internal/advice/nocanary"
	"github.com/picketd/picket/internal/advice/overridecheck"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// addApplyWarnings adds the warnings that applying the workload would print: about overrides, and about changes without a canary. It needs
// a fleet, because the single host of --node-labels leaves all other overrides unused.
func (r *checkReport) addApplyWarnings(ctx context.Context, file int, ref manifest.Ref, ds *appsv1.DaemonSet, t *checkTarget) error {
	if t.client == nil {
		return nil
	}
	if overrides.IsCostly(&ds.Spec.Template) {
		return r.addCostError(ctx, file, ref, ds, t)
	}
	before, after, err := t.previewApply(ctx, ref, ds)
	if err != nil {
		return err
	}
	for _, w := range overridecheck.Warnings(before, after, t.nodes) {
		r.addFinding(file, finding{Severity: severityWarning, Object: ref.String(), Field: w.Field, Message: w.Text})
	}
	if before == nil {
		if protect.IsOn(after.Annotations) && cnisetup.Find(after) != nil {
			r.addFinding(file, finding{Severity: severityWarning, Object: ref.String(), Message: "a new protected DaemonSet starts on its canary first. " +
				`If a network plugin needs its peers to become ready, install it with the annotation ` + protect.Annotation + `: "false"`})
		}
		return nil
	}
	if revisionmeta.SameTemplate(&before.Spec.Template, &after.Spec.Template) {
		return nil // there is no update, so its revisions are not needed
	}
	list, err := t.client.AppsV1().ControllerRevisions(ds.Namespace).List(ctx, metav1.ListOptions{LabelSelector: metav1.FormatLabelSelector(before.Spec.Selector)})
	if err != nil {
		return err
	}
	revisions := make([]*appsv1.ControllerRevision, len(list.Items))
	for i := range list.Items {
		revisions[i] = &list.Items[i]
	}
	for _, message := range nocanary.OfUpdate(before, after, revisions, t.nodes) {
		r.addFinding(file, finding{Severity: severityWarning, Object: ref.String(), Message: message})
	}
	return nil
}

// previewApply returns the fleet's DaemonSet and the result of applying ds to it. Only waves and rollbacks need this comparison, so before
// is nil without them, for a new DaemonSet, and for a Job.
func (t *checkTarget) previewApply(ctx context.Context, ref manifest.Ref, ds *appsv1.DaemonSet) (before, after *appsv1.DaemonSet, err error) {
	if ref.Kind == manifest.KindJob || !nocanary.HasSafeguards(ds) {
		return nil, ds, nil
	}
	before, err = t.storedDaemonSet(ctx, ds)
	if before == nil {
		return nil, ds, err
	}
	if merged, _, err := manifest.Apply(before, ds); err == nil {
		ds = merged.(*appsv1.DaemonSet)
	}
	return before, ds, nil
}
