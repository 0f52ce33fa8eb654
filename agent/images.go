package agent

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/events"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/internal/pods"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/runtime"
)

// This file lets all hosts run the same image of a revision, whatever its tag names later. A door finds out which one when the revision is
// written (imageresolve.go), and tells the others (objects.Images).

// localLookupTimeout is the time limit for asking this host's containerd before a DaemonSet is written, and how long its answer counts.
const localLookupTimeout = 2 * time.Second

// digestCache has what the tags of the fleet's revisions mean, for the loop and the pods' workers.
type digestCache struct {
	loop *loop

	mu          sync.Mutex
	byDaemonSet map[types.NamespacedName]objects.Images
	changed     chan struct{} // closed at the next change
	local       map[string]localImage

	allSupport atomic.Bool // no host is heard whose release does not know fleetlevel.Tags
}

// localImage is the image that a reference named on this host a moment ago.
type localImage struct {
	runtime.ResolvedImage
	at time.Time
}

func newDigestCache(l *loop) *digestCache {
	i := &digestCache{loop: l, byDaemonSet: map[types.NamespacedName]objects.Images{}, changed: make(chan struct{}), local: map[string]localImage{}}
	i.allSupport.Store(l.knownLevel >= fleetlevel.Tags)
	return i
}

func (i *digestCache) get(name types.NamespacedName) objects.Images {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.byDaemonSet[name]
}

func (i *digestCache) set(name types.NamespacedName, images objects.Images) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.byDaemonSet[name] = images; len(images.Revisions) == 0 {
		delete(i.byDaemonSet, name)
	}
	close(i.changed)
	i.changed = make(chan struct{})
}

// isEnabled reports whether the fleet stores what tags mean. It does so as soon as all hosts know that.
func (i *digestCache) isEnabled() bool { return i.isRequired() || i.allSupport.Load() }

func (i *digestCache) isRequired() bool { return i.loop.fleet.level.Load() >= fleetlevel.Images }

// checkPinningSupport notes whether all hosts that are heard use what is stored. A host that has not said what it is does not count. When all do, the
// doors find out what the tags of the present revisions mean.
func (l *loop) checkPinningSupport() {
	if l.digests.isRequired() {
		return
	}
	all := l.knownLevel >= fleetlevel.Tags
	for name, m := range l.members {
		if n := l.nodeEntry(name); m.Alive && n != l.node && l.inFleet(name) && n.Report.Info.Architecture != "" && n.Report.Level < fleetlevel.Tags {
			all = false
			break
		}
	}
	if l.digests.allSupport.Swap(all) != all && all && l.fleet.selfIsDoor() {
		l.planAll()
	}
}

// Digest implements pod.Tags.
func (i *digestCache) Digest(p *corev1.Pod, ref string) (digest string, known bool) {
	digest, known, _ = i.digest(p, ref)
	return digest, known
}

