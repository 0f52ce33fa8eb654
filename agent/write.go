package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/events"
	"github.com/picketd/picket/agent/internal/nodes"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/internal/pods"
	"github.com/picketd/picket/agent/internal/quota"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
)

// routeWrite carries out one change from the API: it checks the preconditions, saves the change, publishes it and returns the object.
func (l *loop) routeWrite(w api.Write) (written api.Object, err error) {
	err = l.retryOnConflict(func() error {
		written, err = l.tryWrite(w)
		return err
	})
	return written, err
}

func (l *loop) tryWrite(w api.Write) (api.Object, error) {
	if w.Resource == resourceLeases {
		return l.writeLease(w)
	}
	current, exists := l.cache.Get(w.Resource, w.Namespace, w.Name)
	if !exists && w.Resource == nodes.Resource && w.Object == nil && l.hasLeft(w.Name) {
		current, exists = l.fullNode(w.Name).Compose(), true
	}
	if err := checkPreconditions(w, current, exists); err != nil {
		return nil, err
	}
	var err error
	switch {
	case w.Resource == pods.Resource:
		return l.writePod(w, current)
	case w.Resource == events.Resource:
		return l.writeEvent(w)
	case w.Resource == nodes.Resource:
		err = l.writeNode(w)
	case w.Object == nil:
		err = l.deleteObject(w, current)
	default:
		err = l.writeObject(w)
	}
	if err != nil {
		return nil, asStatus(err)
	}
	if w.DryRun && w.Object != nil {
		return w.Object, nil
	}
	if w.Object == nil {
		return current, nil
	}
	now, ok := l.cache.Get(w.Resource, w.Namespace, w.Name)
	if !ok {
		return nil, apierrors.NewInternalError(fmt.Errorf("%s %s was written but is not shown", w.Resource, w.Name))
	}
	return now, nil
}

// writeEvent carries out a write of an event, which stays on this host.
func (l *loop) writeEvent(w api.Write) (api.Object, error) {
	event, ok := w.Object.(*corev1.Event)
	switch {
	case !ok:
		return nil, apierrors.NewMethodNotSupported(w.Resource, "delete")
	case w.DryRun:
		return w.Object, nil
	}
	return l.events.Keep(event)
}

func checkPreconditions(w api.Write, current api.Object, exists bool) error {
	switch {
	case w.Create && exists:
		return apierrors.NewAlreadyExists(w.Resource, w.Name)
	case !w.Create && !exists:
		return apierrors.NewNotFound(w.Resource, w.Name)
	case !exists:
		return nil
	case w.Object != nil && w.Resource != pods.Resource && current.GetDeletionTimestamp() != nil:
		return apierrors.NewConflict(w.Resource, w.Name, errors.New("it was deleted and ends with its last pod; try again when it is gone"))
	case w.UID != "" && w.UID != current.GetUID():
		return apierrors.NewConflict(w.Resource, w.Name, fmt.Errorf("precondition failed: UID in precondition: %s, UID in object meta: %s", w.UID, current.GetUID()))
	case w.ResourceVersion != "" && w.ResourceVersion != current.GetResourceVersion():
		return apierrors.NewConflict(w.Resource, w.Name, errors.New("the object has been modified; please apply your changes to the latest version and try again"))
	}
	return nil
}

// asStatus converts errors, for example of a full or read-only disk, to answers that a kubectl user understands.
func asStatus(err error) error {
	var status apierrors.APIStatus
	var tooLarge *cluster.TooLargeError
	var forbidden *cluster.NotPermittedError
	switch {
	case errors.As(err, &status), errors.Is(err, cluster.ErrUnseen):
		return err
	case errors.As(err, &tooLarge):
		return apierrors.NewRequestEntityTooLargeError(tooLarge.Error())
	case errors.As(err, &forbidden):
		return &apierrors.StatusError{ErrStatus: metav1.Status{
			Status: metav1.StatusFailure, Code: http.StatusForbidden, Reason: metav1.StatusReasonForbidden, Message: forbidden.Error(),
		}}
	}
	return apierrors.NewInternalError(fmt.Errorf("nothing was changed: %w", err))
}

func (l *loop) writeObject(w api.Write) error {
	object, ok := w.Object.(manifest.Object)
	if !ok || resources[object.GetObjectKind().GroupVersionKind().Kind] != w.Resource {
		return apierrors.NewMethodNotSupported(w.Resource, "write")
	}
	if w.DryRun {
		write, err := l.prepareWrite(w.Author, object)
		if err != nil {
			return nil // only the quota is tried: any host answers a dry run, also one that could not write the object
		}
		return quota.Of(l.store).Add(write)
	}
	return l.putObjects(w.Author, object)
}

