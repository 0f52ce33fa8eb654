package fleet

import (
	"cmp"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// retainsPod reports whether a host that the current template does not place keeps its pod until the last wave. The host's status decides
// nothing alone: it must report the last good revision or a later one, and that revision must place the host.
func (g Grants) retainsPod(ds *appsv1.DaemonSet, node *corev1.Node) bool {
	if !protect.IsOn(ds.Annotations) {
		return false
	}
	stored, _ := g.Fleet.Store.Get(objects.StageKey(types.NamespacedName{Namespace: ds.Namespace, Name: ds.Name}))
	if waves := len(daemonset.WavesOf(ds)); waves == 0 || objects.Stage(stored.Version).IsLastSince(ds.Generation, waves) {
		return false
	}
	history, reported := g.historyOf(ds), PodHosts{g.Fleet}.StatusOf(node.Name, ds).Revision
	own := slices.IndexFunc(history, func(r *appsv1.ControllerRevision) bool { return daemonset.RevisionHash(r) == reported })
	if own < 0 || own < slices.Index(history, revisionmeta.UndoTarget(ds, history)) {
		return false
	}
	template, err := daemonset.Template(history[own])
	return err == nil && daemonset.Place(&appsv1.DaemonSet{Spec: appsv1.DaemonSetSpec{Template: *template}}, node).ShouldContinue
}

// historyOf returns the revisions of a DaemonSet, oldest first.
func (g Grants) historyOf(ds *appsv1.DaemonSet) (history []*appsv1.ControllerRevision) {
	for _, o := range g.Cache.List(objects.ResourceRevisions, ds.Namespace, nil, nil) {
		if metav1.IsControlledBy(o, ds) {
			history = append(history, o.(*appsv1.ControllerRevision))
		}
	}
	slices.SortFunc(history, func(a, b *appsv1.ControllerRevision) int { return cmp.Compare(a.Revision, b.Revision) })
	return history
}
