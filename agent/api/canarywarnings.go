package api

import (
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/advice/nocanary"
	"github.com/picketd/picket/internal/advice/timing"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/protect"
)

// canaryWarnings warns about an update that bypasses the waves or the automatic rollback of a DaemonSet. An undo does so on purpose.
func canaryWarnings(cache *cache.Cache, before cache.Object, change objectChange) (warnings []string) {
	if ds, ok := change.object.(*appsv1.DaemonSet); ok && !change.undo && nocanary.HasSafeguards(ds) {
		return nocanary.OfUpdate(before.(*appsv1.DaemonSet), ds, cachedRevisions(cache, ds.Namespace), cachedNodes(cache))
	}
	if apiequality.Semantic.DeepEqual(configData(before), configData(change.object)) {
		return nil
	}
	config := manifest.RefOf(change.object.(manifest.Object))
	for _, ds := range cache.List(appsv1.Resource("daemonsets"), config.Namespace, nil, nil) {
		if warning := nocanary.OfConfig(ds.(*appsv1.DaemonSet), config); warning != "" {
			warnings = append(warnings, "daemonset/"+ds.GetName()+": "+warning)
		}
	}
	return warnings
}

// probeWarnings warns about the probes of a DaemonSet that are too slow for its soak time.
func probeWarnings(cache *cache.Cache, obj cache.Object) (warnings []string) {
	ds, ok := obj.(*appsv1.DaemonSet)
	if !ok {
		return nil
	}
	for _, w := range timing.LateProbes(ds, fleetDefaults(cache)) {
		warnings = append(warnings, w.Field+": "+w.Text)
	}
	return warnings
}

func fleetDefaults(cache *cache.Cache) protect.Values {
	var data map[string]string
	if cm, ok := cache.Get(corev1.Resource("configmaps"), protect.Namespace, protect.ConfigMap); ok {
		data = cm.(*corev1.ConfigMap).Data
	}
	return protect.OfConfigMap(data)
}

// withFleetDefaults returns a DaemonSet with the defaults that a door is about to give it, and any other object as it is.
func withFleetDefaults(cache *cache.Cache, obj cache.Object) cache.Object {
	ds, ok := obj.(*appsv1.DaemonSet)
	if !ok || metav1.HasAnnotation(ds.ObjectMeta, protect.AnnotationCopy) {
		return obj
	}
	ds = ds.DeepCopy()
	protect.Copy{Values: fleetDefaults(cache).For(ds.Annotations)}.Store(&ds.ObjectMeta)
	return ds
}

// watchReturns returns a function to call after the write of an object. It warns about the DaemonSets that a ConfigMap's earlier contents
// have returned to an earlier revision. Only the store can compare the contents.
func watchReturns(cache *cache.Cache, obj cache.Object) func() []string {
	if _, ok := obj.(*corev1.ConfigMap); !ok {
		return func() []string { return nil }
	}
	before := cachedRevisions(cache, obj.GetNamespace())
	return func() (warnings []string) {
		after := cachedRevisions(cache, obj.GetNamespace())
		for _, ds := range cache.List(appsv1.Resource("daemonsets"), obj.GetNamespace(), nil, nil) {
			if warning := nocanary.OfReturn(ds.(*appsv1.DaemonSet), before, after); warning != "" {
				warnings = append(warnings, "daemonset/"+ds.GetName()+": "+warning)
			}
		}
		return warnings
	}
}

func cachedRevisions(cache *cache.Cache, namespace string) (revisions []*appsv1.ControllerRevision) {
	for _, r := range cache.List(appsv1.Resource("controllerrevisions"), namespace, nil, nil) {
		revisions = append(revisions, r.(*appsv1.ControllerRevision))
	}
	return revisions
}

// configData returns the data of a ConfigMap or Secret; nil for other kinds.
func configData(obj cache.Object) []any {
	switch o := obj.(type) {
	case *corev1.ConfigMap:
		return []any{o.Data, o.BinaryData}
	case *corev1.Secret:
		return []any{o.Data}
	}
	return nil
}