// deleteObject writes tombstones: for the object, and for a namespace also for everything in it.
func (l *loop) deleteObject(w api.Write, current api.Object) error {
	kind := current.GetObjectKind().GroupVersionKind().Kind
	if _, kept := resources[kind]; !kept {
		return apierrors.NewMethodNotSupported(w.Resource, "delete")
	}
	refs := []manifest.Ref{{Kind: kind, Namespace: w.Namespace, Name: w.Name}}
	if kind == manifest.KindNamespace {
		if slices.Contains([]string{metav1.NamespaceDefault, metav1.NamespaceSystem, metav1.NamespacePublic}, w.Name) {
			return apierrors.NewForbidden(w.Resource, w.Name, errors.New("this namespace may not be deleted"))
		}
		refs = append(refs, l.contentsOf(w.Name)...)
	}
	if w.DryRun {
		return nil
	}
	if current.GetDeletionTimestamp() != nil {
		return nil // it is being deleted already
	}
	var writes []cluster.Write
	for _, ref := range refs { // a namespace that was never stored gets a tombstone too, because other hosts show it as well
		previous, _ := l.store.Get(objects.Key(ref))
		writes = append(writes, cluster.Write{Key: objects.Key(ref), Deleted: true, Author: w.Author, Past: objects.HistoryOf(previous), Seen: true})
	}
	if w.Foreground && kind == manifest.KindDaemonSet {
		l.terminating[refs[0]] = true
	}
	return l.commit(writes)
}

// contentsOf names every object kept in a namespace.
func (l *loop) contentsOf(namespace string) []manifest.Ref {
	var refs []manifest.Ref
	for _, o := range l.store.All() {
		if ref, err := objects.RefOf(o.Key); err == nil && !o.Deleted && ref.Namespace == namespace && isMergeable(o.Key) {
			refs = append(refs, ref)
		}
	}
	return refs
}

// putObjects saves objects, all or none, and publishes them.
func (l *loop) putObjects(author string, list ...manifest.Object) error {
	if err := l.objects.BeforePut(); err != nil {
		return err
	}
	writes, usage := make([]cluster.Write, 0, len(list)), quota.Of(l.store)
	for _, object := range list {
		w, err := l.prepareWrite(author, object)
		if err == nil {
			err = usage.Add(w)
		}
		if err != nil {
			return err
		}
		writes = append(writes, w)
	}
	return l.commit(writes)
}

// prepareWrite encodes an object for the store. A DaemonSet is stored together with its revision history, to which earlier revisions of a
// backup are added.
func (l *loop) prepareWrite(author string, object manifest.Object, earlier ...*appsv1.ControllerRevision) (cluster.Write, error) {
	ref := manifest.RefOf(object)
	previous, exists := l.store.Get(objects.Key(ref))
	b, err := objects.Body{Created: metav1.NewTime(l.now())}, error(nil)
	if exists && !previous.Deleted {
		if fields := objects.UnknownFields(previous); len(fields) > 0 {
			return cluster.Write{}, l.newerHosts(previous, fields).Refusal
		}
		if was, old, err := objects.Read(previous); err == nil {
			b.Created, b.Revisions = old.Created, withEarlier(old.Revisions, earlier)
			if objects.SameSpec(was, object) {
				b.Since = old.Since
			}
		}
	}
	if b.Object, err = manifest.Encode(object); err != nil {
		return cluster.Write{}, fmt.Errorf("cannot store %s: %w", ref, err)
	}
	if ds, ok := object.(*appsv1.DaemonSet); ok {
		if err := l.addHistory(&b, ds.DeepCopy()); err != nil {
			return cluster.Write{}, fmt.Errorf("cannot store %s: %w", ref, err)
		}
	}
	bytes, err := json.Marshal(b)
	if err != nil {
		return cluster.Write{}, fmt.Errorf("cannot store %s: %w", ref, err)
	}
	return cluster.Write{
		Key: objects.Key(ref), Body: bytes, Hash: l.versionHash(ref, previous, manifest.Hash(object)), Author: author,
		Content: manifest.AppliedHash(object), Past: objects.HistoryOf(previous).Before(object, author), Seen: true,
	}, nil
}

