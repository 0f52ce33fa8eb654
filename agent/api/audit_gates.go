package api

import (
	"log/slog"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/wavecheck"
	"github.com/picketd/picket/internal/spec/window"
)

// creationAttrs returns the log attributes of a new object. The gates of a new workload replace nothing, but new defaults do.
func creationAttrs(obj cache.Object) []any {
	if _, ok := obj.(*corev1.ConfigMap); ok {
		return gateAttrs(nil, obj)
	}
	return jobAttrs(obj)
}

// gateAttrs returns the log attributes for the changes of the settings that hold an update back. before is nil on create.
func gateAttrs(before, after cache.Object) (attrs []any) {
	was, is := gatesOf(before), gatesOf(after)
	var changes []any
	for _, key := range append(protect.Keys(), window.Annotation, wavecheck.Annotation, daemonset.AnnotationPaused, daemonset.AnnotationUnreachable) {
		if was[key] != is[key] {
			changes = append(changes, slog.Group(protect.Name(key), "old", cutAudited(was[key]), "new", cutAudited(is[key])))
		}
	}
	if len(changes) > 0 {
		attrs = append(attrs, slog.Group("gates", changes...))
	}
	if liftsWindow(was, is) {
		attrs = append(attrs, "window", "ignored")
	}
	return attrs
}

// gatesOf returns the annotations of a DaemonSet or Job, or the fleet's defaults as annotations; nil for other objects.
func gatesOf(obj cache.Object) map[string]string {
	if cm, ok := obj.(*corev1.ConfigMap); ok && cm.Namespace == protect.Namespace && cm.Name == protect.ConfigMap {
		gates := map[string]string{}
		for _, key := range protect.Keys() {
			gates[key] = cm.Data[protect.Name(key)]
		}
		return gates
	}
	switch obj.(type) {
	case *appsv1.DaemonSet, *batchv1.Job:
		return obj.GetAnnotations()
	}
	return nil
}

// liftsWindow reports whether an update lets hosts take their turns outside the maintenance window.
func liftsWindow(was, is map[string]string) bool {
	ignored := is[window.AnnotationIgnore] != "" && is[window.AnnotationIgnore] != was[window.AnnotationIgnore]
	return was[window.Annotation] != "" && (is[window.Annotation] == "" || ignored)
}
