package api

import (
	"cmp"
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/sys/chans"
)

// replicationWait is how long a read waits for a change that is on its way from another host.
const replicationWait = time.Second

// awaitClusterObject returns a cluster-scoped object; nil if there is none. It waits briefly, because another door may just have created it.
func awaitClusterObject(ctx context.Context, h *hostClient, gr schema.GroupResource, name string) cache.Object {
	return h.cache.Await(ctx, replicationWait, gr, cache.Key{Name: name}, func(obj cache.Object) bool {
		return obj != nil || h.podHosts == nil || h.cache.Len(corev1.Resource("nodes")) < 2
	})
}

// awaitPodDeletion waits until the cache shows that a pod of another host is gone or, if that suffices, terminating.
func (h *hostClient) awaitPodDeletion(ctx context.Context, pod cache.Object, terminating bool) {
	if h.podHosts == nil {
		return
	}
	h.cache.Await(ctx, remoteReadTimeout, corev1.Resource("pods"), cache.Key{Namespace: pod.GetNamespace(), Name: pod.GetName()}, func(cached cache.Object) bool {
		return cached == nil || cached.GetUID() != pod.GetUID() || (terminating && cached.GetDeletionTimestamp() != nil)
	})
}

// awaitPodProgress waits for the next report of a bare pod if its host has returned a later state than the known one, so that the next
// list does not go back in time. fresh gets the resourceVersion of that report if it shows the same state.
func (h *hostClient) awaitPodProgress(ctx context.Context, known, fresh cache.Object) {
	if h.podHosts == nil || metav1.GetControllerOf(known) != nil || hasSameProgress(known, fresh) {
		return
	}
	cached := h.cache.Await(ctx, replicationWait, corev1.Resource("pods"), cache.Key{Namespace: known.GetNamespace(), Name: known.GetName()}, func(cached cache.Object) bool {
		return cached == nil || cached.GetResourceVersion() != known.GetResourceVersion()
	})
	if cached != nil && hasSameProgress(cached, fresh) {
		fresh.SetResourceVersion(cached.GetResourceVersion())
	}
}

// hasSameProgress compares the metadata, phase and condition values of two copies of a pod.
func hasSameProgress(a, b cache.Object) bool {
	progress := func(obj cache.Object) []any {
		pod := obj.(*corev1.Pod)
		list := []any{pod.UID, pod.Generation, pod.Labels, pod.Annotations, pod.DeletionTimestamp != nil, pod.Status.Phase}
		for _, c := range pod.Status.Conditions {
			list = append(list, c.Type, c.Status)
		}
		return list
	}
	return apiequality.Semantic.DeepEqual(progress(a), progress(b))
}

// fleetWait bounds awaitFleet, so that users can read the state of an agent whose loop is stuck.
const fleetWait = 25 * time.Second

// awaitFleet delays a client's read of pods, Nodes or workloads until the starting agent has synced with its peers.
func (s *Server) awaitFleet(c *call) {
	reported := []string{"Pod", manifest.KindNode, manifest.KindDaemonSet, manifest.KindJob}
	if s.fleetKnown == nil || chans.IsClosed(s.fleetKnown) || c.user.forwardedBy != "" || !slices.Contains(readVerbs, c.verb) ||
		!slices.Contains(reported, c.resource.Kind) || s.readsOnlyOwnHost(c) {
		return
	}
	select {
	case <-s.fleetKnown:
	case <-time.After(fleetWait):
	case <-c.Context().Done():
	}
}

func (s *Server) readsOnlyOwnHost(c *call) bool {
	_, sel, err := c.listOptions()
	if c.resource.Kind == manifest.KindNode {
		return cmp.Or(c.name, sel.Name) == s.node
	}
	obj, _ := c.cachedObject(s.cache)
	pod, found := obj.(*corev1.Pod)
	return (found && pod.Spec.NodeName == s.node) || (err == nil && s.cache.SourceOf(sel) == cache.LocalPods)
}