// addHistory updates the revisions in the body of a DaemonSet. The DaemonSet is stored with the template of its current revision, byte
// for byte, so that a host that can compare only the bytes does not take it for a new revision.
func (l *loop) addHistory(b *objects.Body, ds *appsv1.DaemonSet) (err error) {
	ref := manifest.RefOf(ds)
	ds.UID = daemonset.UID(ref.Kind, ref.Namespace, ref.Name, l.store.Birth(objects.Key(ref)))
	name := types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}
	b.Revisions = daemonset.NextHistoryDefaulted(l.judgeRevisions(name, b.Revisions), ds, l.revisionsOf(name), manifest.DefaultTemplate)
	for _, r := range b.Revisions {
		if r.CreationTimestamp.IsZero() {
			r.CreationTimestamp = metav1.NewTime(l.now())
		}
	}
	b.Object, err = daemonset.WithTemplate(b.Object, b.Revisions[len(b.Revisions)-1])
	return err
}

// judgeRevisions returns a DaemonSet's revisions, and notes on the current one how its rollout has gone so far.
func (l *loop) judgeRevisions(name types.NamespacedName, revisions []*appsv1.ControllerRevision) []*appsv1.ControllerRevision {
	d, ok := l.entries[name]
	if !ok || d.object == nil {
		return revisions
	}
	l.refreshView(name, d)
	return daemonset.JudgeInWaves(revisions, d.object, l.decisiveStatuses(d), d.common.Stage)
}

// commit saves writes in one transaction, sends the stored objects to other hosts, and publishes them.
func (l *loop) commit(writes []cluster.Write) error {
	if len(writes) == 0 {
		return nil
	}
	if err := l.checkWritable(writes[0].Key); err != nil {
		return err
	}
	stored, err := l.store.PutAll(l.objects.BeforeCommit(writes))
	if err != nil {
		return err
	}
	l.fleet.send(stored)
	for _, o := range stored {
		if err := l.objects.Apply(o); err != nil {
			return err
		}
	}
	return nil
}

// maxNewerHosts limits how many hosts are asked to write an object with fields that this host does not know.
const maxNewerHosts = 3

// newer implements api.Options.Newer. It returns nil if this host knows all fields of an object. Otherwise this host must not write
// the object, and newer returns the hosts that can.
func (b *backend) newer(ctx context.Context, resource schema.GroupResource, namespace, name string) (newer *api.Newer, err error) {
	l := b.loop
	for kind, r := range resources {
		if r != resource {
			continue
		}
		o, _ := l.store.Get(objects.Key(manifest.Ref{Kind: kind, Namespace: namespace, Name: name}))
		if fields := objects.UnknownFields(o); len(fields) > 0 {
			return newer, l.do(ctx, func() error { newer = l.newerHosts(o, fields); return nil })
		}
	}
	return nil, nil
}

// newerHosts returns the hosts that can write an object with fields that this host does not know: first the host that wrote it, then
// others that run another release. It leaves out hosts of the first release (level 0), which would delete the fields.
func (l *loop) newerHosts(o cluster.Object, fields []string) *api.Newer {
	ref, _ := objects.RefOf(o.Key)
	own, install := l.node.Report.Info.KubeletVersion, "the release that wrote them"
	var hosts []string
	for name, n := range l.nodes {
		if name != l.node.Name && n.Report.Level > 0 && n.Report.Info.KubeletVersion != own && l.members[name].Alive {
			hosts = append(hosts, name)
		}
	}
	slices.Sort(hosts)
	if i := slices.Index(hosts, o.Origin); i > 0 {
		hosts[0], hosts[i] = hosts[i], hosts[0]
	}
	if origin, ok := l.nodes[o.Origin]; ok && origin.Report.Info.KubeletVersion != own {
		install = fmt.Sprintf("%s, which %s has", origin.Report.Info.KubeletVersion, o.Origin)
	}
	return &api.Newer{Hosts: hosts[:min(len(hosts), maxNewerHosts)], Refusal: &apierrors.StatusError{ErrStatus: metav1.Status{
		Status: metav1.StatusFailure, Code: http.StatusServiceUnavailable, Reason: metav1.StatusReasonServiceUnavailable,
		Message: fmt.Sprintf("%s was not changed: picketd %s on %s does not know its fields %s and would delete them; install %s, or write through a host that has it",
			ref, own, l.node.Name, strings.Join(fields, ", "), install),
	}}}
}
