package api

import (
	"fmt"
	"slices"
	"strconv"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/api/internal/helm"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/restored"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// Without server-side apply, Helm's manifest is only in the Secret of the release, which Helm creates before it patches the objects.

// adoptForHelm hands the restored fields of a DaemonSet to the release that patches it.
func (o *objectWriter) adoptForHelm(ds *appsv1.DaemonSet, patch map[string]any, manager string) error {
	name, newest := helm.ReleaseOf(ds), 0
	var pending *corev1.Secret
	for _, obj := range o.cache.List(corev1.Resource("secrets"), name.Namespace, nil, nil) {
		if version, _ := strconv.Atoi(obj.GetLabels()["version"]); version > newest && helm.IsPending(obj.(*corev1.Secret), name) {
			pending, newest = obj.(*corev1.Secret), version
		}
	}
	if pending != nil {
		release, _ := helm.Read(pending) // beginRelease has warned
		if wanted := restored.Manifest(release.Objects[manifest.RefOf(ds)]); wanted.IsComplete() {
			return restored.Adopt(ds, wanted, manager)
		}
	}
	return restored.AdoptPatch(ds, patch, manager)
}

// beginRelease applies a new release to its restored DaemonSets for which Helm may send no patch, as in helm rollback. created is any object.
func (o *objectWriter) beginRelease(c *call, created cache.Object) (warnings []string) {
	secret, ok := created.(*corev1.Secret)
	if !ok || c.dryRun || c.user.role < admin {
		return nil
	}
	for _, obj := range o.cache.List(appsv1.Resource("daemonsets"), "", nil, nil) {
		if ds := obj.(*appsv1.DaemonSet); helm.IsPending(secret, helm.ReleaseOf(ds)) && restored.IsPending(ds) {
			release, err := helm.Read(secret)
			for attempt := 0; (attempt == 0 && err == nil) || (apierrors.IsConflict(err) && attempt < writeAttempts); attempt++ {
				err = o.adoptUnpatched(c, manifest.RefOf(ds), release)
			}
			if err != nil {
				warnings = append(warnings, fmt.Sprintf("%s may keep fields that a rollback has restored: %v", manifest.RefOf(ds), err))
			}
		}
	}
	return warnings
}

func (o *objectWriter) adoptUnpatched(c *call, ref manifest.Ref, release helm.Release) error {
	resource, wanted := appsv1.Resource("daemonsets"), restored.Manifest(release.Objects[ref])
	current, exists := o.cache.Get(resource, ref.Namespace, ref.Name)
	if !exists || release.ServerSide || !wanted.IsComplete() || release.Patches(current) {
		return nil
	}
	before := current.(*appsv1.DaemonSet)
	after := before.DeepCopy()
	if err := restored.Adopt(after, wanted, "helm"); err != nil {
		return err
	}
	if skipped := before.Annotations[revisionmeta.AnnotationSkipped]; skipped != "" && o.changesConfig(before, release) {
		after.Annotations[revisionmeta.AnnotationSkipped] = skipped // the failed contents must not run while Helm's hooks do
	}
	Manage(before, after, "helm")
	if errs := o.validate(after, before); len(errs) > 0 || isNoOpUpdate(before, after) {
		return errs.ToAggregate()
	}
	_, err := o.backend.Write(c.Context(), cache.Write{
		Resource: resource, Namespace: ref.Namespace, Name: ref.Name, Object: after,
		ResourceVersion: before.ResourceVersion, UID: before.UID, Author: c.user.realUser().name,
	})
	return err
}

// changesConfig reports whether a release changes the data of a ConfigMap or Secret that a DaemonSet uses.
func (o *objectWriter) changesConfig(ds *appsv1.DaemonSet, release helm.Release) bool {
	return slices.ContainsFunc(manifest.ConfigRefs(ds), func(ref manifest.Ref) bool {
		live, exists := o.cache.Get(manifest.Resources()[ref.Kind], ref.Namespace, ref.Name)
		return release.Objects[ref] != nil && (!exists || release.ChangesData(live.(manifest.Object)))
	})
}
