// Package overridecheck compares the overrides and the from-node keys of a DaemonSet with the Nodes of a fleet. The API, manifest files
// and `picket check` show its warnings.
package overridecheck

import (
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/overrides"
)

// Warning is a setting that is valid, but probably does not have the intended effect in this fleet.
type Warning struct{ Field, Text string }

func (w Warning) String() string { return w.Field + ": " + w.Text }

// Applies reports whether Warnings can return anything, so that callers need not list the Nodes otherwise. before may be nil.
func Applies(before, after *appsv1.DaemonSet) bool {
	return overrides.Used(after.Spec.Template.Annotations) || (before != nil && overrides.Used(before.Spec.Template.Annotations))
}

// Warnings returns the warnings about a valid DaemonSet that replaces before, which is nil for a new DaemonSet.
func Warnings(before, after *appsv1.DaemonSet, nodes []*corev1.Node) []Warning {
	if !Applies(before, after) {
		return nil
	}
	set := overrides.Of(&after.Spec.Template)
	placed := slices.DeleteFunc(slices.Clone(nodes), func(n *corev1.Node) bool { return !daemonset.Place(after, n).ShouldRun })
	return slices.Concat(unusedOverrides(set, nodes, placed), missingKeys(set, nodes), untouchedFirstWave(before, after, placed))
}

func templateAnnotation(name string) string {
	return field.NewPath("spec", "template", "metadata", "annotations").Key(name).String()
}

func unusedOverrides(set *overrides.Set, nodes, placed []*corev1.Node) (warnings []Warning) {
	used := make([]bool, set.Len()+1)
	for _, node := range placed {
		used[set.Match(node.Labels)] = true
	}
	for i := 1; i <= set.Len(); i++ {
		if !used[i] && !isForAbsentArchitectures(set.Selector(i), nodes) {
			text := fmt.Sprintf("override %d (%s) applies to no host: %s", i, set.Name(i), whyUnused(set, i, nodes, placed))
			warnings = append(warnings, Warning{templateAnnotation(overrides.Annotation), text})
		}
	}
	return warnings
}

// isForAbsentArchitectures reports whether a selector only excludes the architecture that all Nodes have. Such an override lets one manifest
// serve all fleets, and a misspelled value would match every host.
func isForAbsentArchitectures(selector string, nodes []*corev1.Node) bool {
	requirements, err := labels.ParseToRequirements(selector)
	if err != nil || len(requirements) != 1 {
		return false
	}
	r := requirements[0]
	excludesArchitecture := r.Key() == corev1.LabelArchStable && r.Operator() == selection.NotEquals
	matches := func(n *corev1.Node) bool { return r.Matches(labels.Set(n.Labels)) }
	return excludesArchitecture && !slices.ContainsFunc(nodes, matches)
}

func whyUnused(set *overrides.Set, i int, nodes, placed []*corev1.Node) string {
	selector, err := labels.Parse(set.Selector(i))
	if err != nil {
		return err.Error()
	}
	matches := func(n *corev1.Node) bool { return selector.Matches(labels.Set(n.Labels)) }
	if at := slices.IndexFunc(placed, matches); at >= 0 {
		first := set.Match(placed[at].Labels)
		return fmt.Sprintf("only the first match counts, and its hosts match an earlier override, such as %d (%s); move it before that override",
			first, set.Name(first))
	}
	if slices.ContainsFunc(nodes, matches) {
		return "the DaemonSet does not run on any matching host; check its nodeSelector, affinity and tolerations"
	}
	return "no host matches " + set.Selector(i) + "; to see the labels, run: picket get nodes --show-labels"
}

func missingKeys(set *overrides.Set, nodes []*corev1.Node) (warnings []Warning) {
	for _, key := range set.FromNode() {
		if !slices.ContainsFunc(nodes, func(n *corev1.Node) bool { return labels.Set(n.Labels).Has(key) || labels.Set(n.Annotations).Has(key) }) {
			text := fmt.Sprintf("no Node has the label or annotation %[1]s, so the pods get no value; to set it, run: picket label node HOST %[1]s=VALUE", key)
			warnings = append(warnings, Warning{templateAnnotation(overrides.AnnotationFromNode), text})
		}
	}
	return warnings
}
