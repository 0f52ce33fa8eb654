package agent

import (
	"errors"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/clustercidr"
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/host/configs"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// userObject is a stored object of a kind that users write, with its decoded forms.
type userObject struct {
	ref    manifest.Ref
	object manifest.Object
	body   objects.Body
	stored cluster.Object
}

// kindHandlers passes the changes of each kind to its managers. A kind without a row gets applyConfig, and no remove function.
var kindHandlers = map[string]struct {
	apply  func(*loop, userObject) error // also publishes the object in the cache
	remove func(*loop, manifest.Ref)     // called by applyDeletion; may be nil
}{
	manifest.KindDaemonSet:      {(*loop).applyDaemonSet, (*loop).removeDaemonSet},
	manifest.KindJob:            {(*loop).applyJob, (*loop).removeJob},
	manifest.KindConfigMap:      {(*loop).applyConfig, (*loop).removeConfig},
	manifest.KindSecret:         {(*loop).applyConfig, (*loop).removeConfig},
	manifest.KindServiceAccount: {(*loop).applyAccount, (*loop).removeAccount},
	manifest.KindNode:           {(*loop).applyNode, (*loop).removeNode},
	manifest.KindNamespace:      {(*loop).applyNamespace, (*loop).removeNamespace},
	manifest.KindService:        {(*loop).applyService, (*loop).removeService},
	manifest.KindServiceCIDR:    {(*loop).applyService, (*loop).removeService},
	clustercidr.Kind:            {(*loop).applyClusterCIDR, nil},
	manifest.KindRuntimeClass:   {(*loop).applyRuntimeClass, nil},
}

func (l *loop) cacheObject(o userObject) { l.Cache.Set(objects.Resources[o.ref.Kind], o.object) }

func (l *loop) applyDaemonSet(o userObject) error {
	object, b := o.object.(*appsv1.DaemonSet), o.body
	d := l.specs.EntryOf(types.NamespacedName{Namespace: object.Namespace, Name: object.Name})
	for _, old := range d.Revisions {
		if !specs.HasRevision(b.Revisions, old.Name) {
			l.Cache.Delete(objects.ResourceRevisions, old.Namespace, old.Name)
		}
	}
	hadSnapshots := len(configs.Current(d.Revisions)) > 0
	d.AwaitRest(b, l.Now())
	d.SetObject(object, b.Revisions, int64(b.Since), l.Now())
	l.secrets.InvalidateNeeds()
	name := types.NamespacedName{Namespace: object.Namespace, Name: object.Name}
	if err := errors.Join(l.specs.LoadFailures(name, d), l.tags.ApplyImages(name)); err != nil {
		l.Warn(reasons.UnreadableObject, err)
	}
	l.specs.PublishRevisions(d)
	l.registry.CheckConfigsSoon()
	gotSnapshots := !hadSnapshots && len(configs.Current(d.Revisions)) > 0 // they may have arrived before the DaemonSet
	if gotSnapshots || hadSnapshots && !daemonset.RestartsOnConfig(object) {
		l.localPods.Pods.ByUID.ObjectsChanged(object.Namespace)
	}
	l.localPods.Pods.UpdateOwner(object)
	l.specs.PublishDaemonSet(d)
	l.progress.OtherPods.SetDaemonSet(object, b.Revisions)
	for _, w := range manifest.Warnings(object) {
		l.Events.Record(events.ReferenceTo("apps/v1", "DaemonSet", object), corev1.EventTypeWarning, reasons.FieldNotHonoured, w.Field+": "+w.Text)
	}
	return nil
}

func (l *loop) removeDaemonSet(ref manifest.Ref) {
	name := types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}
	d := l.specs.EntryOf(name)
	for _, r := range d.Revisions {
		l.Cache.Delete(objects.ResourceRevisions, r.Namespace, r.Name)
	}
	l.secrets.InvalidateNeeds()
	l.progress.WavePositions.Set(name, daemonset.Position{}, nil)
	l.tags.Digests.Set(name, objects.Images{})
	d.SetDeleted() // progress.Manager.OtherPods keeps its copy: other hosts may still have pods
}

func (l *loop) applyJob(o userObject) error {
	return l.jobs.Apply(o.stored, o.object.(*batchv1.Job), o.body)
}

func (l *loop) removeJob(ref manifest.Ref) { l.jobs.ApplyDeletion(ref) }

func (l *loop) applyConfig(o userObject) error {
	l.cacheObject(o)
	l.applyConfigChange(o.ref.Namespace)
	return nil
}

func (l *loop) removeConfig(ref manifest.Ref) { l.applyConfigChange(ref.Namespace) }

func (l *loop) applyNode(o userObject) error {
	n := l.hosts.NodeEntry(o.object.GetName())
	n.Written = o.object.(*corev1.Node)
	l.hosts.PublishNode(n)
	return nil
}

func (l *loop) removeNode(ref manifest.Ref) {
	n := l.hosts.NodeEntry(ref.Name)
	n.Written = nil
	l.hosts.PublishNode(n)
}

func (l *loop) applyNamespace(o userObject) error {
	l.specs.PublishNamespace(o.object.(*corev1.Namespace))
	return nil
}

func (l *loop) removeNamespace(ref manifest.Ref) { l.localPods.StopBarePods(ref.Name) }

func (l *loop) applyService(o userObject) error {
	l.cacheObject(o)
	l.services.Changed()
	return nil
}

func (l *loop) removeService(manifest.Ref) { l.services.Changed() }

func (l *loop) applyClusterCIDR(o userObject) error {
	l.cacheObject(o)
	l.podRanges.RangesChanged()
	return nil
}

func (l *loop) applyRuntimeClass(o userObject) error {
	l.cacheObject(o)
	l.localPods.Pods.ByUID.RuntimeClassChanged(o.ref.Name)
	return nil
}

// applyAccount also concerns the image pull Secrets that this host needs.
func (l *loop) applyAccount(o userObject) error {
	l.secrets.InvalidateNeeds()
	return l.applyConfig(o)
}

func (l *loop) removeAccount(manifest.Ref) { l.secrets.InvalidateNeeds() }
