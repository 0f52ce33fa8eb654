package tags

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/runtime"
)

// This file decides when a door looks up the tags of the current revision, and stores the results. A door retries until the registry has
// confirmed a digest and a host has run it.

const (
	// resolveAfter is how long a door waits for each door that precedes it, see doorsBefore.
	resolveAfter = 5 * time.Second
	// The pause before a retry doubles from minRetryPause to maxRetryPause, like a kubelet's pull back-off. The second door pauses twice as
	// long, the third three times as long and so on, so that 500 doors cost the registry no more than seven.
	minRetryPause = 10 * time.Second
	maxRetryPause = 5 * time.Minute
	// annotationRestartedAt is what `kubectl rollout restart` writes into the pod template.
	annotationRestartedAt = "kubectl.kubernetes.io/restartedAt"
)

// recordAttempt starts the pause before the next retry.
func recordAttempt(r *specs.Resolving, now time.Time, retry bool) {
	r.Since = now
	if retry {
		r.Pause = min(2*r.Pause, maxRetryPause)
	}
}

// tagResolver looks up the tags of one DaemonSet's current revision. Its methods run in the loop.
type tagResolver struct {
	manager *Manager
	name    types.NamespacedName
	d       *specs.Entry
}

// ResolveImages looks up the tags of the current revision, if this host is a door and a lookup is due.
func (m *Manager) ResolveImages(ctx context.Context, name types.NamespacedName, d *specs.Entry, now time.Time) {
	if d.Job != nil && d.Job.Finish != nil {
		return
	}
	revision := currentRevision(d)
	if revision == "" || m.CheckWritable(core.AnyKey) != nil {
		return
	}
	if d.Resolving.Revision != revision {
		d.Resolving = specs.Resolving{Revision: revision, Since: now, Pause: minRetryPause}
	}
	if r := (tagResolver{m, name, d}); !d.Resolving.InProgress && !d.Resolving.Done {
		if tags := r.dueTags(now); len(tags) > 0 {
			r.startLookups(ctx, tags)
		}
	}
}

func (r tagResolver) tagStates() (list []tagState) {
	revision, images := currentRevision(r.d), r.manager.Digests.Get(r.name)
	for ref, policy := range currentTags(r.d).Policies {
		t := tagState{ref: ref, revision: revision, policy: policy}
		t.digest, t.stored = images.Of(revision)[ref]
		t.failure, t.failed = images.Failures(revision)[ref]
		list = append(list, t)
	}
	return list
}

func (r tagResolver) readHistory() imageHistory {
	return NewImageHistory(r.manager, r.manager.Digests.Get(r.name), r.d)
}

// dueTags returns the tags to look up now, or schedules a plan for when a lookup may be due. The door where the DaemonSet was written is
// first; the other doors follow one by one.
func (r tagResolver) dueTags(now time.Time) []tagState {
	state, tags := &r.d.Resolving, r.tagStates()
	var pause time.Duration
	switch {
	case len(tags) == 0, r.areTriedHere(tags):
		state.Done = true
		return nil
	case slices.ContainsFunc(tags, tagState.isNew):
		tags = slices.DeleteFunc(tags, func(t tagState) bool { return !t.isNew() })
	case r.mustWait(now, state.Since.Add(state.Pause)):
		return nil
	default:
		pause, tags = state.Pause, r.toRetry(tags, now)
		if len(tags) == 0 {
			return nil
		}
	}
	rank := time.Duration(r.doorsBefore())
	at := state.Since.Add(pause + rank*max(pause, resolveAfter))
	for _, t := range tags {
		if wait := t.failure.Wait(now.Add(-rank * resolveAfter)); wait > 0 && now.Add(wait).After(at) {
			at = now.Add(wait)
		}
	}
	if r.mustWait(now, at) || (!r.mayAsk(now) && r.mustWait(now, now.Add(time.Second))) {
		return nil
	}
	return tags
}

// areTriedHere reports whether all tags have final digests that work on this host. That saves the plan at the end of the pause, which
// would find the same in the statuses of all hosts.
func (r tagResolver) areTriedHere(tags []tagState) bool {
	own := r.d.OwnStatus
	runsAll := r.d.Job == nil && !r.d.HasOverrides() && own.Revision == r.d.Resolving.Revision && own.Available
	return runsAll && !slices.ContainsFunc(tags, func(t tagState) bool { return !t.isFinal() })
}

// mustWait reports whether until is in the future, and then schedules a plan for that time.
func (r tagResolver) mustWait(now, until time.Time) bool {
	if now.Before(until) {
		r.d.WakeUpBy(until)
	}
	return now.Before(until)
}

