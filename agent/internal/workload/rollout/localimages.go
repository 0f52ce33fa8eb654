package rollout

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/runtime"
)

// lookUpLocalImages sets Comparison.Local for the next pod in the background, and then plans the DaemonSet again. It retries for
// digestTimeout. If containerd has not responded by then, the pod counts as changed.
func (m *Manager) lookUpLocalImages(ctx context.Context, d *specs.Entry, h *pods.Pod) {
	next, containerd := h.Compared.Next, m.Runtime
	go func() {
		limited, cancel := context.WithTimeout(ctx, digestTimeout)
		defer cancel()
		local, err := localImages(limited, containerd, next)
		for err != nil && limited.Err() == nil {
			select {
			case <-time.After(core.Tick):
				local, err = localImages(limited, containerd, next)
			case <-limited.Done():
			}
		}
		_ = m.Do(ctx, func() error { // fails only when the agent stops
			if h.Compared.Next != next {
				return nil // the revision or the Node has changed meanwhile
			}
			h.Compared.Local = local
			if err != nil {
				h.Compared.Next = nil
				m.Log.Warn("cannot look up the images of a pod, so the update replaces it", "pod", h.Pod.Name, "error", err)
			}
			d.MarkDirty()
			return nil
		})
	}()
}

// localImages returns the images that this host has for the tags of a pod.
func localImages(ctx context.Context, containerd core.ContainerRuntime, p *corev1.Pod) (map[string]runtime.ResolvedImage, error) {
	local := map[string]runtime.ResolvedImage{}
	for _, i := range taggedImages(p) {
		image, err := containerd.ResolveImage(ctx, runtime.ImageRequest{Ref: i.Reference, Policy: runtime.PullNever})
		isAbsent := errors.Is(err, runtime.ErrImageNeverPull) || errors.Is(err, runtime.ErrInvalidImageName)
		if err != nil && !isAbsent {
			return nil, err
		}
		local[i.Reference] = image
	}
	return local, nil
}

// taggedImages returns the images of a pod's containers and volumes, except those that are named by a digest.
func taggedImages(p *corev1.Pod) []podspec.Image {
	p = p.DeepCopy()
	manifest.DefaultPod(p)
	return slices.DeleteFunc(podspec.Images(&p.Spec), func(i podspec.Image) bool { return i.Reference == "" || strings.Contains(i.Reference, "@") })
}
