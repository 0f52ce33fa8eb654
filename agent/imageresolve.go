package agent

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/events"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/internal/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/runtime"
)

// This file decides when a door looks up the tags of the current revision, and stores the results. A door retries until the registry has
// confirmed a digest and a host has run it.

const (
	// resolveAfter is how long a door waits for each one that is to ask the registry before it.
	resolveAfter = 5 * time.Second
	// The pause before a retry doubles from resolveAgain to resolveAgainMax, like that of a kubelet's pull. The second door pauses twice as
	// long, the third three times as long and so on, so that 500 doors cost the registry no more than seven.
	resolveAgain    = 10 * time.Second
	resolveAgainMax = 5 * time.Minute
	// levelLookupFailures is the level of the doors that store objects.LookupFailure.
	levelLookupFailures = 7
	// annotationRestartedAt is what `kubectl rollout restart` writes into the pod template.
	annotationRestartedAt = "kubectl.kubernetes.io/restartedAt"
)

// resolving is a door's progress with the tags of the current revision.
type resolving struct {
	revision string
	since    time.Time       // when the revision was first seen, or the last attempt ended
	pause    time.Duration   // before the next retry
	doubted  map[string]bool // by reference, see tagState
	asking   bool
	done     bool // all digests are final, and have worked on a host
}

// recordAttempt starts the pause before the next retry.
func recordAttempt(r *resolving, now time.Time, retry bool) {
	if r.since = now; retry {
		r.pause = min(2*r.pause, resolveAgainMax)
	}
}

// doubtDigests records the digests that a door below levelLookupFailures has stored while a lookup was failing or in progress here.
func doubtDigests(r *resolving, before, after revisionImages) {
	for ref, digest := range after.digests {
		_, failed := before.failures[ref]
		if r.doubted != nil && objects.IsDigest(digest) && (failed || r.asking && !objects.IsDigest(before.digests[ref])) {
			r.doubted[ref] = true
		}
	}
}

// tagResolver looks up the tags of one DaemonSet's current revision. Its methods run in the loop.
type tagResolver struct {
	loop *loop
	name types.NamespacedName
	d    *entry
}

// resolveImages looks up the tags of the current revision, if this host is a door and a lookup is due.
func (l *loop) resolveImages(ctx context.Context, name types.NamespacedName, d *entry, now time.Time) {
	revision := currentRevision(d.revisions)
	if !l.digests.isEnabled() && l.digests.get(name).Of(revision) == nil || revision == "" || l.checkWritable(anyKey) != nil {
		return
	}
	if d.resolving.revision != revision {
		d.resolving = resolving{revision: revision, since: now, pause: resolveAgain, doubted: map[string]bool{}}
	}
	if r := (tagResolver{l, name, d}); !d.resolving.asking && !d.resolving.done {
		if tags := r.due(now); len(tags) > 0 {
			r.start(ctx, tags)
		}
	}
}

// tags returns the state of all tags.
func (r tagResolver) tags() (list []tagState) {
	revision, images := currentRevision(r.d.revisions), r.loop.digests.get(r.name)
	for ref, policy := range tagsOf(&r.d.object.Spec.Template) {
		t := tagState{ref: ref, revision: revision, policy: policy}
		t.doubted = policy == corev1.PullAlways && r.d.resolving.revision == revision && r.d.resolving.doubted[ref]
		t.digest, t.stored = images.Of(revision)[ref]
		t.failure, t.failed = images.Failures(revision)[ref]
		list = append(list, t)
	}
	return list
}

func (r tagResolver) history() imageHistory {
	return newImageHistory(r.loop, r.loop.digests.get(r.name), r.d)
}

// due returns the tags to look up now. Otherwise it has the DaemonSet planned again when a lookup may be due. The door where the DaemonSet was
// written asks first, the others one after the other.
func (r tagResolver) due(now time.Time) []tagState {
	state, tags := &r.d.resolving, r.tags()
	var pause time.Duration
	switch {
	case len(tags) == 0:
		state.done = true
		return nil
	case slices.ContainsFunc(tags, tagState.isNew):
		tags = slices.DeleteFunc(tags, func(t tagState) bool { return !t.isNew() })
	case r.waits(now, state.since.Add(state.pause)):
		return nil
	default:
		if pause, tags = state.pause, r.toRetry(tags, now); len(tags) == 0 {
			return nil
		}
	}
	rank := time.Duration(r.doorsBefore())
	at := state.since.Add(pause + rank*max(pause, resolveAfter))
	for _, t := range tags {
		if wait := t.failure.Wait(now.Add(-rank * resolveAfter)); wait > 0 && now.Add(wait).After(at) {
			at = now.Add(wait)
		}
	}
	if r.waits(now, at) || !r.mayAsk(now) && r.waits(now, now.Add(time.Second)) {
		return nil
	}
	return tags
}

