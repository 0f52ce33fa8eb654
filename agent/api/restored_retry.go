package api

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// retrySkipped gives a ConfigMap or Secret that is applied again to the DaemonSets whose rollback has skipped its content, and has not
// helped. applied is any object.
func (o *objectWriter) retrySkipped(c *call, applied cache.Object) (warnings []string) {
	kind := c.resource.Kind
	if c.dryRun || (kind != manifest.KindConfigMap && kind != manifest.KindSecret) {
		return nil
	}
	for _, ds := range o.cache.List(appsv1.Resource("daemonsets"), applied.GetNamespace(), nil, nil) {
		retried, err := o.retryEntry(c, ds, revisionmeta.EntryOf(kind, applied.GetName()))
		for attempt := 1; apierrors.IsConflict(err) && attempt < writeAttempts; attempt++ {
			retried, err = o.retryEntry(c, ds, revisionmeta.EntryOf(kind, applied.GetName()))
		}
		if err != nil {
			warnings = append(warnings, fmt.Sprintf("DaemonSet %s keeps the earlier content: %v", ds.GetName(), err))
		} else if retried {
			warnings = append(warnings, fmt.Sprintf("DaemonSet %s gets this content again, because its rollback has not helped", ds.GetName()))
		}
	}
	return warnings
}

func (o *objectWriter) retryEntry(c *call, ds cache.Object, entry string) (retried bool, err error) {
	resource := appsv1.Resource("daemonsets")
	current, _ := o.cache.Get(resource, ds.GetNamespace(), ds.GetName())
	before, exists := current.(*appsv1.DaemonSet)
	if !exists || failure.BothFail(before.Status) == "" || !o.isFailedContent(before, entry) {
		return false, nil
	}
	after := before.DeepCopy()
	delete(after.Annotations, revisionmeta.AnnotationFailed)
	delete(after.Annotations, revisionmeta.AnnotationSkipped)
	_, err = o.backend.Write(c.Context(), cache.Write{
		Resource: resource, Namespace: after.Namespace, Name: after.Name, Object: after,
		ResourceVersion: before.ResourceVersion, UID: before.UID, Author: c.user.realUser().name,
	})
	return err == nil, err
}

// isFailedContent reports whether a rollback has restored an entry, and no part of the pod template. Otherwise the change is whole only with
// the DaemonSet's manifest.
func (o *objectWriter) isFailedContent(ds *appsv1.DaemonSet, entry string) bool {
	current := o.revisionOf(ds, ds)
	if current == nil || !revisionmeta.Skips(ds, current, entry) {
		return false
	}
	for _, obj := range o.cache.List(appsv1.Resource("controllerrevisions"), ds.Namespace, nil, nil) {
		if r := obj.(*appsv1.ControllerRevision); daemonset.RevisionHash(r) == ds.Annotations[revisionmeta.AnnotationFailed] {
			template, err := daemonset.Template(r)
			return err == nil && revisionmeta.SameTemplate(template, &ds.Spec.Template)
		}
	}
	return false
}
