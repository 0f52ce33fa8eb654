package others

import (
	"bytes"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// recipe builds a pod of another host on demand. A large fleet has many pods, so recipes share their data.
type recipe struct {
	host      *Host
	daemonSet *daemonSet
	blueprint *blueprint
	reported  *corev1.Pod // the pod in the host's Report; nil if there is none
	name      string
	status    []byte // as the host sent it
}

func (r *recipe) GetNamespace() string { return r.daemonSet.Namespace }
func (r *recipe) GetName() string      { return r.name }

// Size implements cache.Recipe. The constant is the overhead of a cache entry.
func (r *recipe) Size() int { return 128 + len(r.name) + len(r.status) }

// Make implements cache.Recipe.
func (r *recipe) Make() cache.Object {
	status := r.ofPod()
	status.Silent, status.SilentSince = r.host.Unreachable, r.host.Since
	p := r.blueprint.Pod(r.host.Name, r.host.Address, status)
	p.SetGroupVersionKind(corev1.SchemeGroupVersion.WithKind("Pod"))
	p.Labels, p.Annotations = r.metadata()
	observed := p.Generation
	if reported := r.reported; reported != nil {
		p.Generation, observed = reported.Generation, reported.Status.ObservedGeneration
		p.Spec.EphemeralContainers, p.Status.EphemeralContainerStatuses = reported.Spec.EphemeralContainers, reported.Status.EphemeralContainerStatuses
	}
	pods.IdentifyContainers(p, status.Containers, r.blueprint.imageIDs)
	pods.SetObservedGeneration(p, observed)
	pod.AddResourceStatuses(p)
	return p
}

// metadata returns the pod's labels and annotations, which must not be changed.
func (r *recipe) metadata() (podLabels, annotations map[string]string) {
	if r.reported != nil && r.reported.Labels != nil { // never nil if they were changed: a DaemonSet's pod has labels
		return r.reported.Labels, r.reported.Annotations
	}
	return r.blueprint.Metadata(nodes.CopiedBy(r.host.Copied, r.daemonSet.unit))
}

// Same implements cache.Recipe.
func (r *recipe) Same(other cache.Recipe) bool {
	o, ok := other.(*recipe)
	return ok && r.blueprint == o.blueprint && r.host.samePod(o.host) && (bytes.Equal(r.status, o.status) || r.ofPod() == o.ofPod()) &&
		equality.Semantic.DeepEqual(r.reported, o.reported)
}

// ofPod returns the part of the status that concerns the pod.
func (r *recipe) ofPod() daemonset.Status {
	status, _ := daemonset.DecodeStatus(r.status) // Pods.podStatus has decoded it before
	return status.OfPod()
}

// samePod reports whether both hosts give the same pods.
func (h *Host) samePod(o *Host) bool {
	return h == o || (h.Name == o.Name && h.Address == o.Address && h.Unreachable == o.Unreachable && h.Since.Equal(o.Since) &&
		bytes.Equal(h.Copied, o.Copied))
}

// Excluded implements cache.Recipe.
func (r *recipe) Excluded(label labels.Selector, field fields.Selector) bool {
	if field != nil {
		if node, one := field.RequiresExactMatch("spec.nodeName"); one && node != r.host.Name {
			return true
		}
	}
	if label == nil || label.Empty() {
		return false
	}
	of, _ := r.metadata()
	return !label.Matches(labels.Set(of))
}
