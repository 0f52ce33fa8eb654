package objects

import (
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// PodContents returns the contents that a pod reads: those of its revision or, if this host no longer has that revision, those with which the
// pod was created. It is safe for concurrent use.
func PodContents(cache *cache.Cache, p *corev1.Pod) revisionmeta.Contents {
	owner := metav1.GetControllerOfNoCopy(p)
	if owner == nil || owner.Kind != manifest.KindDaemonSet {
		return nil
	}
	if r, ok := cache.Get(ResourceRevisions, p.Namespace, owner.Name+"-"+p.Labels[appsv1.ControllerRevisionHashLabelKey]); ok {
		return revisionmeta.ContentsOf(r)
	}
	return revisionmeta.ContentsOf(p)
}