// digest returns what a reference of a pod means, as Digest does, and a channel that is closed when that may change.
func (i *digestCache) digest(p *corev1.Pod, ref string) (digest string, known bool, changed <-chan struct{}) {
	revision := p.Labels[appsv1.ControllerRevisionHashLabelKey]
	if metav1.GetControllerOf(p) == nil || revision == "" || hasDigest(ref) {
		return "", true, nil
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	digests := i.byDaemonSet[pods.Owner(p)].Of(revision)
	if digests == nil && !i.isRequired() {
		return "", true, nil // it was written beside hosts that do not know this
	}
	if digest, known = digests[ref]; digest == objects.ToBeAsked {
		digest, known = "", false
	}
	return digest, known, i.changed
}

// Await implements pod.Tags.
func (i *digestCache) Await(ctx context.Context, p *corev1.Pod, ref string) string {
	for {
		digest, known, changed := i.digest(p, ref)
		if known {
			return digest
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ""
		}
	}
}

// Found implements pod.Tags. If no door could tell what the tag means, the first one that has an image for its own pod decides.
func (i *digestCache) Found(p *corev1.Pod, ref, digest string) {
	if before, known, changed := i.digest(p, ref); changed == nil || !known || before != objects.NobodyKnows || !i.loop.fleet.selfIsDoor() {
		return
	}
	go func() {
		_ = i.loop.do(context.Background(), func() error { // fails when the agent ends
			i.loop.storeLookups(pods.Owner(p), p.Labels[appsv1.ControllerRevisionHashLabelKey], confirmedLookups(map[string]string{ref: digest}))
			return nil
		})
	}()
}

// Throttled implements pod.TagLookups.
func (i *digestCache) Throttled(p *corev1.Pod, ref string) error {
	f := i.get(pods.Owner(p)).Failures(p.Labels[appsv1.ControllerRevisionHashLabelKey])[ref]
	if f.Wait(i.loop.now()) == 0 {
		return nil
	}
	return fmt.Errorf("waiting for the registry's Retry-After: %s: %s", f.Host, f.Message)
}

// AllowsLocalCopy implements pod.TagLookups. A local copy may be older than an image that the DaemonSet has run.
func (i *digestCache) AllowsLocalCopy(p *corev1.Pod, ref string) bool {
	images := i.get(pods.Owner(p))
	f, failed := images.Failures(p.Labels[appsv1.ControllerRevisionHashLabelKey])[ref]
	return metav1.GetControllerOf(p) == nil || f.Fallback || images.Latest(ref) == "" && (!failed || f.Unreachable)
}

// prefetchLocal asks containerd what the tags of a DaemonSet name on this host, so that the loop need not wait for that when it writes the DaemonSet.
func (i *digestCache) prefetchLocal(ctx context.Context, ds *appsv1.DaemonSet) {
	if !i.isEnabled() || !i.loop.fleet.selfIsDoor() || !i.loop.containerdUp.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, localLookupTimeout)
	defer cancel()
	now := i.loop.now()
	found := map[string]localImage{}
	for ref := range tagsOf(&ds.Spec.Template) {
		if image, err := i.loop.runtime.ResolveImage(ctx, runtime.ImageRequest{Ref: ref, Policy: runtime.PullNever}); err == nil && !image.Imported {
			found[ref] = localImage{image, now}
		}
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	maps.DeleteFunc(i.local, func(_ string, s localImage) bool { return now.Sub(s.at) > localLookupTimeout })
	maps.Copy(i.local, found)
}

// localImage returns what look found for a reference.
func (i *digestCache) localImage(ref string) runtime.ResolvedImage {
	i.mu.Lock()
	defer i.mu.Unlock()
	if s := i.local[ref]; i.loop.now().Sub(s.at) <= localLookupTimeout {
		return s.ResolvedImage
	}
	return runtime.ResolvedImage{}
}

func hasDigest(ref string) bool { return strings.Contains(ref, "@") }

// tagsOf returns the references of a template that may mean other images at another time, with their pull policies. With policy Never a host
// uses what somebody has put there.
func tagsOf(template *corev1.PodTemplateSpec) map[string]corev1.PullPolicy {
	template = template.DeepCopy()
	manifest.DefaultTemplate(template)
	tags := map[string]corev1.PullPolicy{}
	add := func(ref string, policy corev1.PullPolicy) {
		if ref != "" && !hasDigest(ref) && policy != corev1.PullNever && tags[ref] != corev1.PullAlways {
			tags[ref] = policy
		}
	}
	for _, c := range slices.Concat(template.Spec.InitContainers, template.Spec.Containers) {
		add(c.Image, c.ImagePullPolicy)
	}
	for _, v := range template.Spec.Volumes {
		if v.Image != nil {
			add(v.Image.Reference, v.Image.PullPolicy)
		}
	}
	return tags
}

// applyImages takes up what the tags of a DaemonSet mean. What is stored of an earlier DaemonSet of the name does not count.
func (l *loop) applyImages(name types.NamespacedName) error {
	o, there := l.store.Get(objects.ImagesKey(name))
	ds, _ := l.store.Get(objects.Key(manifest.Ref{Kind: manifest.KindDaemonSet, Namespace: name.Namespace, Name: name.Name}))
	if !there || ds.Deleted || objects.ImagesAreOlder(o.Version, ds.Birth) {
		l.digests.set(name, objects.Images{})
		return nil
	}
	images, err := objects.ReadImages(o)
	if err != nil {
		return err
	}
	before := l.digests.get(name)
	l.digests.set(name, images)
	d, ok := l.entries[name]
	if !ok || d.object == nil {
		return nil
	}
	revision := currentRevision(d.revisions)
	now, was := imagesOfRevision(images, revision), imagesOfRevision(before, revision)
	if n, ok := l.nodes[o.Origin]; ok && n != l.node && n.Report.Level < levelLookupFailures && d.resolving.revision == revision && len(now.failures) == 0 {
		doubtDigests(&d.resolving, was, now)
	}
	if d.resolving.done = false; now.digests == nil || len(now.failures)+len(d.resolving.doubted) > 0 {
		d.dirty = true // two doors wrote at the same time and the other one's revision lost, or a lookup is to be retried
	}
	l.publishDaemonSet(d)
	c := now.condition()
	if !maps.Equal(now.digests, was.digests) {
		l.pods.ImagesChanged(name)
	} else if c.Reason == was.condition().Reason {
		return nil
	}
	if was.digests != nil && c.Reason != "" && o.Origin == l.node.Name && !l.startedAt.IsZero() && o.Time.After(l.startedAt) { // what was known at once is no news
		kind, reason := corev1.EventTypeNormal, string(conditionImages)
		if len(now.failures) > 0 {
			kind, reason = corev1.EventTypeWarning, c.Reason
		}
		l.events.Record(events.ReferenceTo("apps/v1", "DaemonSet", d.object), kind, reason, c.Message)
	}
	return nil
}

// addImageWrites adds to writes of DaemonSets what their tags mean, as far as that is known without asking a registry. Then no host has to wait for
// it. For the others it says that the revision has such tags.
func (l *loop) addImageWrites(writes []cluster.Write) []cluster.Write {
	for _, w := range writes {
		ref, err := objects.RefOf(w.Key)
		if err != nil || ref.Kind != manifest.KindDaemonSet || w.Deleted {
			continue
		}
		if !l.digests.isEnabled() && len(l.digests.get(types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}).Revisions) == 0 {
			continue
		}
		object, b, err := objects.Read(cluster.Object{Key: w.Key, Body: w.Body})
		if err != nil {
			continue // the write was made of an object
		}
		if ds, ok := object.(*appsv1.DaemonSet); ok {
			writes = append(writes, l.imageWritesFor(w, ds, currentRevision(b.Revisions))...)
		}
	}
	return writes
}