// toRetry returns the tags whose digest is not final, or cannot be pulled.
func (r tagResolver) toRetry(tags []tagState, now time.Time) []tagState {
	h := r.readHistory()
	unpullable := r.unpullableDigests(h)
	tags = slices.DeleteFunc(tags, func(t tagState) bool { return t.isFinal() && unpullable[t.ref] == "" })
	if len(tags) == 0 {
		state := &r.d.Resolving
		state.Done = len(h.untriedDigests()) == 0
		if !state.Done {
			recordAttempt(state, now, true)
			r.d.WakeUpBy(now.Add(state.Pause))
		}
	}
	return tags
}

// unpullableDigests returns the digests that no host runs while a host cannot pull, by reference: the tag may have been pushed again. It
// returns nil after an undo, because the tag may still point to the image that was undone.
func (r tagResolver) unpullableDigests(h imageHistory) map[string]string {
	if !h.CannotPull() || !h.images.IsLast(specs.CurrentRevision(h.revisions)) {
		return nil
	}
	return h.untriedDigests()
}

// mayAsk reports whether this door need not wait for another host, which may know the digests. The first host of a fleet has none to wait for.
func (r tagResolver) mayAsk(now time.Time) bool {
	// Hosts report no pods during a hold. Until they have done so, a revision that runs looks like a new one.
	if now.Before(r.manager.HoldEnded.Add(resolveAfter)) && len(r.runningDigests()) == 0 {
		return false
	}
	return r.isSyncedOrOnlyMember() || now.Sub(r.manager.StartedAt) >= cluster.SyncTimeout
}

// isSyncedOrOnlyMember reports whether this door has the fleet's objects: it has compared them with another host, or has never met one.
func (r tagResolver) isSyncedOrOnlyMember() bool {
	return r.manager.Fleet.CatchUp.Has(cluster.InitialSync) || len(r.manager.hosts.MemberNames()) == 1
}

