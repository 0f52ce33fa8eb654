package agent

import (
	"fmt"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/events"
	"github.com/picketd/picket/agent/internal/nodes"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/internal/state"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
)

// entry is the loop's state of one DaemonSet. object is nil after a deletion. known is false for bare pods, and if this host has
// pods of a DaemonSet but not the object, for example after it lost its state file. Such pods are left alone.
type entry struct {
	statusUnit              string            // the name of its statuses
	object                  *appsv1.DaemonSet // metadata.generation is the stored version's, see body
	revisions               []*appsv1.ControllerRevision
	shownGeneration         int64     // the generation that users see
	changedAt               time.Time // when this host received the current version
	known                   bool
	memory                  state.Memory
	contentsMissingSince    time.Time // since when contents of its ConfigMaps and Secrets are missing here, see awaitContents; zero if none are
	contentsMissingReported bool      // that was reported
	memoryUnsaved           bool      // memory has changes that the disk does not have
	failed                  failedStart
	probe                   runtimeProbe
	stage                   stageCheck
	acknowledged            daemonset.Said
	loadedVersion           daemonset.Version // the version when the agent started
	returnedSince           time.Time         // since when excluded hosts are back, see liftExclusions; zero if there are none
	stageDoneSince          time.Time         // since when the stage of an update in waves is through, see advanceStage; zero if it is not
	// noRollback is the last message that explained why there is no rollback; it is not repeated.
	noRollback string
	dirty      bool // the next turn plans it
	wakeUp     time.Time
	planPace   pace // see planSoon

	resolving resolving // of the current revision's images

	viewStale bool // common, digest and config must be computed again
	common    daemonset.Common
	waves     []daemonset.Wave // see daemonset.WavesOf
	digest    daemonset.Digest
	config    string // identifies the contents of the ConfigMaps and Secrets that the template names

	ownStatus    daemonset.Status // this host's status, as last decided
	sentStatus   daemonset.Status // the same as other hosts know it, see statusToSend
	reasonSentAt time.Time        // when they were last told another reason
	classes      classes          // of the other hosts' statuses
	classesStale bool             // all of them must be computed again
	peers        peerCache
	statusStale  bool // a host's status has changed since object.Status was computed
}

// resources maps the kinds that the store keeps to the resources that the API serves.
var resources = manifest.Resources()

var (
	resourceRevisions  = schema.GroupResource{Group: "apps", Resource: "controllerrevisions"}
	resourceDaemonSets = resources[manifest.KindDaemonSet]
	resourceConfigMaps = resources[manifest.KindConfigMap]
	resourceSecrets    = resources[manifest.KindSecret]
)

// loadObjects fills the loop's state and the cache from the store. An object that cannot be read is reported and left alone; it never counts
// as empty.
func (l *loop) loadObjects() {
	l.ApplyAll(l.store.All())
	clear(l.deletedNamespaces) // what is in them was written after their deletion
	for name, d := range l.entries {
		if d.object != nil {
			now, _ := l.commonOf(name, d)
			d.loadedVersion = now.Version()
		}
	}
	for _, name := range []string{metav1.NamespaceDefault, metav1.NamespaceSystem, metav1.NamespacePublic} {
		l.ensureNamespace(name)
	}
	l.publishNode(l.node)
	l.updateNeeds()
}

// Refresh applies the objects that other hosts wrote.
func (l *loop) Refresh() {
	changed, _ := l.store.TakeNews()
	l.findLost() // first, because pods wait until lost writes are placed
	l.ApplyAll(changed)
}

// ApplyAll applies stored objects, deleted ones first: an object that still exists brings back its deleted namespace. An
// object that cannot be read is reported and left alone.
func (l *loop) ApplyAll(list []cluster.Object) {
	for _, deleted := range []bool{true, false} {
		for _, o := range list {
			if o.Deleted != deleted {
				continue
			}
			if err := l.Apply(o); err != nil {
				l.warn("UnreadableObject", err)
				l.unreadable[o.Key] = err
			}
		}
	}
	l.deleteEmptiedNamespaces()
}

