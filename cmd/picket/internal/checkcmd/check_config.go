package checkcmd

import (
	"fmt"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/manifest"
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
	var safeguards []string
	if ds.Annotations[daemonset.AnnotationWaves] != "" {
		safeguards = append(safeguards, "the waves")
	}
	if strings.EqualFold(ds.Annotations[daemonset.AnnotationOnFailure], "Rollback") {
		safeguards = append(safeguards, "the automatic rollback")
	}
	if len(safeguards) == 0 || daemonset.RestartsOnConfig(ds) {
		return nil
	}
	for _, ref := range manifest.ConfigRefs(ds) {
		fix := "give each content a new name and immutable: true"
		if ref.Kind == manifest.KindConfigMap {
			fix = fmt.Sprintf(`set the annotation %s: "true" on the DaemonSet, or %s`, daemonset.AnnotationRestartOnConfig, fix)
		}
		if !immutable[ref] {
			messages = append(messages, fmt.Sprintf("a change of %s reaches all hosts at once, without %s: %s", ref, strings.Join(safeguards, " and "), fix))
		}
	}
	return messages
}
