package api

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/clustercidr"
	"github.com/picketd/picket/internal/cnisetup"
)

// cniWarnings returns what the fleet lacks for a DaemonSet that installs a CNI plugin.
func cniWarnings(cache *Cache, obj Object) (warnings []string) {
	installer := cnisetup.Find(obj)
	if installer == nil {
		return nil
	}
	var nodes []*corev1.Node
	for _, node := range cache.List(corev1.Resource("nodes"), "", nil, nil) {
		nodes = append(nodes, node.(*corev1.Node))
	}
	hasClusterCIDR := cache.Len(clustercidr.Resource) > 0
	for _, text := range installer.Warnings(nodes, hasClusterCIDR) {
		warnings = append(warnings, cnisetup.Field+": "+text)
	}
	return warnings
}
