package api

import (
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/advice/cnisetup"
	"github.com/picketd/picket/internal/manifest/clustercidr"
)

// cniWarnings returns what the fleet lacks for a DaemonSet that installs a CNI plugin.
func cniWarnings(cache *cache.Cache, obj cache.Object) (warnings []string) {
	installer := cnisetup.Find(obj)
	if installer == nil {
		return nil
	}
	hasClusterCIDR := cache.Len(clustercidr.Resource) > 0
	for _, text := range installer.Warnings(cachedNodes(cache), hasClusterCIDR) {
		warnings = append(warnings, cnisetup.Field+": "+text)
	}
	return warnings
}
