package deploy

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/project"
)

// Warn prints the effects of the changes that the input does not show.
func (d *Deployment) Warn(w io.Writer) {
	for i, c := range d.Changes {
		switch before := c.Before.(type) {
		case nil:
		case *appsv1.DaemonSet:
			warnOfNewHosts(w, before, c.After.(*appsv1.DaemonSet))
			d.warnOfOtherDirectory(w, before)
		default:
			warnOfOtherKeys(w, c, d.Objects[i])
		}
	}
}

// warnOfNewHosts warns if a DaemonSet loses a part of its node selector, which a flag may have set.
func warnOfNewHosts(w io.Writer, before, after *appsv1.DaemonSet) {
	var lost []string
	for _, key := range slices.Sorted(maps.Keys(before.Spec.Template.Spec.NodeSelector)) {
		if _, kept := after.Spec.Template.Spec.NodeSelector[key]; !kept {
			lost = append(lost, key+"="+before.Spec.Template.Spec.NodeSelector[key])
		}
	}
	if len(lost) > 0 {
		fmt.Fprintf(w, "Warning: %s no longer runs only on the hosts with %s. To select hosts in a compose file, add "+
			"node.labels.KEY == VALUE to deploy.placement.constraints\n", manifest.RefOf(before), strings.Join(lost, ","))
	}
}

func (d *Deployment) warnOfOtherDirectory(w io.Writer, before *appsv1.DaemonSet) {
	if owner, _ := project.Of(before); owner != "" && owner != d.project {
		fmt.Fprintf(w, "Warning: %s moves from the project %s to %s, which looks like another release of it. To keep the names of the project "+
			"and its volumes, write \"name: NAME\" in the compose file\n", manifest.RefOf(before), owner, d.project)
	}
}

// warnOfOtherKeys names the keys of a ConfigMap or Secret that neither this deployment nor the last one is known to have set. An admin
// may have added such a key, or an earlier release may have left a revoked password.
func warnOfOtherKeys(w io.Writer, c Change, wanted manifest.Object) {
	ref := manifest.RefOf(c.Before)
	others := keysOf(c.Before).Difference(keysOf(wanted)).Difference(appliedKeysOf(c.Before))
	if lost := sets.List(others.Difference(keysOf(c.After))); len(lost) > 0 {
		fmt.Fprintf(w, "Warning: %s is too large for a merge, and loses these keys: %s. To keep a key, add it to the project\n",
			ref, strings.Join(lost, ", "))
	}
	_, isSecret := c.Before.(*corev1.Secret)
	if kept := sets.List(others.Intersection(keysOf(c.After))); isSecret && len(kept) > 0 {
		fmt.Fprintf(w, "Warning: %s keeps these keys, which the project does not have: %s. To delete a key, run: "+
			"picket patch -n %s secret/%s -p '{\"data\":{\"%s\":null}}'\n", ref, strings.Join(kept, ", "), ref.Namespace, ref.Name, kept[0])
	}
}
