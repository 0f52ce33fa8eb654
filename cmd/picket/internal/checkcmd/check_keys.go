package checkcmd

import (
	"fmt"
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/text/shortlist"
)

// maxListedKeys is how many of an object's keys a warning lists.
const maxListedKeys = 10

// keysByObject has the sorted keys of objects. Only ConfigMaps and Secrets have any.
type keysByObject map[manifest.Ref][]string

// addMissingKeys warns about each key that a workload requires, and that its ConfigMap or Secret lacks. target is nil without a fleet.
func (r *checkReport) addMissingKeys(files []manifest.CheckedFile, target *checkTarget) {
	known := keysByObject{}
	if target != nil {
		maps.Copy(known, target.storedKeys)
	}
	for _, f := range files {
		for _, obj := range f.File.Objects {
			known[manifest.RefOf(obj)] = podspec.KeysOf(obj)
		}
	}

	for i, f := range files {
		for _, obj := range f.File.Objects {
			if ds, ok := manifest.Workload(obj); ok {
				for _, message := range known.missing(ds) {
					r.addFinding(i, finding{Severity: severityWarning, Object: manifest.RefOf(obj).String(), Message: message})
				}
			}
		}
	}
}

// missing describes the missing keys of a template and of its overrides, each once.
func (k keysByObject) missing(ds *appsv1.DaemonSet) (messages []string) {
	for spec := range overrides.Specs(&ds.Spec.Template) {
		for _, key := range podspec.RequiredKeys(ds.Namespace, spec) {
			ref := manifest.Ref(key.Object)
			keys, isKnown := k[ref]
			if !isKnown || slices.Contains(keys, key.Name) {
				continue
			}

			present := "no keys"
			if len(keys) > 0 {
				present = "only " + shortlist.Sentence.Join(keys, maxListedKeys)
			}
			message := fmt.Sprintf("the key %s is required, but %s has %s: add the key, or correct the reference", key.Name, ref, present)
			if !slices.Contains(messages, message) {
				messages = append(messages, message)
			}
		}
	}
	return messages
}
