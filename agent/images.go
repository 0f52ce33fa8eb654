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

// lookWithin is the time limit for asking this host's containerd before a DaemonSet is written, and how long its answer counts.
const lookWithin = 2 * time.Second

// images has what the tags of the fleet's revisions mean, for the loop and the pods' workers.
type images struct {
	loop *loop

	mu      sync.Mutex
	known   map[types.NamespacedName]objects.Images
	changed chan struct{} // closed at the next change
	here    map[string]seenImage

	allKnow atomic.Bool // no host is heard whose release does not know fleetlevel.Tags
}

// seenImage is the image that a reference named on this host a moment ago.
type seenImage struct {
	runtime.ResolvedImage
	at time.Time
}

func newImages(l *loop) *images {
	i := &images{loop: l, known: map[types.NamespacedName]objects.Images{}, changed: make(chan struct{}), here: map[string]seenImage{}}
	i.allKnow.Store(l.known >= fleetlevel.Tags)
	return i
}

func (i *images) of(name types.NamespacedName) objects.Images {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.known[name]
}

func (i *images) set(name types.NamespacedName, images objects.Images) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.known[name] = images; len(images.Revisions) == 0 {
		delete(i.known, name)
	}
	close(i.changed)
	i.changed = make(chan struct{})
}

// on reports whether the fleet stores what tags mean. It does so as soon as all hosts know that.
func (i *images) on() bool { return i.raised() || i.allKnow.Load() }

func (i *images) raised() bool { return i.loop.fleet.level.Load() >= fleetlevel.Images }

// lookWhoKnows notes whether all hosts that are heard use what is stored. A host that has not said what it is does not count. When all do, the
// doors find out what the tags of the present revisions mean.
func (l *loop) lookWhoKnows() {
	if l.images.raised() {
		return
	}
	all := l.known >= fleetlevel.Tags
	for name, m := range l.members {
		if n := l.nodeNamed(name); m.Alive && n != l.node && l.inFleet(name) && n.Report.Info.Architecture != "" && n.Report.Level < fleetlevel.Tags {
			all = false
			break
		}
	}
	if l.images.allKnow.Swap(all) != all && all && l.fleet.door() {
		l.planAll()
	}
}

// Digest implements pod.Tags.
func (i *images) Digest(p *corev1.Pod, ref string) (digest string, known bool) {
	digest, known, _ = i.digest(p, ref)
	return digest, known
}

