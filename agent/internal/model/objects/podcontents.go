package objects

import (
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/manifest"
)

// PodRevision returns the object that lists the contents which a pod reads: its revision or, if this host no longer has that revision, the
// pod itself. It is safe for concurrent use.
func PodRevision(cache *cache.Cache, p *corev1.Pod) metav1.Object {
	owner := metav1.GetControllerOfNoCopy(p)
	if owner == nil || owner.Kind != manifest.KindDaemonSet {
		return &metav1.ObjectMeta{}
	}
	if r, ok := cache.Get(ResourceRevisions, p.Namespace, owner.Name+"-"+p.Labels[appsv1.ControllerRevisionHashLabelKey]); ok {
		return r
	}
	return p
}
