package checkcmd

import (
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/advice/nocanary"
	"github.com/picketd/picket/internal/manifest"
)

// addUncoveredConfig warns about DaemonSets whose waves or automatic rollback do not apply to changes of their ConfigMaps and Secrets.
func (r *checkReport) addUncoveredConfig(files []manifest.CheckedFile) {
	immutable := map[manifest.Ref]bool{}
	for _, f := range files {
		for _, obj := range f.File.Objects {
			switch o := obj.(type) {
			case *corev1.ConfigMap:
				immutable[manifest.RefOf(o)] = ptr.Deref(o.Immutable, false)
			case *corev1.Secret:
				immutable[manifest.RefOf(o)] = ptr.Deref(o.Immutable, false)
			}
		}
	}
	for i, f := range files {
		for _, obj := range f.File.Objects {
			if ds, ok := obj.(*appsv1.DaemonSet); ok {
				for _, message := range uncoveredConfig(ds, immutable) {
					r.addFinding(i, finding{Severity: severityWarning, Object: manifest.RefOf(ds).String(), Message: message})
				}
			}
		}
	}
}

func uncoveredConfig(ds *appsv1.DaemonSet, immutable map[manifest.Ref]bool) (messages []string) {
	for _, ref := range manifest.ConfigRefs(ds) {
		if message := nocanary.OfConfig(ds, ref); message != "" && !immutable[ref] {
			messages = append(messages, message)
		}
	}
	return messages
}
