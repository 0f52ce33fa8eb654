package checkcmd

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/advice/cnisetup"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/manifest/clustercidr"
)

// addCNINeeds warns about what the fleet lacks for the DaemonSets that install a CNI plugin. t is nil if no agent has responded.
func (r *checkReport) addCNINeeds(files []manifest.CheckedFile, t *checkTarget) {
	var nodes []*corev1.Node
	if t != nil && t.client != nil {
		nodes = t.nodes
	}
	hasClusterCIDR := slices.ContainsFunc(files, func(f manifest.CheckedFile) bool {
		return slices.ContainsFunc(f.File.Objects, func(o manifest.Object) bool { return manifest.RefOf(o).Kind == clustercidr.Kind })
	})
	for i, f := range files {
		for _, obj := range f.File.Objects {
			installer := cnisetup.Find(obj)
			if installer == nil {
				continue
			}
			for _, text := range installer.Warnings(nodes, hasClusterCIDR) {
				r.addFinding(i, finding{Severity: severityWarning, Object: manifest.RefOf(obj).String(), Field: cnisetup.Field, Message: text})
			}
		}
	}
}
