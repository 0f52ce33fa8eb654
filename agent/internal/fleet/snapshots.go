package fleet

import (
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

const (
	// awaitListing is how long a host keeps a new shared snapshot that no DaemonSet lists yet. If the DaemonSet arrives later, the host
	// fetches the snapshot again.
	awaitListing = time.Minute
	// awaitRestore replaces awaitListing for the snapshots of a backup, whose DaemonSets come in later requests.
	awaitRestore = 15 * time.Minute
)

// mayReadSnapshot reports whether a host may read a snapshot's source, and runs a DaemonSet that uses the snapshot.
func (g Grants) mayReadSnapshot(node string, s objects.Snapshot) bool {
	n, known := g.Cache.Get(nodes.Resource, "", node)
	if !known {
		return false
	}
	placement := nodes.ForPlacement(n.(*corev1.Node))
	runsUser := slices.ContainsFunc(g.Cache.List(objects.ResourceDaemonSets, s.DaemonSet.Namespace, nil, nil), func(o cache.Object) bool {
		ds := o.(*appsv1.DaemonSet)
		stored, _ := g.Fleet.Store.Get(objects.Key(manifest.RefOf(ds)))
		uses := ds.Name == s.DaemonSet.Name || (s.IsShared() && s.IsListedIn(stored.Body))
		return uses && (daemonset.Select(ds, placement).ShouldContinue || g.retainsPod(ds, placement))
	})
	return runsUser && g.MayRead(node, objects.Key(s.Source()))
}

// IsUsedHere reports whether a revision in the cache lists a snapshot, or a pod of this host may read it. A pod whose revision is gone
// keeps all snapshots of its ConfigMaps, because the cache does not have its list.
func (g Grants) IsUsedHere(s objects.Snapshot) bool {
	isUser := func(namespace, name string) bool {
		return namespace == s.DaemonSet.Namespace && (s.IsShared() || name == s.DaemonSet.Name)
	}
	listing := revisionmeta.Contents{s.Entry: s.ID}.String()
	lists := func(r cache.Object) bool {
		if !strings.Contains(r.GetAnnotations()[revisionmeta.AnnotationContents], listing) {
			return false
		}
		owner := metav1.GetControllerOfNoCopy(r)
		return owner != nil && isUser(r.GetNamespace(), owner.Name)
	}
	mayRead := func(o cache.Object) bool {
		p := o.(*corev1.Pod)
		owner := metav1.GetControllerOfNoCopy(p)
		if p.Spec.NodeName != g.Fleet.Settings.Node || owner == nil || owner.Kind != manifest.KindDaemonSet || !isUser(p.Namespace, owner.Name) {
			return false
		}
		_, listed := g.Cache.Get(objects.ResourceRevisions, p.Namespace, owner.Name+"-"+p.Labels[appsv1.ControllerRevisionHashLabelKey])
		return !listed && slices.Contains(manifest.PodConfigRefs(p.Namespace, &p.Spec), s.Source())
	}
	return slices.ContainsFunc(g.Cache.List(objects.ResourceRevisions, s.DaemonSet.Namespace, nil, nil), lists) ||
		slices.ContainsFunc(g.Cache.Stored(pods.Resource), mayRead)
}

// isUnusedSnapshot reports whether a shared snapshot has replaced a snapshot, or no DaemonSet lists it and no pod of this host reads it. A
// door that needs the snapshot again writes it again.
func (f *Connection) isUnusedSnapshot(s objects.Snapshot, o cluster.Object) bool {
	if f.IsUsedHere == nil {
		return false
	}
	parent, known := f.Store.Get(s.BirthKey())
	isAhead := !known || parent.Version.Generation < o.Birth
	if !s.IsShared() {
		shared, exists := f.Store.Get(s.Shared().Key())
		isReplaced := exists && (!shared.Withheld || o.Withheld)
		return isReplaced || (!isAhead && !s.IsListedIn(parent.Body) && !f.IsUsedHere(s))
	}
	age := f.now().Sub(o.Time).Abs()
	isAwaited := (isAhead && age < awaitRestore) || (parent.Version.Generation == o.Birth && age < awaitListing)
	return !isAwaited && !f.IsUsedHere(s) && !s.IsListedBy(f.Store.All()) // the cache is cheaper to search, but lags behind the store
}
