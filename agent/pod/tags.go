package pod

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/runtime"
)

// tagLookupTimeout is how long a new pod waits for a door's lookup of its tags. It is longer than a door waits for a silent registry.
const tagLookupTimeout = 40 * time.Second

// TagLookups is implemented by Tags that know how the fleet's lookup of a tag has failed. A worker calls it for tags without a digest.
type TagLookups interface {
	// Throttled returns an error while the registry wants no request.
	Throttled(pod *corev1.Pod, ref string) error
	// AllowsLocalCopy reports whether a pod with policy Always may start from this host's copy while the registry is unreachable.
	AllowsLocalCopy(pod *corev1.Pod, ref string) bool
}

// ensureTagged makes an image present: the one that the reference means on all hosts, or else the one that the pull policy chooses here.
func (w *Worker) ensureTagged(ctx context.Context, r runtime.ImageRequest) (runtime.Image, error) {
	if w.cfg.Tags == nil || r.Policy == runtime.PullNever {
		return w.cfg.Runtime.EnsureImage(ctx, r)
	}
	digest, known := w.cfg.Tags.Digest(w.pod, r.Ref)
	if !known {
		if i, err := w.localCopy(ctx, r); err == nil && i.Imported || err != nil && !errors.Is(err, runtime.ErrImageNeverPull) {
			return i, err // an archive on this host counts, whatever the others run
		}
		ctx, cancel := context.WithDeadline(ctx, w.startedAt.Add(tagLookupTimeout))
		digest = w.cfg.Tags.Await(ctx, w.pod, r.Ref)
		cancel()
	}
	if digest == "" {
		i, err := w.ensureByPolicy(ctx, r)
		if digest, _ = w.cfg.Tags.Digest(w.pod, r.Ref); digest == "" || digest == i.Digest { // a door may have answered meanwhile
			return i, err
		}
	}
	r.Digest = digest
	i, err := w.cfg.Runtime.EnsureImage(ctx, r)
	if owner := metav1.GetControllerOf(w.pod); errors.Is(err, runtime.ErrImageGone) && owner != nil {
		err = fmt.Errorf("%w; `kubectl rollout restart -n %s daemonset/%s` takes what %s means now", err, w.pod.Namespace, owner.Name, r.Ref)
	}
	return i, err
}

// localCopy returns the image that this host has under the reference.
func (w *Worker) localCopy(ctx context.Context, r runtime.ImageRequest) (runtime.Image, error) {
	r.Policy = runtime.PullNever
	return w.cfg.Runtime.EnsureImage(ctx, r)
}

// ensureByPolicy makes the image of a reference present for which the fleet has no digest. A pod that is to replace a running pod never starts
// from a local copy in place of the registry's answer: the update would report success with an outdated image.
func (w *Worker) ensureByPolicy(ctx context.Context, r runtime.ImageRequest) (runtime.Image, error) {
	lookups, _ := w.cfg.Tags.(TagLookups)
	if lookups != nil {
		if throttled := lookups.Throttled(w.pod, r.Ref); throttled != nil {
			if i, err := w.localCopy(ctx, r); err == nil && (i.Imported || r.Policy != runtime.PullAlways) {
				return i, nil
			}
			return runtime.Image{}, throttled
		}
	}
	i, err := w.cfg.Runtime.EnsureImage(ctx, r)
	replaces := w.Status().Phase == "" // a pod has no status before it may run
	switch {
	case err != nil:
	case i.Warning == "":
		w.reportDigest(r.Ref, i)
	case !strings.Contains(r.Ref, "@") && (replaces || lookups != nil && !lookups.AllowsLocalCopy(w.pod, r.Ref)):
		cause, _, _ := strings.Cut(i.Warning, "; the image that is present")
		return runtime.Image{}, fmt.Errorf("%s; this host's copy is not used, because it may be outdated and imagePullPolicy is Always", cause)
	}
	return i, err
}

// reportDigest tells the fleet which image this host has chosen. One from an archive in imagesDir is for this host alone.
func (w *Worker) reportDigest(ref string, i runtime.Image) {
	if !i.Imported {
		w.cfg.Tags.Found(w.pod, ref, i.Digest)
	}
}
