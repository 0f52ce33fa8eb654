package filesync

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/advice/overridecheck"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// replacement is an object that a file changes. before is nil if the file creates it.
type replacement struct{ before, after manifest.Object }

// warnAboutOverrides compares the overrides of the changed DaemonSets with the fleet's Nodes.
func (m *Manager) warnAboutOverrides(path string, replacements []replacement) {
	for _, r := range replacements {
		before, _ := r.before.(*appsv1.DaemonSet)
		after, ok := r.after.(*appsv1.DaemonSet)
		if !ok || !overridecheck.Applies(before, after) {
			continue
		}
		var nodes []*corev1.Node
		for _, node := range m.Cache.List(corev1.Resource("nodes"), "", nil, nil) {
			nodes = append(nodes, node.(*corev1.Node))
		}
		for _, w := range overridecheck.Warnings(before, after, nodes) {
			m.Warn(reasons.OverrideMismatch, fmt.Errorf("%s: %s: %s", path, manifest.RefOf(after), w))
		}
	}
}
