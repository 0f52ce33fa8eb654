package services

import (
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/manifest"
)

// Users do not control when a manifest file is applied: a Service's file may precede that of the range. Such a Service is headless only
// until the fleet has a range.

// isPending reports whether a Service waits for an address.
func isPending(s *corev1.Service) bool {
	return s.Annotations[manifest.AnnotationClusterIPOrigin] == manifest.OriginPending && len(s.Spec.Ports) > 0 && manifest.RefOf(s) != apiService &&
		!strings.Contains(s.Annotations[corev1.LastAppliedConfigAnnotation], `"clusterIP":"None"`) // its manifest may have changed
}

// assignPending gives a pending Service its addresses.
func (m *Manager) assignPending(p *pool, pending *corev1.Service) error {
	s := pending.DeepCopy()
	s.Spec.ClusterIP = ""
	if problem := p.admit(s, nil); problem != nil {
		return problem
	}
	return m.store(s)
}

// store saves a door's change of a Service. It keeps the author, so that a Service from a file stays one for picket prune.
func (m *Manager) store(s *corev1.Service) error {
	stored, _ := m.Store.Get(objects.Key(manifest.RefOf(s)))
	return m.registry.PutObjects(stored.Author, s)
}
