package pod

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/protocol/wellknown"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/runtime"
)

// tagLookupTimeout is how long a new pod waits for a door to resolve its tags. It exceeds the door's own registry timeout.
const tagLookupTimeout = 40 * time.Second

// TagLookups is an optional interface of Tags that reports why the fleet has no digest for a tag.
type TagLookups interface {
	// Throttled returns an error while the registry is rate limiting requests.
	Throttled(pod *corev1.Pod, ref string) error
	// AllowsLocalCopy reports whether a pod with policy Always may start from this host's copy while the registry is unreachable.
	AllowsLocalCopy(pod *corev1.Pod, ref string) bool
}

// importedTags is an optional interface of Tags.
type importedTags interface {
	// Imported returns the digest of the image that a user has imported for the fleet under a reference, or "".
	Imported(pod *corev1.Pod, ref string) string
}

// imagePuller makes the images of one pod present. It is safe for concurrent use.
type imagePuller struct {
	cfg              *Config
	pod              *corev1.Pod
	latest           func() *corev1.Pod // the pod with its current revision, whose digests are kept
	startedAt        time.Time          // tagLookupTimeout counts from it
	isWarm           func() bool        // whether the pod may not run yet
	onUnusableSecret func(secret, why string)

	expedited    chan struct{} // closed by expeditePulls
	expediteOnce sync.Once
}

// ensureTagged ensures the image with the fleet's digest for the reference or, without a digest, the image that the pull policy selects.
func (p *imagePuller) ensureTagged(ctx context.Context, r runtime.ImageRequest) (runtime.Image, error) {
	if p.cfg.Tags == nil || r.Policy == runtime.PullNever {
		return p.cfg.Runtime.EnsureImage(ctx, r)
	}
	digest, known := p.cfg.Tags.Digest(p.latest(), r.Ref)
	if !known {
		i, err := p.localCopy(ctx, r)
		isUnusable := errors.Is(err, runtime.ErrImageNeverPull) || errors.Is(err, wellknown.ErrImageRejected) // the tag may have moved since
		if (err == nil && i.Imported) || (err != nil && !isUnusable) {
			return i, err // an image imported on this host takes precedence over the fleet's digest
		}
		ctx, cancel := context.WithDeadline(ctx, p.startedAt.Add(tagLookupTimeout))
		digest = p.cfg.Tags.Await(ctx, p.latest(), r.Ref)
		cancel()
	}
	if digest == "" {
		i, err := p.ensureUnpinned(ctx, r)
		digest, _ = p.cfg.Tags.Digest(p.latest(), r.Ref)
		if digest == "" || digest == i.Digest { // a door may have resolved the tag meanwhile
			return i, err
		}
	}
	r.Digest = digest
	i, err := p.cfg.Runtime.EnsureImage(ctx, r)
	if owner := metav1.GetControllerOf(p.pod); errors.Is(err, runtime.ErrImageGone) && owner != nil && !IsOfJob(p.pod) {
		err = fmt.Errorf("%w; run `picket rollout restart -n %s daemonset/%s` to use the image that %s now refers to", err, p.pod.Namespace, owner.Name, r.Ref)
	}
	return i, err
}

// localCopy returns the image that this host has under the reference.
func (p *imagePuller) localCopy(ctx context.Context, r runtime.ImageRequest) (runtime.Image, error) {
	r.Policy = runtime.PullNever
	return p.cfg.Runtime.EnsureImage(ctx, r)
}

// ensureUnpinned is ensureByPolicy for a tag that a user may have imported. The import counts as present on every host: policy
// IfNotPresent prefers it, and policy Always uses it when the registry fails.
func (p *imagePuller) ensureUnpinned(ctx context.Context, r runtime.ImageRequest) (runtime.Image, error) {
	imported := r
	if tags, ok := p.cfg.Tags.(importedTags); ok {
		imported.Digest = tags.Imported(p.latest(), r.Ref)
	}
	if imported.Digest == "" {
		return p.ensureByPolicy(ctx, r)
	}
	if r.Policy == runtime.PullAlways {
		return p.pullOrUseImport(ctx, r, imported)
	}
	i, failed := p.cfg.Runtime.EnsureImage(ctx, imported)
	// All hosts of a Job run the same image. That does not apply to a debug container.
	if failed == nil || (IsOfJob(p.pod) && slices.Contains(podspec.ImageReferences(&p.pod.Spec), r.Ref)) {
		return i, failed
	}
	i, err := p.ensureByPolicy(ctx, r)
	if err == nil && i.Digest != imported.Digest {
		i.Warning = fmt.Sprintf("cannot get the imported image, so %s is used instead: %v", i.ID, failed)
	}
	return i, err
}

