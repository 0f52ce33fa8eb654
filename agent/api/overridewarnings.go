package api

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/advice/overridecheck"
	"github.com/picketd/picket/internal/manifest"
)

// overrideWarnings compares the overrides of a DaemonSet or Job with the fleet's Nodes. before is nil on create.
func overrideWarnings(cache *cache.Cache, before, after cache.Object) (warnings []string) {
	old, _ := manifest.Workload(before)
	ds, ok := manifest.Workload(after)
	if !ok || !overridecheck.Applies(old, ds) {
		return nil
	}
	for _, w := range overridecheck.Warnings(old, ds, cachedNodes(cache)) {
		warnings = append(warnings, w.String())
	}
	return warnings
}

func cachedNodes(cache *cache.Cache) (nodes []*corev1.Node) {
	for _, node := range cache.List(corev1.Resource("nodes"), "", nil, nil) {
		nodes = append(nodes, node.(*corev1.Node))
	}
	return nodes
}