func (l *loop) imageWritesFor(w cluster.Write, ds *appsv1.DaemonSet, revision string) []cluster.Write {
	name := types.NamespacedName{Namespace: ds.Namespace, Name: ds.Name}
	h := newImageHistory(l, l.digests.get(name), l.entries[name])
	if current := currentRevision(h.revisions); current != "" && current != revision {
		h.images = h.images.ReplacedBy(revision, h.unusable())
	}
	next := h.images
	if digests, unresolved := l.digests.knownAtOnce(h, revision, &ds.Spec.Template); unresolved {
		next = next.WithoutNext().With(revision, digests)
	} else if len(next.Revisions) == 0 || reflect.DeepEqual(next, l.digests.get(name)) {
		return nil
	}
	stored, _ := l.store.Get(w.Key)
	generation := stored.Version.Generation + 1
	if w.Version != nil {
		generation = w.Version.Generation
	}
	images, err := l.imagesWrite(name, generation, next, w.Author)
	if err != nil {
		l.reportFailure("ImagesNotResolved", err)
		return nil
	}
	return []cluster.Write{images}
}

// knownAtOnce returns the digests of a revision that need no lookup. unresolved is false if all its tags have been looked up before.
func (i *digestCache) knownAtOnce(h imageHistory, revision string, template *corev1.PodTemplateSpec) (digests map[string]string, unresolved bool) {
	digests = map[string]string{}
	for ref, policy := range tagsOf(template) {
		digest, stored := h.images.Of(revision)[ref]
		if stored && digest != objects.ToBeAsked {
			continue
		}
		unresolved = true
		switch before := h.previous(ref, revision); {
		case h.images.Next(ref) != "":
			digests[ref] = h.images.Next(ref) // it was imported, or a door restarts the DaemonSet for it
		case policy == corev1.PullAlways || stored:
		case before.dropped, before.digest != "" && h.cannotPull() && !h.imported(ref, before.digest):
			digests[ref] = objects.ToBeAsked
		case before.digest != "":
			digests[ref] = before.digest
		case i.localImage(ref).Digest != "":
			digests[ref] = i.localImage(ref).Digest
		}
	}
	return digests, unresolved
}

func (l *loop) imagesWrite(name types.NamespacedName, generation uint64, images objects.Images, author string) (cluster.Write, error) {
	stored, _ := l.store.Get(objects.ImagesKey(name))
	return images.Write(name, generation, stored.Version, author)
}

// writeImages stores what tags mean.
func (l *loop) writeImages(name types.NamespacedName, generation uint64, images objects.Images, author string) {
	w, err := l.imagesWrite(name, generation, images, author)
	if err == nil {
		err = l.commit([]cluster.Write{w})
	}
	if err != nil {
		l.reportFailure("ImagesNotResolved", fmt.Errorf("the hosts may run different images of DaemonSet %s: %w", name, err))
	}
}
