// Package specs keeps one Entry for each DaemonSet and Job, and publishes DaemonSets, their revisions and implicit namespaces.
package specs

import (
	"cmp"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// Manager owns the entries. Its methods run in the agent's loop.
type Manager struct {
	*core.Env

	// imagesCondition returns the condition about the images of a DaemonSet's revision; zero if it has none.
	imagesCondition func(ds *appsv1.DaemonSet, revision string) appsv1.DaemonSetCondition
	Entries         map[types.NamespacedName]*Entry
}

// New returns a Manager.
func New(env *core.Env, imagesCondition func(ds *appsv1.DaemonSet, revision string) appsv1.DaemonSetCondition) *Manager {
	return &Manager{Env: env, imagesCondition: imagesCondition, Entries: map[types.NamespacedName]*Entry{}}
}

// EntryOf returns the entry for a name, and creates it if there is none.
func (m *Manager) EntryOf(name types.NamespacedName) *Entry {
	d, ok := m.Entries[name]
	if !ok {
		memory, err := m.State.LoadMemory(name.String())
		if err != nil {
			m.Log.Warn("the saved rollout state and failure history are damaged; resetting the unreadable parts", "daemonset", name, "error", err)
		}
		d = &Entry{StatusUnit: name.String(), Memory: memory, ClassesStale: true}
		if o, ok := m.Store.Get(objects.WorkloadKey(name)); ok && o.Deleted {
			d.Known, d.dirty = true, true // a host's status arrived late: the entry is removed when the host withdraws it
		}
		d.Acknowledged = d.Memory.Said
		saved := &d.Memory.Rollout
		saved.Restarted = !saved.Since.IsZero() || saved.Watch.Revision != "" || saved.UnableFor != ""
		m.Entries[name] = d
	}
	return d
}

// InvalidateViews marks every DaemonSet's view as stale, because the roster or the fleet level has changed. While no update is pending,
// hosts repeat their last acknowledged view, so only a change of this host's own entry needs a plan, apart from Entry.followsRoster.
func (m *Manager) InvalidateViews(own bool) {
	for _, d := range m.Entries {
		d.ViewStale = true
		if own || d.IsPending() || d.followsRoster() {
			d.PlanSoon(m.Now())
		}
	}
}

// PlanAll schedules a plan of every DaemonSet for the next round.
func (m *Manager) PlanAll() {
	for _, d := range m.Entries {
		d.dirty = true
	}
}

// OriginOf returns the host where the DaemonSet's version was written.
func (m *Manager) OriginOf(d *Entry) string {
	o, _ := m.Store.Get(objects.WorkloadKey(types.NamespacedName{Namespace: d.Object.Namespace, Name: d.Object.Name}))
	return o.Origin
}

// EnsureNamespace publishes a namespace if it does not exist: a built-in namespace, or a namespace that other objects use.
func (m *Manager) EnsureNamespace(name string) {
	if ns, ok := m.Cache.Get(objects.Resources[manifest.KindNamespace], "", name); ok && ns.GetDeletionTimestamp() == nil {
		return
	}
	m.PublishImplicitNamespace(name)
}

// PublishImplicitNamespace publishes a namespace that has no stored Namespace object.
func (m *Manager) PublishImplicitNamespace(name string) {
	ns := &corev1.Namespace{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Namespace"},
		ObjectMeta: metav1.ObjectMeta{
			Name: name, UID: daemonset.UID(manifest.KindNamespace, "", name, 0), CreationTimestamp: m.Node.Report.Created,
			Labels: map[string]string{corev1.LabelMetadataName: name},
		},
	}
	m.PublishNamespace(ns)
}

// PublishNamespace publishes an active namespace. Monitors use the UID of kube-system as the ID of a cluster, so that is the fleet's ID.
func (m *Manager) PublishNamespace(ns *corev1.Namespace) {
	ns.Status.Phase = corev1.NamespaceActive
	if ns.Name == metav1.NamespaceSystem {
		ns.UID = cmp.Or(objects.FleetID(m.Store), ns.UID)
	}
	m.Cache.Set(objects.Resources[manifest.KindNamespace], ns)
	m.Defaults.Publish(ns.Name)
}

// UpdateFleetID publishes kube-system again, if it has been published.
func (m *Manager) UpdateFleetID() {
	if ns, ok := m.Cache.Get(objects.Resources[manifest.KindNamespace], "", metav1.NamespaceSystem); ok {
		m.PublishNamespace(ns.(*corev1.Namespace).DeepCopy())
	}
}
