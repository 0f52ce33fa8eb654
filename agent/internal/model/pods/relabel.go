package pods

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/runtime"
)

// Comparison caches whether a revision changes a pod. It is valid for one object of the Node.
type Comparison struct {
	Revision string
	Node     *corev1.Node
	Next     *corev1.Pod // see unchanged.Next
	// Local has this host's images for the tags of Next. It is nil until containerd has responded.
	Local map[string]runtime.ResolvedImage
	// Undecided is set while the pod waits for the digests of the revision's tags.
	Undecided bool
}

// Relabel replaces a pod by its copy for another revision. The record is on disk before users, other hosts or containerd see the change.
func (s *Set) Relabel(h *Pod, p *corev1.Pod) error {
	record := h.Record
	record.Pod, record.Kept = p, true
	if err := s.Records.Save(record, true); err != nil {
		return err
	}
	h.Record, h.Compared = record, Comparison{}
	s.Publish(h)
	if h.Worker != nil {
		h.Worker.Label(p.Labels, p.Annotations)
		h.Worker.Observe(p.Generation)
	}
	return nil
}