// runningDigests returns the digests of the images that the revision's pod runs on this host, by reference. A revision has such a pod before its
// digests are known when the fleet has just been upgraded, or when a lookup has failed. A terminating pod may be of a deleted DaemonSet.
func (r tagResolver) runningDigests() map[string]string {
	digests := map[string]string{}
	for _, h := range r.manager.localPods.Pods.ByOwner.Of(r.name) {
		if revisionOf(h.Pod) != r.d.Resolving.Revision || h.Stop != nil {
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

// doorsBefore returns how many doors look up the tags before this door, starting with the door where the DaemonSet was written. A door
// without a pod of the revision yields to doors that have such a pod.
func (r tagResolver) doorsBefore() (count int) {
	m := r.manager
	if len(r.runningDigests()) == 0 && slices.ContainsFunc(m.progress.StatusesOf(r.d), func(s daemonset.Status) bool {
		return s.HasPod && s.Ready && s.Revision == r.d.Resolving.Revision
	}) {
		count = 2
	}
	return count + m.hosts.Doors.Rank(m.Node.Name, m.specs.OriginOf(r.d))
}

// startLookups runs the lookups outside the loop, and stores their results.
func (r tagResolver) startLookups(ctx context.Context, tags []tagState) {
	m, state, h, running := r.manager, &r.d.Resolving, r.readHistory(), r.runningDigests()
	revision, retry, secrets := state.Revision, !tags[0].isNew(), objects.Accounts{Cache: m.Cache}.PullSecrets(r.d.Object)
	lookups := make([]tagLookup, len(tags))
	for n, t := range tags {
		lookups[n] = t.newLookup(h, running[t.ref])
		if r.d.Job != nil {
			lookups[n].running = cmp.Or(running[t.ref], importedDigest(h.imports, t.ref, t.policy))
		}
	}
	state.InProgress = true
	go func() {
		logins := pod.Credentials(core.ConfigReader{Cache: m.Cache}, r.name.Namespace, secrets, func(string, string) {}) // the pods report missing Secrets
		for n := range lookups {
			lookups[n].request.Credentials = logins
		}
		runLookups(ctx, m.Runtime, lookups)
		_ = m.Do(ctx, func() error { // fails only when the agent stops
			if r.d.Object == nil || state.Revision != revision {
				return nil // it was deleted, or updated again
			}
			m.Objects.Refresh() // another door may have been faster
			state.InProgress = false
			if ctx.Err() == nil {
				m.storeLookups(r.name, revision, lookups)
			}
			recordAttempt(state, m.Now().Add(core.Tick), retry) // retried then, if containerd or the disk has failed
			r.d.WakeUpBy(state.Since)
			return nil
		})
	}()
}

func confirmedLookups(digests map[string]string) (lookups []tagLookup) {
	for ref, digest := range digests {
		lookups = append(lookups, tagLookup{request: runtime.ImageRequest{Ref: ref}, digest: digest})
	}
	return lookups
}

// storeLookups stores the results of lookups for all hosts, unless the revision was replaced or its digests are final.
func (m *Manager) storeLookups(name types.NamespacedName, revision string, lookups []tagLookup) {
	m.Objects.Refresh() // another door may have been faster
	if d, ok := m.specs.Entries[name]; ok && d.Object != nil && currentRevision(d) == revision && m.CheckWritable(core.AnyKey) == nil {
		tagResolver{m, name, d}.storeResults(lookups)
	}
}

func (r tagResolver) storeResults(lookups []tagLookup) {
	if r.d.Job != nil {
		r.storeJobResults(lookups)
		return
	}
	h, tags := r.readHistory(), r.tagStates()
	images, unpullable := h.images, r.unpullableDigests(h)
	moved, at := map[string]string{}, time.Time{}
	for _, t := range tags {
		n := slices.IndexFunc(lookups, func(q tagLookup) bool { return q.request.Ref == t.ref })
		if n < 0 || (t.isFinal() && unpullable[t.ref] == "") || errors.Is(lookups[n].err, runtime.ErrUnavailable) {
			continue
		}
		switch q := &lookups[n]; {
		case q.err != nil:
			images = r.withFailure(images, h, t, q)
		case t.needsRestart(h, q.digest):
			moved[t.ref] = q.digest
		case t.digest != q.digest || t.failed:
			images = images.With(t.revision, map[string]string{t.ref: q.digest})
		}
	}
	if len(moved) > 0 && r.isSyncedOrOnlyMember() {
		stored, _ := r.manager.Store.Get(objects.ImagesKey(r.name))
		images, at = images.WithNext(nextDigests(images, specs.CurrentRevision(h.revisions), moved)), stored.Time
	}
	if !reflect.DeepEqual(images, h.images) {
		r.manager.WriteImages(r.name, uint64(r.d.Object.Generation), images, "picketd")
	}
	if !at.IsZero() {
		r.restartRollout(moved, at)
	}
}

// withFailure returns the images with a failed lookup, or unchanged if the failure is already stored.
func (r tagResolver) withFailure(images objects.Images, h imageHistory, t tagState, q *tagLookup) objects.Images {
	if t.isFinal() {
		return images // the hosts report why they cannot pull it
	}
	f := q.newFailure(r.manager.Node.Name, r.manager.Now())
	digest := t.fallbackDigest(h, q, &f)
	stored, _ := r.manager.Store.Get(objects.ImagesKey(r.name))
	if t.failed && digest == t.digest && (!t.isNewFailure(f) || objects.ImagesWrittenOften(stored.Version, uint64(r.d.Object.Generation))) {
		return images
	}
	r.manager.Log.Warn("cannot look up the digest of a tag", "daemonset", r.name, "image", t.ref, "error", q.err)
	return images.WithFailure(t.revision, t.ref, digest, f)
}

// nextDigests returns the digests for the revision that follows because tags have moved. The other tags keep their digests.
func nextDigests(images objects.Images, revision string, moved map[string]string) map[string]string {
	next := maps.Clone(images.Of(revision))
	maps.DeleteFunc(next, func(ref, digest string) bool {
		_, failed := images.Failures(revision)[ref]
		return failed || !objects.IsDigest(digest) || images.Next(ref) != ""
	})
	maps.Copy(next, moved)
	return next
}

// restartRollout writes a new revision as `kubectl rollout restart` does, so that the hosts get the images in an ordinary update. at is when the
// replaced digests were stored: doors that do this at the same time write the same version.
func (r tagResolver) restartRollout(moved map[string]string, at time.Time) {
	const author = "picketd (image lookup)"
	next := r.d.Object.DeepCopy()
	metav1.SetMetaDataAnnotation(&next.Spec.Template.ObjectMeta, annotationRestartedAt, at.UTC().Format(time.RFC3339Nano))
	api.Manage(r.d.Object, next, author)
	if err := r.manager.registry.PutObjects(author, next); err != nil {
		r.manager.ReportFailure(reasons.ImagesNotResolved, fmt.Errorf("cannot update DaemonSet %s to the registry's images: %w", r.name, err))
		return
	}
	text := "restarted, because the registry now reports that " + revisionImages{digests: moved}.Condition().Message
	r.manager.Log.Info(text, "daemonset", r.name)
	r.manager.Events.Record(events.ReferenceTo("apps/v1", "DaemonSet", r.d.Object), corev1.EventTypeNormal, reasons.ImagesChanged, text)
}