// digest returns what a reference of a pod means, as Digest does, and a channel that is closed when that may change.
func (i *images) digest(p *corev1.Pod, ref string) (digest string, known bool, changed <-chan struct{}) {
	revision := p.Labels[appsv1.ControllerRevisionHashLabelKey]
	if metav1.GetControllerOf(p) == nil || revision == "" || hasDigest(ref) {
		return "", true, nil
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	digests := i.known[pods.Owner(p)].Of(revision)
	if digests == nil && !i.raised() {
		return "", true, nil // it was written beside hosts that do not know this
	}
	if digest, known = digests[ref]; digest == objects.ToBeAsked {
		digest, known = "", false
	}
	return digest, known, i.changed
}

// Await implements pod.Tags.
func (i *images) Await(ctx context.Context, p *corev1.Pod, ref string) string {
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
func (i *images) Found(p *corev1.Pod, ref, digest string) {
	if before, known, changed := i.digest(p, ref); changed == nil || !known || before != objects.NobodyKnows || !i.loop.fleet.door() {
		return
	}
	go func() {
		_ = i.loop.do(context.Background(), func() error { // fails when the agent ends
			i.loop.resolved(pods.Owner(p), p.Labels[appsv1.ControllerRevisionHashLabelKey], confirmed(map[string]string{ref: digest}))
			return nil
		})
	}()
}

// Throttled implements pod.TagLookups.
func (i *images) Throttled(p *corev1.Pod, ref string) error {
	f := i.of(pods.Owner(p)).Failures(p.Labels[appsv1.ControllerRevisionHashLabelKey])[ref]
	if f.Wait(i.loop.now()) == 0 {
		return nil
	}
	return fmt.Errorf("waiting for the registry's Retry-After: %s: %s", f.Host, f.Message)
}

// AllowsLocalCopy implements pod.TagLookups. A local copy may be older than an image that the DaemonSet has run.
func (i *images) AllowsLocalCopy(p *corev1.Pod, ref string) bool {
	images := i.of(pods.Owner(p))
	f, failed := images.Failures(p.Labels[appsv1.ControllerRevisionHashLabelKey])[ref]
	return metav1.GetControllerOf(p) == nil || f.Fallback || images.Latest(ref) == "" && (!failed || f.Unreachable)
}

// look asks containerd what the tags of a DaemonSet name on this host, so that the loop need not wait for that when it writes the DaemonSet.
func (i *images) look(ctx context.Context, ds *appsv1.DaemonSet) {
	if !i.on() || !i.loop.fleet.door() || !i.loop.containerdUp.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, lookWithin)
	defer cancel()
	now := i.loop.now()
	found := map[string]seenImage{}
	for ref := range tagsOf(&ds.Spec.Template) {
		if image, err := i.loop.runtime.ResolveImage(ctx, runtime.ImageRequest{Ref: ref, Policy: runtime.PullNever}); err == nil && !image.Imported {
			found[ref] = seenImage{image, now}
		}
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	maps.DeleteFunc(i.here, func(_ string, s seenImage) bool { return now.Sub(s.at) > lookWithin })
	maps.Copy(i.here, found)
}

// seen returns what look found for a reference.
func (i *images) seen(ref string) runtime.ResolvedImage {
	i.mu.Lock()
	defer i.mu.Unlock()
	if s := i.here[ref]; i.loop.now().Sub(s.at) <= lookWithin {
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

// showImages takes up what the tags of a DaemonSet mean. What is stored of an earlier DaemonSet of the name does not count.
func (l *loop) showImages(name types.NamespacedName) error {
	o, there := l.store.Get(objects.ImagesKey(name))
	ds, _ := l.store.Get(objects.Key(manifest.Ref{Kind: manifest.KindDaemonSet, Namespace: name.Namespace, Name: name.Name}))
	if !there || ds.Deleted || objects.ImagesAreOlder(o.Version, ds.Birth) {
		l.images.set(name, objects.Images{})
		return nil
	}
	images, err := objects.ReadImages(o)
	if err != nil {
		return err
	}
	before := l.images.of(name)
	l.images.set(name, images)
	d, ok := l.daemonSets[name]
	if !ok || d.object == nil {
		return nil
	}
	revision := currentRevision(d.revisions)
	now, was := showRevision(images, revision), showRevision(before, revision)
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
	if was.digests != nil && c.Reason != "" && o.Origin == l.node.Name && !l.born.IsZero() && o.Time.After(l.born) { // what was known at once is no news
		kind, reason := corev1.EventTypeNormal, string(conditionImages)
		if len(now.failures) > 0 {
			kind, reason = corev1.EventTypeWarning, c.Reason
		}
		l.events.Record(events.ReferenceTo("apps/v1", "DaemonSet", d.object), kind, reason, c.Message)
	}
	return nil
}

// withImages adds to writes of DaemonSets what their tags mean, as far as that is known without asking a registry. Then no host has to wait for
// it. For the others it says that the revision has such tags.
func (l *loop) withImages(writes []cluster.Write) []cluster.Write {
	for _, w := range writes {
		ref, err := objects.RefOf(w.Key)
		if err != nil || ref.Kind != manifest.KindDaemonSet || w.Deleted {
			continue
		}
		if !l.images.on() && len(l.images.of(types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}).Revisions) == 0 {
			continue
		}
		object, b, err := objects.Read(cluster.Object{Key: w.Key, Body: w.Body})
		if err != nil {
			continue // the write was made of an object
		}
		if ds, ok := object.(*appsv1.DaemonSet); ok {
			writes = append(writes, l.imagesWith(w, ds, currentRevision(b.Revisions))...)
		}
	}
	return writes
}

func (l *loop) imagesWith(w cluster.Write, ds *appsv1.DaemonSet, revision string) []cluster.Write {
	name := types.NamespacedName{Namespace: ds.Namespace, Name: ds.Name}
	h := newImageHistory(l, l.images.of(name), l.daemonSets[name])
	if current := currentRevision(h.revisions); current != "" && current != revision {
		h.images = h.images.ReplacedBy(revision, h.unusable())
	}
	next := h.images
	if digests, unresolved := l.images.knownAtOnce(h, revision, &ds.Spec.Template); unresolved {
		next = next.WithoutNext().With(revision, digests)
	} else if len(next.Revisions) == 0 || reflect.DeepEqual(next, l.images.of(name)) {
		return nil
	}
	stored, _ := l.store.Get(w.Key)
	generation := stored.Version.Generation + 1
	if w.Version != nil {
		generation = w.Version.Generation
	}
	images, err := l.imagesWrite(name, generation, next, w.Author)
	if err != nil {
		l.failed("ImagesNotResolved", err)
		return nil
	}
	return []cluster.Write{images}
}

// knownAtOnce returns the digests of a revision that need no lookup. unresolved is false if all its tags have been looked up before.
func (i *images) knownAtOnce(h imageHistory, revision string, template *corev1.PodTemplateSpec) (digests map[string]string, unresolved bool) {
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
		case i.seen(ref).Digest != "":
			digests[ref] = i.seen(ref).Digest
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
		l.failed("ImagesNotResolved", fmt.Errorf("the hosts may run different images of DaemonSet %s: %w", name, err))
	}
}
