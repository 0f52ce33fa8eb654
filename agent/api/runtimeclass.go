package api

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/manifest"
)

// admitRuntimeClass applies the RuntimeClass of a new standalone pod, and rejects the pod if the class does not exist. A forwarded pod was
// admitted by the host that received the request, so it waits here for a class that has not arrived yet.
func admitRuntimeClass(h *hostClient, c *call, obj cache.Object) error {
	pod, ok := obj.(*corev1.Pod)
	if !ok || ptr.Deref(pod.Spec.RuntimeClassName, "") == "" || c.user.forwardedBy != "" {
		return nil
	}
	name := *pod.Spec.RuntimeClassName
	class := awaitClusterObject(c.Context(), h, nodev1.Resource("runtimeclasses"), name)
	if class == nil {
		return apierrors.NewForbidden(c.resource.GroupResource(), pod.Name,
			fmt.Errorf("pod rejected: RuntimeClass %q not found: create it first, or remove runtimeClassName", name))
	}
	if err := manifest.ApplyRuntimeClass(&pod.Spec, class.(*nodev1.RuntimeClass)); err != nil {
		return apierrors.NewForbidden(c.resource.GroupResource(), pod.Name, fmt.Errorf("pod rejected: %w", err))
	}
	return nil
}