func (p *imagePuller) pullOrUseImport(ctx context.Context, r, imported runtime.ImageRequest) (runtime.Image, error) {
	pulled, err := p.ensureByPolicy(ctx, r)
	if err == nil && pulled.Warning == "" {
		return pulled, nil
	}
	i, failed := p.cfg.Runtime.EnsureImage(ctx, imported)
	if err != nil && errors.Is(failed, wellknown.ErrImageRejected) {
		return pulled, fmt.Errorf("imported: %w; registry: %w", failed, err)
	} else if failed != nil {
		return pulled, err
	}
	cause := pulled.PullError
	if err != nil {
		cause = err.Error()
	}
	i.Warning = cause + "; the imported image is used instead"
	return i, nil
}

// ensureByPolicy ensures the image of a reference for which the fleet has no digest. A pod that replaces a running pod never falls back to
// a local copy when the registry is unreachable: the update would report success with an outdated image.
func (p *imagePuller) ensureByPolicy(ctx context.Context, r runtime.ImageRequest) (runtime.Image, error) {
	lookups, _ := p.cfg.Tags.(TagLookups)
	if lookups != nil {
		if throttled := lookups.Throttled(p.latest(), r.Ref); throttled != nil {
			if i, err := p.localCopy(ctx, r); err == nil && (i.Imported || r.Policy != runtime.PullAlways) {
				return i, nil
			}
			return runtime.Image{}, throttled
		}
	}
	i, err := p.cfg.Runtime.EnsureImage(ctx, r)
	replaces := p.isWarm()
	switch {
	case err != nil:
	case i.Warning == "":
		p.reportDigest(r.Ref, i)
	case !strings.Contains(r.Ref, "@") && (replaces || (lookups != nil && !lookups.AllowsLocalCopy(p.latest(), r.Ref))):
		return runtime.Image{}, fmt.Errorf("%s; this host's copy is not used, because it may be outdated and imagePullPolicy is Always", i.PullError)
	case IsOfJob(p.pod): // the other hosts must run the copy that this host tries
		p.reportDigest(r.Ref, i)
	}
	return i, err
}

// reportDigest reports the digest that this host has resolved to the fleet, unless the image was imported from imagesDir.
func (p *imagePuller) reportDigest(ref string, i runtime.Image) {
	if !i.Imported {
		p.cfg.Tags.Found(p.latest(), ref, i.Digest)
	}
}

func (p *imagePuller) ensureImage(ctx context.Context, a action) (runtime.Image, error) {
	if a.prefetch && p.awaitsLogin() {
		select {
		case <-p.expedited:
		case <-ctx.Done():
			return runtime.Image{}, ctx.Err()
		}
	}
	if a.prefetch && p.cfg.Prefetch != nil {
		select {
		case p.cfg.Prefetch <- struct{}{}:
			defer func() { <-p.cfg.Prefetch }()
		case <-p.expedited:
		case <-ctx.Done():
			return runtime.Image{}, ctx.Err()
		}
	}
	return p.ensureTagged(ctx, runtime.ImageRequest{
		Ref: a.image.Ref, Policy: runtime.PullPolicy(a.image.Policy), Credentials: p.pullCredentials(),
		RegistryOnly: p.cfg.OnlyFromRegistry != nil && p.cfg.OnlyFromRegistry(p.pod),
	})
}

// awaitsLogin reports whether a bare pod lacks an image pull Secret. A plain host gets that Secret only after it has published the pod.
func (p *imagePuller) awaitsLogin() bool {
	return metav1.GetControllerOfNoCopy(p.pod) == nil && slices.ContainsFunc(p.pod.Spec.ImagePullSecrets, func(ref corev1.LocalObjectReference) bool {
		_, exists := p.cfg.Objects.Secret(p.pod.Namespace, ref.Name)
		return !exists
	})
}

// expeditePulls lets image pulls start without waiting for Config.Prefetch or a login.
func (p *imagePuller) expeditePulls() { p.expediteOnce.Do(func() { close(p.expedited) }) }
