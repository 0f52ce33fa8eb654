package daemonset

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// describeUnversioned returns a remark on the ConfigMaps and Secrets that a new pod reads as they are now, because its revision does not
// include their contents; "" if there are none.
func (p *planner) describeUnversioned(revision string) string {
	i := slices.IndexFunc(p.view.History, func(r *appsv1.ControllerRevision) bool { return RevisionHash(r) == revision })
	if i < 0 {
		return ""
	}
	template, err := Template(p.view.History[i])
	if err != nil {
		return "" // the creation of the pod reports it
	}
	stored := revisionmeta.ContentsOf(p.view.History[i])
	var entries []string
	for part := range overrides.Parts(template) {
		for _, ref := range podspec.Configs(p.view.DaemonSet.Namespace, part) {
			entry := revisionmeta.EntryOf(ref.Kind, ref.Name)
			_, isStored := stored[entry]
			if !isStored && !slices.Contains(entries, entry) {
				entries = append(entries, entry)
			}
		}
	}
	if len(entries) == 0 {
		return ""
	}
	return "; the pod gets the current contents of " + revisionmeta.Describe(entries) + " before its wave begins, because earlier contents are not stored"
}