// waits reports whether a time is still to come, and has the DaemonSet planned again then.
func (r tagResolver) waits(now, until time.Time) bool {
	if now.Before(until) {
		r.d.wakeUpBy(until)
	}
	return now.Before(until)
}

// toRetry returns the tags whose digest is not final, or cannot be pulled.
func (r tagResolver) toRetry(tags []tagState, now time.Time) []tagState {
	h := r.history()
	unpullable := r.unpullable(h)
	if tags = slices.DeleteFunc(tags, func(t tagState) bool { return t.isFinal() && unpullable[t.ref] == "" }); len(tags) == 0 {
		state := &r.d.resolving
		if state.done = len(h.untried()) == 0; !state.done {
			recordAttempt(state, now, true)
			r.d.wakeUpBy(now.Add(state.pause))
		}
	}
	return tags
}

// unpullable returns the digests that no host runs while a host cannot pull, by reference: the tag may have been pushed again. It returns none
// after an undo, because the tag may still name the image that was undone.
func (r tagResolver) unpullable(h imageHistory) map[string]string {
	if !h.cannotPull() || !h.images.IsLast(currentRevision(h.revisions)) {
		return nil
	}
	return h.untried()
}

// mayAsk reports whether this door need not wait for another host, which may know the digests. The first host of a fleet has none to wait for.
func (r tagResolver) mayAsk(now time.Time) bool {
	return r.isCurrent() || now.Sub(r.loop.startedAt) >= syncTimeout
}

// isCurrent reports whether this door has the fleet's objects: it has compared them with another host, or has never met one.
func (r tagResolver) isCurrent() bool {
	return r.loop.fleet.isSynced() || len(r.loop.memberNames()) == 1
}

// running returns the digests of the images that the revision's pod runs on this host, by reference. A revision has such a pod before its
// digests are known when the fleet has just been upgraded, or when a lookup has failed. A terminating pod may be of a deleted DaemonSet.
func (r tagResolver) running() map[string]string {
	digests := map[string]string{}
	for _, h := range r.loop.pods.Of(r.name) {
		if h.Pod.Labels[appsv1.ControllerRevisionHashLabelKey] != r.d.resolving.revision || h.Stop != nil {
			continue
		}
		for _, c := range pods.ContainerStatuses(h.Pod) {
			if _, digest, ok := strings.Cut(c.ImageID, "@"); ok {
				digests[c.Image] = digest
			}
		}
	}
	return digests
}

// doorsBefore returns how many doors are to look up the tags before this one: first the one where the DaemonSet was written. A door without a
// pod of the revision leaves it to those that have one.
func (r tagResolver) doorsBefore() (count int) {
	l := r.loop
	if len(r.running()) == 0 && slices.ContainsFunc(l.statusesOf(r.d), func(s daemonset.Status) bool {
		return s.HasPod && s.Ready && s.Revision == r.d.resolving.revision
	}) {
		count = 2
	}
	writer := l.originOf(r.d)
	if writer == l.node.Name {
		return count
	}
	for name, n := range l.nodes {
		if n.Door && l.members[name].Alive && (name == writer || name < l.node.Name) {
			count++
		}
	}
	return count
}

// start runs the lookups outside the loop, and stores their results.
func (r tagResolver) start(ctx context.Context, tags []tagState) {
	l, state, h, running := r.loop, &r.d.resolving, r.history(), r.running()
	revision, retry, secrets := state.revision, !tags[0].isNew(), r.d.object.Spec.Template.Spec.ImagePullSecrets
	lookups := make([]tagLookup, len(tags))
	for n, t := range tags {
		lookups[n] = t.lookup(h, running[t.ref])
	}
	state.asking = true
	go func() {
		logins := pod.Credentials(configReader{l.cache}, r.name.Namespace, secrets, func(string, string) {}) // the pods report those that are missing
		for n := range lookups {
			lookups[n].request.Credentials = logins
		}
		runLookups(ctx, l.runtime, lookups)
		_ = l.do(ctx, func() error { // fails when the agent ends
			if r.d.object == nil || state.revision != revision {
				return nil // it was deleted, or updated again
			}
			l.objects.Refresh() // another door may have been faster
			state.asking = false
			if ctx.Err() == nil {
				l.storeLookups(r.name, revision, lookups)
			}
			recordAttempt(state, l.now().Add(tick), retry) // if containerd or the disk refused it, it is tried again then
			r.d.wakeUpBy(state.since)
			return nil
		})
	}()
}

