package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/agent/internal/cache"
)

// Requests for a remote pod go to the pod's host, which has its full status and controls its containers. Objects in the responses get this
// host's resourceVersions, because clients watch this host.

// getRemote fetches a pod from its host. If the host is unreachable, it returns the cached pod with a warning.
func (h *hostClient) getRemote(w http.ResponseWriter, c *call, known cache.Object, node string) (cache.Object, error) {
	answer, err := h.do(c, node, hostRequest{method: http.MethodGet, path: podPath(c), timeout: remoteReadTimeout})
	if u, ok := errors.AsType[*unreachableError](err); ok {
		response.Warn(w, []string{fmt.Sprintf("%s; showing the last status that %s received%s", u.describePod(c.name), h.node, u.advice)})
		return known, nil
	}
	if apierrors.IsNotFound(err) {
		h.awaitPodDeletion(c.Context(), known, false) // the client may list, or create the pod again
	}
	if err != nil {
		return nil, err
	}
	pod, err := decodePod(answer, known, node)
	if err == nil {
		h.awaitPodProgress(c.Context(), known, pod)
	}
	return pod, err
}

func podPath(c *call) string {
	return "/api/v1/namespaces/" + c.namespace + "/pods/" + c.name
}

// decodePod is decodePodOrStatus for responses that must be a pod.
func decodePod(answer []byte, known cache.Object, node string) (cache.Object, error) {
	pod, err := decodePodOrStatus(answer, known, node)
	if err == nil && pod == nil {
		err = fmt.Errorf("the response from %s does not contain the pod", node)
	}
	return pod, err
}

// decodePodOrStatus decodes a pod from another host's response. It returns nil if the response is a Status.
func decodePodOrStatus(answer []byte, known cache.Object, node string) (cache.Object, error) {
	var of metav1.TypeMeta
	if err := json.Unmarshal(answer, &of); err != nil {
		return nil, fmt.Errorf("cannot decode the response from %s: %w", node, err)
	}
	switch of.Kind {
	case "Status":
		return nil, nil
	case "Pod":
	default:
		return nil, fmt.Errorf("%s returned a %q instead of a pod", node, of.Kind)
	}
	var pod corev1.Pod
	if err := json.Unmarshal(answer, &pod); err != nil {
		return nil, fmt.Errorf("cannot decode the response from %s: %w", node, err)
	}
	pod.ResourceVersion = known.GetResourceVersion()
	return &pod, nil
}

// deleteRemote deletes a pod through its host. terminating reports that the pod has yet to stop.
func (h *hostClient) deleteRemote(c *call, node string, known cache.Object, opts metav1.DeleteOptions) (last cache.Object, terminating bool, err error) {
	if p := opts.Preconditions; p != nil && p.ResourceVersion != nil {
		if *p.ResourceVersion != known.GetResourceVersion() {
			return nil, false, response.ErrModified(c.resource.GroupResource(), c.name)
		}
		opts.Preconditions = &metav1.Preconditions{UID: p.UID} // the pod's host has its own resourceVersions
	}
	opts.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "DeleteOptions"}
	answer, err := h.do(c, node, hostRequest{method: http.MethodDelete, path: podPath(c), body: opts, timeout: remoteWriteTimeout})
	if u, ok := errors.AsType[*unreachableError](err); ok {
		return nil, false, u.forPod(c.name)
	}
	if err != nil {
		return nil, false, err
	}
	pod, err := decodePodOrStatus(answer, known, node)
	if err != nil {
		return nil, false, err
	}
	if len(opts.DryRun) == 0 && metav1.GetControllerOf(known) == nil { // a DaemonSet can have thousands of pods to delete
		h.awaitPodDeletion(c.Context(), known, pod != nil)
	}
	if pod != nil {
		return pod, true, nil
	}
	return known, false, nil
}

// updateRemote forwards an update or patch of a pod (kubectl label, annotate or debug) to the pod's host.
func (h *hostClient) updateRemote(w http.ResponseWriter, c *call, node string, known cache.Object) error {
	media, err := c.Header.Get("Content-Type"), error(nil)
	if c.verb == verbUpdate {
		_, err = c.updateOptions()
	} else {
		_, err = c.patchOptions(types.PatchType(mediaType(media)))
	}
	if err != nil {
		return err
	}
	body, err := c.readBody(w)
	if err != nil {
		return err
	}
	q := hostRequest{method: c.Method, path: c.URL.Path, body: encodedBody(body), contentType: media, version: known.GetResourceVersion(), warnTo: w}
	if err := h.prepareDebug(c, &q, known.(*corev1.Pod), body); err != nil {
		return err
	}
	pod, err := h.writeRemote(c, node, known, q)
	if err != nil {
		return err
	}
	if !c.dryRun {
		pod, err = h.waitForCache(c, pod, func(cached cache.Object) bool {
			return maps.Equal(cached.GetLabels(), pod.GetLabels()) && maps.Equal(cached.GetAnnotations(), pod.GetAnnotations()) &&
				cached.GetGeneration() >= pod.GetGeneration()
		})
	}
	if err != nil {
		return err
	}
	return c.writeObject(w, http.StatusOK, pod)
}

// waitForCache waits up to remoteReadTimeout until an object that another host has written is in the cache, because the client reads it
// next. It returns the object from that host's response, with this host's resourceVersion.
func (h *hostClient) waitForCache(c *call, written cache.Object, same func(cached cache.Object) bool) (cache.Object, error) {
	ctx, cancel := context.WithTimeout(c.Context(), remoteReadTimeout)
	defer cancel()
	for {
		version, more := h.cache.VersionAndNextChange(c.resource.GroupResource())
		if cached, ok := h.cache.Get(c.resource.GroupResource(), c.namespace, written.GetName()); ok && cached.GetUID() == written.GetUID() && same(cached) {
			written.SetResourceVersion(cached.GetResourceVersion())
			return written, nil
		}
		select {
		case <-more:
		case <-ctx.Done():
			written.SetResourceVersion(cache.FormatVersion(version))
			return written, nil
		}
	}
}

// writeRemote sends a write to the pod's host. The pod in the response gets the resourceVersion of known.
func (h *hostClient) writeRemote(c *call, node string, known cache.Object, q hostRequest) (cache.Object, error) {
	q.query, q.timeout = c.URL.Query(), remoteWriteTimeout
	answer, err := h.do(c, node, q)
	if u, ok := errors.AsType[*unreachableError](err); ok {
		return nil, u.forPod(known.GetName())
	}
	if err != nil {
		return nil, err
	}
	return decodePod(answer, known, node)
}
