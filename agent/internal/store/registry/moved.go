package registry

import (
	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/types"
)

// Revision identifies a revision of a DaemonSet.
type Revision struct {
	DaemonSet types.NamespacedName
	Hash      string
}

// MovedTags has the new digests, by reference, of the tags that were pushed again after a revision had failed with them.
type MovedTags map[Revision]map[string]string

// WithMovedTags calls write. If that returns a DaemonSet to one of the revisions, the change is accepted, and gets the new digests.
func (m *Manager) WithMovedTags(moved MovedTags, write func() error) error {
	m.moved = moved
	defer func() { m.moved = nil }()
	return write()
}

// NewDigests returns the digests that WithMovedTags has for a revision; nil if there are none.
func (m *Manager) NewDigests(ds *appsv1.DaemonSet, hash string) map[string]string {
	return m.moved[Revision{nameOf(ds), hash}]
}
