// Package nocanary finds the changes that bypass the waves or the automatic rollback of a DaemonSet. `picket check` and the API warn about
// them.
package nocanary

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// safeguards names the protections of a DaemonSet's updates; "" if it has none.
func safeguards(ds *appsv1.DaemonSet) string {
	var names []string
	if protect.Get(ds.Annotations, protect.Waves) != "" {
		names = append(names, "the waves")
	}
	if strings.EqualFold(protect.Get(ds.Annotations, protect.OnFailure), "Rollback") {
		names = append(names, "the automatic rollback")
	}
	return strings.Join(names, " and ")
}

// HasSafeguards reports whether a DaemonSet has waves or an automatic rollback. Only such DaemonSets get warnings.
func HasSafeguards(ds *appsv1.DaemonSet) bool { return safeguards(ds) != "" }

// OfConfig returns a warning if a change of a ConfigMap or Secret bypasses the protections of a DaemonSet, and "" otherwise.
func OfConfig(ds *appsv1.DaemonSet, config manifest.Ref) string {
	if !HasSafeguards(ds) || daemonset.RestartsOnConfig(ds) || !slices.Contains(manifest.ConfigRefs(ds), config) {
		return ""
	}
	return fmt.Sprintf(`a change of %s reaches all hosts at once, without %s: set the annotation %s: "true" on the DaemonSet, or give each `+
		"content a new name and immutable: true (with Helm, also the annotation helm.sh/resource-policy: keep)",
		config, safeguards(ds), protect.RestartOnConfig)
}

// OfUpdate returns the warnings about a change of a DaemonSet. Both versions have their defaults. revisions may include those of other
// DaemonSets.
func OfUpdate(before, after *appsv1.DaemonSet, revisions []*appsv1.ControllerRevision, nodes []*corev1.Node) (warnings []string) {
	if !HasSafeguards(after) || revisionmeta.SameTemplate(&before.Spec.Template, &after.Spec.Template) {
		return nil
	}
	for _, warning := range []string{ofEarlierTemplate(before, after, revisions), ofPlacement(before, after, nodes)} {
		if warning != "" {
			warnings = append(warnings, warning)
		}
	}
	return warnings
}

// ofEarlierTemplate warns about a return to a revision that ran on all hosts. It counts as an undo, although it may be an outdated file.
func ofEarlierTemplate(before, after *appsv1.DaemonSet, revisions []*appsv1.ControllerRevision) string {
	var number int64
	for _, r := range revisions {
		if metav1.IsControlledBy(r, before) && revisionmeta.WasAvailable(r) && hasTemplate(r, after) {
			number = max(number, r.Revision)
		}
	}
	if number == 0 || protect.IsOn(after.Annotations) {
		return ""
	}
	condition := ""
	if daemonset.RestartsOnConfig(after) {
		condition = "if the ConfigMaps are also those of that revision, "
	}
	return fmt.Sprintf("this is the pod template of the earlier revision %d, which ran on all hosts: %s%s", number, condition, describeUndo(after))
}

func describeUndo(ds *appsv1.DaemonSet) string {
	return "the update counts as an undo, and proceeds without " + safeguards(ds) + ". Check that the manifest is not outdated"
}

// OfReturn returns a warning if the write of a ConfigMap has made a revision current again that ran on all hosts, and "" otherwise. before
// and after are the revisions around the write, and may include those of other DaemonSets.
func OfReturn(ds *appsv1.DaemonSet, before, after []*appsv1.ControllerRevision) string {
	if !HasSafeguards(ds) || protect.IsOn(ds.Annotations) {
		return ""
	}
	was, now := currentOf(ds, before), currentOf(ds, after)
	if was.Name == now.Name || !revisionmeta.WasAvailable(now) {
		return ""
	}
	return "these are the contents of an earlier revision, which ran on all hosts: " + describeUndo(ds)
}

func currentOf(ds *appsv1.DaemonSet, revisions []*appsv1.ControllerRevision) *appsv1.ControllerRevision {
	current := &appsv1.ControllerRevision{}
	for _, r := range revisions {
		if metav1.IsControlledBy(r, ds) && r.Revision > current.Revision {
			current = r
		}
	}
	return current
}

func hasTemplate(r *appsv1.ControllerRevision, ds *appsv1.DaemonSet) bool {
	template, err := daemonset.Template(r)
	if err != nil {
		return false
	}
	manifest.DefaultTemplate(template)
	return revisionmeta.SameTemplate(template, &ds.Spec.Template)
}

// ofPlacement warns if most pods lose their hosts. Without protection, their deletion waits for nothing.
func ofPlacement(before, after *appsv1.DaemonSet, nodes []*corev1.Node) string {
	var placed, removed int
	var example string
	for _, node := range nodes {
		if !daemonset.Place(before, node).ShouldContinue {
			continue
		}
		placed++
		if now := daemonset.Place(after, node); !now.ShouldContinue {
			removed++
			example = cmp.Or(example, node.Name+": "+now.Reason)
		}
	}
	if 2*removed <= placed {
		return ""
	}
	if protect.IsOn(after.Annotations) && daemonset.WavesOf(after) != nil {
		return fmt.Sprintf("the new placement removes the pods from %d of %d hosts (%s), so the update waits for picket rollout promote. "+
			"Check nodeSelector, affinity and tolerations", removed, placed, example)
	}
	return fmt.Sprintf("the new placement deletes the pods on %d of %d hosts at once, without %s (%s). Check nodeSelector, affinity and tolerations",
		removed, placed, safeguards(after), example)
}