// confirmedLookups returns lookups that have returned these digests, by reference.
func confirmedLookups(digests map[string]string) (lookups []tagLookup) {
	for ref, digest := range digests {
		lookups = append(lookups, tagLookup{request: runtime.ImageRequest{Ref: ref}, digest: digest})
	}
	return lookups
}

// storeLookups stores the results of lookups for all hosts, unless the revision was replaced or its digests are final.
func (l *loop) storeLookups(name types.NamespacedName, revision string, lookups []tagLookup) {
	l.objects.Refresh() // another door may have been faster
	if d, ok := l.entries[name]; ok && d.object != nil && currentRevision(d.revisions) == revision && l.checkWritable(anyKey) == nil {
		tagResolver{l, name, d}.store(lookups)
	}
}

func (r tagResolver) store(lookups []tagLookup) {
	h, tags := r.history(), r.tags()
	images, unpullable := h.images, r.unpullable(h)
	moved, at := map[string]string{}, time.Time{}
	for _, t := range tags {
		n := slices.IndexFunc(lookups, func(q tagLookup) bool { return q.request.Ref == t.ref })
		if n < 0 || t.isFinal() && unpullable[t.ref] == "" || errors.Is(lookups[n].err, runtime.ErrUnavailable) {
			continue
		}
		switch q := &lookups[n]; {
		case q.err != nil:
			images = r.withFailure(images, h, t, q)
		case t.needsRestart(h, q.digest):
			moved[t.ref] = q.digest
		default:
			if delete(r.d.resolving.doubted, t.ref); t.digest != q.digest || t.failed {
				images = images.With(t.revision, map[string]string{t.ref: q.digest})
			}
		}
	}
	if len(moved) > 0 && r.isCurrent() {
		stored, _ := r.loop.store.Get(objects.ImagesKey(r.name))
		images, at = images.WithNext(nextDigests(images, currentRevision(h.revisions), moved)), stored.Time
	}
	if !reflect.DeepEqual(images, h.images) {
		r.loop.writeImages(r.name, uint64(r.d.object.Generation), images, "picketd")
	}
	if !at.IsZero() {
		r.restart(moved, at)
	}
}

// withFailure returns the images with a failed lookup, or unchanged if that says nothing new.
func (r tagResolver) withFailure(images objects.Images, h imageHistory, t tagState, q *tagLookup) objects.Images {
	if t.isFinal() {
		return images // the hosts report why they cannot pull it
	}
	f := q.failure(r.loop.node.Name, r.loop.now())
	digest := t.fallback(h, q, &f)
	stored, _ := r.loop.store.Get(objects.ImagesKey(r.name))
	if t.failed && digest == t.digest && (!t.differs(f) || objects.ImagesWrittenOften(stored.Version, uint64(r.d.object.Generation))) {
		return images
	}
	r.loop.log.Warn("cannot look up the digest of a tag", "daemonset", r.name, "image", t.ref, "error", q.err)
	return images.WithFailure(t.revision, t.ref, digest, f)
}

// nextDigests returns the digests for a revision that replaces this one because tags have moved. The other tags keep theirs.
func nextDigests(images objects.Images, revision string, moved map[string]string) map[string]string {
	next := maps.Clone(images.Of(revision))
	maps.DeleteFunc(next, func(ref, digest string) bool {
		_, failed := images.Failures(revision)[ref]
		return failed || !objects.IsDigest(digest) || images.Next(ref) != ""
	})
	maps.Copy(next, moved)
	return next
}

// restart writes a new revision as `kubectl rollout restart` does, so that the hosts get the images in an ordinary update. at is when the
// replaced digests were stored: doors that do this at the same time write the same version.
func (r tagResolver) restart(moved map[string]string, at time.Time) {
	const author = "picketd (image lookup)"
	next := r.d.object.DeepCopy()
	metav1.SetMetaDataAnnotation(&next.Spec.Template.ObjectMeta, annotationRestartedAt, at.UTC().Format(time.RFC3339Nano))
	api.Manage(r.d.object, next, author)
	if err := r.loop.putObjects(author, next); err != nil {
		r.loop.reportFailure("ImagesNotResolved", fmt.Errorf("cannot update DaemonSet %s to the registry's images: %w", r.name, err))
		return
	}
	text := "restarted, because the registry now answers that " + revisionImages{digests: moved}.condition().Message
	r.loop.log.Info(text, "daemonset", r.name)
	r.loop.events.Record(events.ReferenceTo("apps/v1", "DaemonSet", r.d.object), corev1.EventTypeNormal, "ImagesChanged", text)
}
