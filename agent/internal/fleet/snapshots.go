package fleet

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/cluster"
)

// mayReadSnapshot reports whether a host may read a snapshot's ConfigMap, and runs the snapshot's DaemonSet.
func (g Grants) mayReadSnapshot(node string, s objects.Snapshot) bool {
	n, known := g.Cache.Get(nodes.Resource, "", node)
	ds, exists := g.Cache.Get(objects.ResourceDaemonSets, s.DaemonSet.Namespace, s.DaemonSet.Name)
	return known && exists && daemonset.Place(ds.(*appsv1.DaemonSet), nodes.ForPlacement(n.(*corev1.Node))).ShouldContinue &&
		g.MayRead(node, objects.Key(s.Source()))
}

// IsReadHere reports whether a pod of this host may read a snapshot. A pod whose revision is gone keeps all snapshots of its DaemonSet,
// because the cache does not have its list.
func (g Grants) IsReadHere(s objects.Snapshot) bool {
	return slices.ContainsFunc(g.Cache.Stored(pods.Resource), func(o api.Object) bool {
		p := o.(*corev1.Pod)
		if p.Spec.NodeName != g.Fleet.Settings.Node || pods.Owner(p) != s.DaemonSet {
			return false
		}
		_, listed := g.Cache.Get(objects.ResourceRevisions, p.Namespace, s.DaemonSet.Name+"-"+p.Labels[appsv1.ControllerRevisionHashLabelKey])
		return !listed || objects.PodContents(g.Cache, p)[s.ConfigMap] == s.ID
	})
}

// isUnusedSnapshot reports whether the DaemonSet has stopped listing a snapshot, and no pod of this host reads it. A door that needs the
// snapshot again writes it with a later birth.
func (f *Connection) isUnusedSnapshot(s objects.Snapshot, o cluster.Object) bool {
	ds, known := f.Store.Get(objects.WorkloadKey(s.DaemonSet))
	return known && ds.Version.Generation >= o.Birth && !s.IsListedIn(ds.Body) && f.IsReadHere != nil && !f.IsReadHere(s)
}
