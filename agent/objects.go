package agent

import (
	"fmt"
	"math/rand/v2"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/internal/store/leases"
	"github.com/picketd/picket/agent/internal/store/signer"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// namespaceDeletionWindow is how much later than the deletion of a namespace the deletions of its objects may arrive.
const namespaceDeletionWindow = time.Minute

// loadObjects fills the loop's state and the cache from the store. An unreadable object is reported and skipped; it never counts as empty.
func (l *Loop) loadObjects() {
	l.ApplyAll(l.Store.All())
	clear(l.Registry.DeletedNamespaces) // their objects were written after the deletion
	l.Rollout.RecordLoadedVersions()
	for _, name := range []string{metav1.NamespaceDefault, metav1.NamespaceSystem, metav1.NamespacePublic} {
		l.Specs.EnsureNamespace(name)
	}
	l.Hosts.PublishNode(l.Node)
	l.Jobs.PublishAll()
	l.Secrets.UpdateNeeds()
}

// Refresh applies the objects that other hosts wrote.
func (l *Loop) Refresh() {
	changed, _ := l.Store.TakeNews()
	l.Conflicts.FindLost() // first, because pods wait until lost writes are merged
	l.ApplyAll(changed)
}

// ApplyAll applies stored objects, tombstones first: an existing object restores its deleted namespace. An unreadable object is reported
// and skipped.
func (l *Loop) ApplyAll(list []cluster.Object) {
	for _, deleted := range []bool{true, false} {
		for _, o := range list {
			if o.Deleted != deleted {
				continue
			}
			if err := l.Apply(o); err != nil {
				l.Warn(reasons.UnreadableObject, err)
				if objects.IsUserObject(o) { // a kind of a newer release is not damaged
					l.unreadable[o.Key] = err
				}
			}
		}
	}
	l.deleteEmptiedNamespaces()
}

// Apply applies one stored object (or its tombstone) to the loop's state and the cache.
func (l *Loop) Apply(o cluster.Object) error {
	delete(l.unreadable, o.Key)
	l.Recovery.ObjectChanged(o.Key)
	if name, ok := nodes.OfKey(o.Key); ok {
		l.Hosts.ApplyReport(name)
		return nil
	}
	if name, ok := nodes.OfRangeKey(o.Key); ok {
		return l.PodRanges.Apply(name, o)
	}
	if name, node, ok := objects.ParseExclusionKey(o.Key); ok {
		l.Progress.ApplyExclusion(name, node)
		return nil
	}
	if name, ok := objects.ParseStageKey(o.Key); ok {
		l.Progress.ApplyStage(name)
		return nil
	}
	if name, ok := objects.ParseImagesKey(o.Key); ok {
		return l.Tags.ApplyImages(name)
	}
	if name, ok := objects.ParseFailuresKey(o.Key); ok {
		l.Changelog.NoteRecord(o)
		return l.Specs.ApplyFailures(name)
	}
	if name, ok := objects.ParseCompletionKey(o.Key); ok {
		return l.Specs.ApplyCompletion(name)
	}
	if serial, ok := objects.ParseChangeKey(o.Key); ok {
		l.Changelog.NoteRecord(o)
		l.Fleet.LastChange.Store(max(serial, l.Fleet.LastChange.Load()))
		return nil
	}
	if name, ok := objects.ParseFinishKey(o.Key); ok {
		return l.Jobs.ApplyFinish(name)
	}
	if s, ok := objects.ParseSnapshotKey(o.Key); ok {
		l.applyConfigChange(s.DaemonSet.Namespace)
		return nil
	}
	if objects.IsRevocation(o.Key) || o.Key == objects.HashKey {
		return nil // their users read the store
	}
	if cluster.IsDeletionList(o.Key) { // views include the generations of deleted ConfigMaps and Secrets
		l.Specs.InvalidateViews(true)
		return nil
	}
	if o.Key == objects.LevelKey {
		l.applyLevel(o)
		return nil
	}
	ref, err := objects.RefOf(o.Key)
	if err != nil {
		return err
	}
	if o.Deleted {
		l.applyDeletion(ref)
		l.Compactor.CheckSoon()
		return nil
	}
	if o.Withheld {
		l.applyWithheld(ref)
		return nil
	}
	return l.applyUserObject(ref, o)
}

// applyUserObject decodes an object of a kind that users write, and passes it to the manager of its kind.
func (l *Loop) applyUserObject(ref manifest.Ref, o cluster.Object) error {
	object, b, err := l.Written.Read(o)
	if err != nil {
		return err
	}
	if ref.Namespace != "" {
		l.Specs.EnsureNamespace(ref.Namespace)
	}
	if h, ok := kindHandlers[manifest.RefOf(object).Kind]; ok {
		return h.apply(l, userObject{ref, object, b, o})
	}
	return l.applyConfig(userObject{ref, object, b, o})
}

// BeforePut sets the level of a fleet that has none.
func (l *Loop) BeforePut() error { return l.Levels.Founding.Ensure() }

// BeforeCommit adds the digests of images and the records of the history to the writes of DaemonSets, and notes the writes of Jobs.
func (l *Loop) BeforeCommit(writes []cluster.Write) []cluster.Write {
	l.Jobs.BeforeCommit(writes)
	return l.Changelog.AddRecords(l.Tags.AddImageWrites(writes))
}

// applyConfigChange notifies all pods and DaemonSets of a namespace in which a ConfigMap or Secret has changed.
func (l *Loop) applyConfigChange(namespace string) {
	l.Defaults.Publish(namespace)
	l.Secrets.ContentsChanged()
	l.Registry.CheckConfigsSoon()
	l.LocalPods.Pods.ByUID.ObjectsChanged(namespace)
	for name, d := range l.Specs.Entries {
		if name.Namespace == namespace {
			d.InvalidateView()
			l.Progress.ConfigChanged(name, d)
		}
	}
}

// applyDeletion removes a deleted object from the cache. The loop keeps a DaemonSet until its pods are gone.
func (l *Loop) applyDeletion(ref manifest.Ref) {
	if ref.Kind == manifest.KindNamespace && l.Registry.KeepUsedNamespace(ref.Name) {
		return
	}
	if ref.Kind != manifest.KindNode { // a Node exists as long as its host
		l.Registry.PublishTerminating(ref)
	}
	if remove := kindHandlers[ref.Kind].remove; remove != nil {
		remove(l, ref)
	}
	l.FileSync.NoteDeletion()
}

// deleteEmptiedNamespaces removes deleted namespaces whose objects' tombstones have arrived after their own.
func (l *Loop) deleteEmptiedNamespaces() {
	for name, since := range l.Registry.DeletedNamespaces {
		if l.Now().Sub(since) > namespaceDeletionWindow {
			delete(l.Registry.DeletedNamespaces, name)
		} else if len(l.Registry.ContentsOf(name)) == 0 {
			l.applyDeletion(manifest.Ref{Kind: manifest.KindNamespace, Name: name})
		}
	}
}

// applyLevel applies the stored fleet level. An agent that does not support the level stops planning.
func (l *Loop) applyLevel(o cluster.Object) {
	wasGuarded := l.Fleet.GuardsLabels()
	l.Fleet.RaiseLevel(objects.LevelOf(o))
	if l.Fleet.GuardsLabels() && !wasGuarded {
		l.enableProtection()
	}
	l.Levels.ReviewHold()

	level := l.Fleet.Level()
	l.Registry.CheckConfigsSoon()
	l.Specs.PlanAll()
	l.Specs.UpdateFleetID()
	l.Secrets.InvalidateNeeds()
	if level <= l.KnownLevel || l.OutdatedReason != "" {
		l.Specs.InvalidateViews(true)
		return
	}
	l.OutdatedReason = fmt.Sprintf("picketd %s on this host is too old for the fleet (it supports level %d, and the fleet is at level %d)", l.Node.Report.Info.KubeletVersion, l.KnownLevel, level)
	l.Warn(reasons.PicketdOutdated, fmt.Errorf("%s: install picketd %s or later. Until then this host applies no changes, and its containers keep running", l.OutdatedReason, objects.RaisedBy(o)))
	l.Hosts.ChangeStatus(func(w *nodes.Status) { w.Outdated = true })
}

// resume begins the work that a hold has delayed.
func (l *Loop) resume() {
	l.Signer.ResignAfter(rand.N(signer.ResignWithin))
	l.Registry.CheckConfigsSoon()
	l.Registry.CheckDefaultsSoon()
	l.Compactor.CheckSoon()
	l.Specs.PlanAll()
}

// enableProtection is called when this host gets its first level. In a fleet from the first release, doors re-sign the ConfigMaps and
// Secrets, so that they can be withheld.
func (l *Loop) enableProtection() {
	l.Signer.ResignAfter(rand.N(signer.ResignWithin))
	l.Secrets.BeginProtection()
	for _, n := range l.Hosts.Nodes {
		n.Guarded = true
		l.Hosts.PublishNode(n)
	}
}

// applyWithheld removes an object whose content this host lacks from the cache. If pods need the object, they keep its previous content.
func (l *Loop) applyWithheld(ref manifest.Ref) {
	if !l.Fleet.IsNeeded(objects.Key(ref)) {
		l.Cache.Delete(objects.Resources[ref.Kind], ref.Namespace, ref.Name)
	}
	l.applyConfigChange(ref.Namespace)
}

// RouteWrite executes one write from the API: it checks the preconditions, saves the change, publishes it and returns the object.
func (l *Loop) RouteWrite(w cache.Write) (written cache.Object, err error) {
	err = l.RetryOnConflict(func() error {
		written, err = l.tryWrite(w)
		return err
	})
	return written, err
}

func (l *Loop) tryWrite(w cache.Write) (cache.Object, error) {
	if w.Resource == leases.ResourceLeases {
		return l.Leases.WriteLease(w)
	}
	current, exists := l.Cache.Get(w.Resource, w.Namespace, w.Name)
	if !exists && w.Resource == nodes.Resource && w.Object == nil && l.Hosts.HasLeft(w.Name) {
		current, exists = l.Hosts.FullNode(w.Name).Compose(), true
	}
	if !exists && w.Resource == objects.ResourceSecrets && w.Object == nil && revisionmeta.IsWithdrawal(w.GracePeriodSeconds) {
		if err := l.Registry.WithdrawDeleted(w); err != nil {
			return nil, core.AsStatus(err)
		}
		return &corev1.Secret{}, nil
	}
	if err := core.CheckPreconditions(w, current, exists); err != nil {
		return nil, err
	}
	var err error
	switch {
	case w.NodeChange != nil:
		return l.OwnNode.Write(w)
	case w.Resource == pods.Resource:
		l.Secrets.InvalidateNeeds()
		return l.LocalPods.WritePod(w, current)
	case w.Resource == events.Resource:
		return l.Registry.WriteEvent(w)
	case w.Resource == nodes.Resource:
		err = l.Registry.WriteNode(w)
	case w.Object == nil:
		err = l.Registry.DeleteObject(w, current)
	default:
		w.Object, err = l.Services.AdmitOne(w.Object)
		if err == nil {
			err = l.Registry.WriteObject(w)
		}
	}
	if err != nil {
		return nil, core.AsStatus(err)
	}
	if w.Object == nil {
		return current, nil
	}
	if node, ok := w.Object.(*corev1.Node); ok && w.DryRun {
		return l.Registry.PreviewNode(node)
	}
	if w.DryRun {
		return w.Object, nil
	}
	now, ok := l.Cache.Get(w.Resource, w.Namespace, w.Name)
	if !ok {
		return nil, apierrors.NewInternalError(fmt.Errorf("%s %s was written but cannot be read back", w.Resource, w.Name))
	}
	return now, nil
}