// Apply applies one stored object (or its tombstone) to the loop's state and the cache.
func (l *loop) Apply(o cluster.Object) error {
	delete(l.unreadable, o.Key)
	if name, ok := nodes.OfKey(o.Key); ok {
		l.applyReport(name)
		return nil
	}
	if name, node, ok := objects.Excludes(o.Key); ok {
		l.applyExclusion(name, node)
		return nil
	}
	if name, ok := objects.StagedBy(o.Key); ok {
		l.applyStage(name)
		return nil
	}
	if name, ok := objects.ImagesOf(o.Key); ok {
		return l.applyImages(name)
	}
	if objects.IsRevocation(o.Key) {
		return nil // refuseCaller reads the store
	}
	if o.Key == objects.LevelKey {
		l.applyLevel(o)
		return nil
	}
	if o.Key == objects.HashKey {
		return nil
	}
	ref, err := objects.RefOf(o.Key)
	if err != nil {
		return err
	}
	if o.Deleted {
		l.applyDeletion(ref)
		return nil
	}
	if o.Withheld {
		l.applyWithheld(ref)
		return nil
	}
	object, b, err := objects.Read(o)
	if err != nil {
		return err
	}
	if ref.Namespace != "" {
		l.ensureNamespace(ref.Namespace)
	}
	switch object := object.(type) {
	case *appsv1.DaemonSet:
		l.applyDaemonSet(object, b)
	case *corev1.Node:
		n := l.nodeEntry(object.Name)
		n.Written = object
		l.publishNode(n)
	case *corev1.Namespace:
		object.Status.Phase = corev1.NamespaceActive
		l.cache.Set(resources[ref.Kind], object)
	default:
		l.cache.Set(resources[ref.Kind], object.(api.Object))
		l.applyConfigChange(ref.Namespace)
	}
	return nil
}

// BeforePut sets the level of a new fleet.
func (l *loop) BeforePut() error { return l.founding.ensure() }

// BeforeCommit adds the digests of images to the writes of DaemonSets.
func (l *loop) BeforeCommit(writes []cluster.Write) []cluster.Write { return l.addImageWrites(writes) }

// applyConfigChange notifies the pods and DaemonSets that may use a changed ConfigMap or Secret: all of its namespace.
func (l *loop) applyConfigChange(namespace string) {
	l.contentsChanged()
	l.pods.ObjectsChanged(namespace)
	for name, d := range l.entries {
		if name.Namespace == namespace {
			d.viewStale, d.dirty = true, true
			l.publishRevisions(d)
		}
	}
}

func (l *loop) applyDaemonSet(object *appsv1.DaemonSet, b objects.Body) {
	d := l.entryOf(types.NamespacedName{Namespace: object.Namespace, Name: object.Name})
	for _, old := range d.revisions {
		if !hasRevision(b.Revisions, old.Name) {
			l.cache.Delete(resourceRevisions, old.Namespace, old.Name)
		}
	}
	if d.object != nil {
		object.Status = d.object.Status
	}
	d.object, d.revisions, d.shownGeneration, d.known = object, b.Revisions, int64(b.Since), true
	d.dirty, d.viewStale, d.classesStale, d.changedAt = true, true, true, l.now()
	d.contentsMissingReported = false
	l.invalidateNeeds()
	if err := l.applyImages(types.NamespacedName{Namespace: object.Namespace, Name: object.Name}); err != nil {
		l.warn("UnreadableObject", err)
	}
	l.publishRevisions(d)
	l.pods.Own(object)
	l.publishDaemonSet(d)
	l.otherPods.SetDaemonSet(object, b.Revisions)
	for _, w := range manifest.Warnings(object) {
		l.events.Record(events.ReferenceTo("apps/v1", "DaemonSet", object), corev1.EventTypeWarning, "FieldNotHonoured", w.Field+": "+w.Text)
	}
}

// publishRevisions publishes a DaemonSet's history. A ConfigMap or Secret that restarted the pods makes no revision; the current
// revision names it as a change cause.
func (l *loop) publishRevisions(d *entry) {
	for i, r := range d.revisions {
		if i == len(d.revisions)-1 && daemonset.RestartsOnConfig(d.object) {
			r = l.withRestart(r, d.object)
		}
		l.cache.Set(resourceRevisions, r)
	}
}

// withRestart returns a copy of a revision. Its change cause names the last change of a ConfigMap or Secret that restarted the pods.
func (l *loop) withRestart(r *appsv1.ControllerRevision, ds *appsv1.DaemonSet) *appsv1.ControllerRevision {
	var last cluster.Object
	for _, ref := range manifest.ConfigRefs(ds) {
		o, ok := l.store.Get(objects.Key(ref))
		if changed := o.Version.Generation > o.Birth; ok && changed && o.Time.After(r.CreationTimestamp.Time) && o.Time.After(last.Time) {
			last = o
		}
	}
	r = r.DeepCopy()
	if last.Key == "" {
		return r
	}
	const cause = "kubernetes.io/change-cause"
	text := fmt.Sprintf("%s changed at %s", last.Key, last.Time.UTC().Format(time.RFC3339))
	if own := r.Annotations[cause]; own != "" {
		text = own + "; " + text
	}
	metav1.SetMetaDataAnnotation(&r.ObjectMeta, cause, text)
	return r
}

