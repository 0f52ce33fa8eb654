package agent

import (
	"errors"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/configs"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/manifest/clustercidr"
	"github.com/picketd/picket/internal/plan/daemonset"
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
	apply  func(*Loop, userObject) error // also publishes the object in the cache
	remove func(*Loop, manifest.Ref)     // called by applyDeletion; may be nil
}{
	manifest.KindDaemonSet:      {(*Loop).applyDaemonSet, (*Loop).removeDaemonSet},
	manifest.KindJob:            {(*Loop).applyJob, (*Loop).removeJob},
	manifest.KindConfigMap:      {(*Loop).applyConfig, (*Loop).removeConfig},
	manifest.KindSecret:         {(*Loop).applyConfig, (*Loop).removeConfig},
	manifest.KindServiceAccount: {(*Loop).applyAccount, (*Loop).removeAccount},
	manifest.KindNode:           {(*Loop).applyNode, (*Loop).removeNode},
	manifest.KindNamespace:      {(*Loop).applyNamespace, (*Loop).removeNamespace},
	manifest.KindService:        {(*Loop).applyService, (*Loop).removeService},
	manifest.KindServiceCIDR:    {(*Loop).applyService, (*Loop).removeService},
	clustercidr.Kind:            {(*Loop).applyClusterCIDR, nil},
	manifest.KindRuntimeClass:   {(*Loop).applyRuntimeClass, nil},
}

func (l *Loop) cacheObject(o userObject) { l.Cache.Set(objects.Resources[o.ref.Kind], o.object) }

func (l *Loop) applyDaemonSet(o userObject) error {
	object, b := o.object.(*appsv1.DaemonSet), o.body
	d := l.Specs.EntryOf(types.NamespacedName{Namespace: object.Namespace, Name: object.Name})
	for _, old := range d.Revisions {
		if !specs.HasRevision(b.Revisions, old.Name) {
			l.Cache.Delete(objects.ResourceRevisions, old.Namespace, old.Name)
		}
	}
	hadSnapshots := len(configs.Current(d.Revisions)) > 0
	d.AwaitRest(b, l.Now())
	d.SetObject(object, b, l.Now())
	l.Secrets.InvalidateNeeds()
	name := types.NamespacedName{Namespace: object.Namespace, Name: object.Name}
	if err := errors.Join(l.Specs.LoadFailures(name, d), l.Specs.ApplyCompletion(name), l.Tags.ApplyImages(name)); err != nil {
		l.Warn(reasons.UnreadableObject, err)
	}
	l.Specs.PublishRevisions(d)
	l.Registry.CheckConfigsSoon()
	gotSnapshots := !hadSnapshots && len(configs.Current(d.Revisions)) > 0 // they may have arrived before the DaemonSet
	if gotSnapshots || (hadSnapshots && !daemonset.RestartsOnConfig(object)) {
		l.LocalPods.Pods.ByUID.ObjectsChanged(object.Namespace)
	}
	l.LocalPods.Pods.UpdateOwner(object)
	l.Specs.PublishDaemonSet(d)
	l.Progress.OtherPods.SetDaemonSet(object, b.Revisions)
	for _, w := range manifest.Warnings(object) {
		l.Events.Record(events.ReferenceTo("apps/v1", "DaemonSet", object), corev1.EventTypeWarning, reasons.FieldNotHonoured, w.Field+": "+w.Text)
	}
	return nil
}

func (l *Loop) removeDaemonSet(ref manifest.Ref) {
	name := types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}
	d := l.Specs.EntryOf(name)
	for _, r := range d.Revisions {
		l.Cache.Delete(objects.ResourceRevisions, r.Namespace, r.Name)
	}
	l.Secrets.InvalidateNeeds()
	l.Progress.WavePositions.Set(name, daemonset.Position{}, nil)
	l.Tags.Digests.Set(name, objects.Images{})
	d.SetDeleted() // progress.Manager.OtherPods keeps its copy: other hosts may still have pods
}

func (l *Loop) applyJob(o userObject) error {
	return l.Jobs.Apply(o.stored, o.object.(*batchv1.Job), o.body)
}

func (l *Loop) removeJob(ref manifest.Ref) { l.Jobs.ApplyDeletion(ref) }

func (l *Loop) applyConfig(o userObject) error {
	l.cacheObject(o)
	l.applyConfigChange(o.ref.Namespace)
	return nil
}

func (l *Loop) removeConfig(ref manifest.Ref) { l.applyConfigChange(ref.Namespace) }

func (l *Loop) applyNode(o userObject) error {
	n := l.Hosts.NodeEntry(o.object.GetName())
	n.Written = o.object.(*corev1.Node)
	l.Hosts.PublishNode(n)
	return nil
}

func (l *Loop) removeNode(ref manifest.Ref) {
	n := l.Hosts.NodeEntry(ref.Name)
	n.Written = nil
	l.Hosts.PublishNode(n)
}

func (l *Loop) applyNamespace(o userObject) error {
	l.Specs.PublishNamespace(o.object.(*corev1.Namespace))
	return nil
}

func (l *Loop) removeNamespace(ref manifest.Ref) { l.LocalPods.StopBarePods(ref.Name) }

func (l *Loop) applyService(o userObject) error {
	l.cacheObject(o)
	l.Services.Changed()
	return nil
}

func (l *Loop) removeService(manifest.Ref) { l.Services.Changed() }

func (l *Loop) applyClusterCIDR(o userObject) error {
	l.cacheObject(o)
	l.PodRanges.RangesChanged()
	return nil
}

func (l *Loop) applyRuntimeClass(o userObject) error {
	l.cacheObject(o)
	l.LocalPods.Pods.ByUID.RuntimeClassChanged(o.ref.Name)
	return nil
}

// applyAccount also concerns the image pull Secrets that this host needs.
func (l *Loop) applyAccount(o userObject) error {
	l.Secrets.InvalidateNeeds()
	return l.applyConfig(o)
}

func (l *Loop) removeAccount(manifest.Ref) { l.Secrets.InvalidateNeeds() }
