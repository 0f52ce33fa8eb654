package tags

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/runtime"
)

// All hosts run the same image of a revision, even if its tag moves later. A door resolves the tags when the revision is written
// (resolve.go), and stores the digests for all hosts (objects.Images).

// localLookupTimeout limits the lookup in this host's containerd before a DaemonSet is written. The result is valid for the same time.
const localLookupTimeout = 2 * time.Second

// digestCache has the digests of all revisions, for the loop and the pod workers.
type digestCache struct {
	manager *Manager

	mu          sync.Mutex
	byDaemonSet map[types.NamespacedName]objects.Images
	changed     chan struct{} // closed at the next change
	local       map[string]localImage
}

// localImage is the recent result of a lookup in this host's containerd.
type localImage struct {
	runtime.ResolvedImage
	at time.Time
}

func newDigestCache(m *Manager) *digestCache {
	return &digestCache{manager: m, byDaemonSet: map[types.NamespacedName]objects.Images{}, changed: make(chan struct{}), local: map[string]localImage{}}
}

func (i *digestCache) Get(name types.NamespacedName) objects.Images {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.byDaemonSet[name]
}

func (i *digestCache) Set(name types.NamespacedName, images objects.Images) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.byDaemonSet[name] = images
	if len(images.Revisions) == 0 {
		delete(i.byDaemonSet, name)
	}
	close(i.changed)
	i.changed = make(chan struct{})
}

// Digest implements pod.Tags.
func (i *digestCache) Digest(p *corev1.Pod, ref string) (digest string, known bool) {
	digest, known, _ = i.lookUp(p, ref)
	return digest, known
}

// lookUp returns the results of Digest, and a channel that is closed when they may have changed.
func (i *digestCache) lookUp(p *corev1.Pod, ref string) (digest string, known bool, changed <-chan struct{}) {
	revision := revisionOf(p)
	if !isInTemplate(p, ref) || revision == "" {
		return "", true, nil
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	digest, known = i.byDaemonSet[pods.Owner(p)].Of(revision)[ref]
	if digest == objects.DigestPending {
		digest, known = "", false
	}
	return digest, known, i.changed
}

// isInTemplate reports whether a pod has a tag from its DaemonSet or Job. Doors do not look up the tags of bare pods and debug containers.
func isInTemplate(p *corev1.Pod, ref string) bool {
	return metav1.GetControllerOfNoCopy(p) != nil &&
		slices.ContainsFunc(podspec.Images(&p.Spec), func(i podspec.Image) bool { return i.Reference == ref && isPinnable(i) })
}

// Imported returns the digest of the image that a user has imported under a tag, for a pod whose Digest is "". A DaemonSet's own tags
// have none: imports reach them as the digests of a revision.
func (i *digestCache) Imported(p *corev1.Pod, ref string) string {
	if hasDigest(ref) || (pods.IsDaemon(p) && isInTemplate(p, ref)) {
		return ""
	}
	return i.Get(objects.Imports).Latest(runtime.NormalImage(ref))
}

// Await implements pod.Tags.
func (i *digestCache) Await(ctx context.Context, p *corev1.Pod, ref string) string {
	for {
		digest, known, changed := i.lookUp(p, ref)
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

// Found implements pod.Tags. If no door could resolve the tag, the first door that has an image for its own pod stores that digest.
func (i *digestCache) Found(p *corev1.Pod, ref, digest string) {
	if before, known, changed := i.lookUp(p, ref); changed == nil || !known || before != objects.DigestUnknown || !i.manager.Fleet.SelfIsDoor() {
		return
	}
	go func() {
		_ = i.manager.Do(context.Background(), func() error { // fails only when the agent stops
			i.manager.storeLookups(pods.Owner(p), revisionOf(p), confirmedLookups(map[string]string{ref: digest}))
			return nil
		})
	}()
}

// Throttled implements pod.TagLookups.
func (i *digestCache) Throttled(p *corev1.Pod, ref string) error {
	f := i.Get(pods.Owner(p)).Failures(revisionOf(p))[ref]
	if f.Wait(i.manager.Now()) == 0 {
		return nil
	}
	return fmt.Errorf("waiting for the registry's Retry-After: %s: %s", f.Host, f.Message)
}

// AllowsLocalCopy implements pod.TagLookups. A local copy may be older than an image that the DaemonSet has run.
func (i *digestCache) AllowsLocalCopy(p *corev1.Pod, ref string) bool {
	images := i.Get(pods.Owner(p))
	f, failed := images.Failures(p.Labels[appsv1.ControllerRevisionHashLabelKey])[ref]
	return !isInTemplate(p, ref) || pod.IsOfJob(p) || f.Fallback || (images.Latest(ref) == "" && (!failed || f.Unreachable))
}

// PrefetchLocal resolves the tags of a DaemonSet in this host's containerd, so that the loop need not wait for that when it writes the
// DaemonSet.
func (i *digestCache) PrefetchLocal(ctx context.Context, ds *appsv1.DaemonSet) {
	if !i.manager.Fleet.SelfIsDoor() || !i.manager.ContainerdUp.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, localLookupTimeout)
	defer cancel()
	now := i.manager.Now()
	found := map[string]localImage{}
	for ref := range InTemplate(&ds.Spec.Template) {
		if image, err := i.manager.Runtime.ResolveImage(ctx, runtime.ImageRequest{Ref: ref, Policy: runtime.PullNever}); err == nil && !image.Imported {
			found[ref] = localImage{image, now}
		}
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	maps.DeleteFunc(i.local, func(_ string, s localImage) bool { return now.Sub(s.at) > localLookupTimeout })
	maps.Copy(i.local, found)
}

// localImage returns the result of PrefetchLocal for a reference.
func (i *digestCache) localImage(ref string) runtime.ResolvedImage {
	i.mu.Lock()
	defer i.mu.Unlock()
	if s := i.local[ref]; i.manager.Now().Sub(s.at) <= localLookupTimeout {
		return s.ResolvedImage
	}
	return runtime.ResolvedImage{}
}

func hasDigest(ref string) bool { return strings.Contains(ref, "@") }

// knownAtOnce returns the digests of a revision that need no lookup. unresolved is false if all its tags have been looked up before.
func (i *digestCache) knownAtOnce(h imageHistory, revision string, template *corev1.PodTemplateSpec) (digests map[string]string, unresolved bool) {
	digests = map[string]string{}
	for ref, policy := range InTemplate(template) {
		digest, stored := h.images.Of(revision)[ref]
		if stored && digest != objects.DigestPending {
			continue
		}
		unresolved = true
		switch before := h.previousImage(ref, revision); {
		case h.images.Next(ref) != "":
			digests[ref] = h.images.Next(ref) // it was imported, or a door restarts the DaemonSet for it
		case !stored && h.unchangedDigest(template, ref) != "":
			digests[ref] = h.unchangedDigest(template, ref)
		case policy == corev1.PullAlways || stored:
		case before.dropped, before.digest != "" && h.CannotPull() && !h.isImported(ref, before.digest):
			digests[ref] = objects.DigestPending
		case before.digest != "":
			digests[ref] = before.digest
		case i.localImage(ref).Digest != "":
			digests[ref] = i.localImage(ref).Digest
		}
	}
	return digests, unresolved
}