// publishDaemonSet puts the DaemonSet with its status into the cache. It shows generations of the spec: a version that only changed a
// label has the same generation as the one before.
func (l *loop) publishDaemonSet(d *entry) {
	shown := d.object.DeepCopy()
	shown.Generation, shown.Status.ObservedGeneration = d.shownGeneration, min(d.shownGeneration, d.object.Status.ObservedGeneration)
	l.completeStatus(shown, currentRevision(d.revisions))
	l.cache.Set(resources[manifest.KindDaemonSet], shown)
}

// applyDeletion removes a deleted object from the cache. The loop keeps a DaemonSet until its pods are gone.
func (l *loop) applyDeletion(ref manifest.Ref) {
	if ref.Kind == manifest.KindNamespace && l.keepUsedNamespace(ref.Name) {
		return
	}
	if ref.Kind != manifest.KindNode { // a Node exists as long as its host
		l.publishTerminating(ref)
	}
	switch ref.Kind {
	case manifest.KindDaemonSet:
		d := l.entryOf(types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name})
		for _, r := range d.revisions {
			l.cache.Delete(resourceRevisions, r.Namespace, r.Name)
		}
		l.invalidateNeeds()
		l.wavesAt.set(types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}, daemonset.Position{})
		l.digests.set(types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}, objects.Images{})
		d.object, d.revisions, d.known, d.dirty, d.classesStale = nil, nil, true, true, true // otherPods keeps it: other hosts may still have pods
	case manifest.KindNode:
		n := l.nodeEntry(ref.Name)
		n.Written = nil
		l.publishNode(n)
	case manifest.KindConfigMap, manifest.KindSecret:
		l.applyConfigChange(ref.Namespace)
	case manifest.KindNamespace:
		l.stopBarePods(ref.Name)
	}
}

// entryOf returns the loop's entry for a name, and creates it if there is none.
func (l *loop) entryOf(name types.NamespacedName) *entry {
	d, ok := l.entries[name]
	if !ok {
		memory, err := l.state.Recall(name.String())
		if err != nil {
			l.log.Warn("the memory of past failures and of the rollout is damaged; what is missing begins anew", "daemonset", name, "error", err)
		}
		d = &entry{statusUnit: name.String(), memory: memory, classesStale: true}
		ref := manifest.Ref{Kind: manifest.KindDaemonSet, Namespace: name.Namespace, Name: name.Name}
		if o, ok := l.store.Get(objects.Key(ref)); ok && o.Deleted {
			d.known, d.dirty = true, true // a host's status arrived late: the entry goes when the host withdraws it
		}
		d.acknowledged = d.memory.Said
		if !d.memory.Rollout.Since.IsZero() && !d.memory.Rollout.Stuck {
			d.memory.Rollout.Since = l.now() // the time without an agent does not count against the progress deadline
		}
		l.entries[name] = d
	}
	return d
}

// ensureNamespace publishes a namespace that nobody wrote: those that every cluster has, and those that other objects use.
func (l *loop) ensureNamespace(name string) {
	if ns, ok := l.cache.Get(resources[manifest.KindNamespace], "", name); ok && ns.GetDeletionTimestamp() == nil {
		return
	}
	l.publishImplicitNamespace(name)
}

// publishImplicitNamespace publishes a namespace as it is without a Namespace object.
func (l *loop) publishImplicitNamespace(name string) {
	ns := &corev1.Namespace{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Namespace"},
		ObjectMeta: metav1.ObjectMeta{
			Name: name, UID: daemonset.UID(manifest.KindNamespace, "", name, 0), CreationTimestamp: l.node.Report.Created,
			Labels: map[string]string{corev1.LabelMetadataName: name},
		},
		Status: corev1.NamespaceStatus{Phase: corev1.NamespaceActive},
	}
	l.cache.Set(resources[manifest.KindNamespace], ns)
}

func hasRevision(list []*appsv1.ControllerRevision, name string) bool {
	for _, r := range list {
		if r.Name == name {
			return true
		}
	}
	return false
}
