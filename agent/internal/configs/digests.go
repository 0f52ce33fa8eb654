package configs

import (
	"crypto/sha256"
	"maps"

	"github.com/picketd/picket/agent/internal/model/objects"
)

// Digests caches the digests of snapshots, which never change. Otherwise an edit of a ConfigMap would decode all its snapshots for each
// DaemonSet that uses it.
type Digests map[objects.Snapshot]digest

// digest has the keys of a ConfigMap.
type digest map[string]value

// value identifies the value of a ConfigMap's key. Variables cannot read binary values.
type value struct {
	hash   [sha256.Size]byte
	binary bool
}

// Prune removes the digests of snapshots that the store does not have.
func (d Digests) Prune(store objects.Getter) {
	maps.DeleteFunc(d, func(s objects.Snapshot, _ digest) bool {
		_, stored := s.Find(store)
		return !stored
	})
}

// digestOf returns the digest of a snapshot, and false if this host does not have its data.
func (t Transaction) digestOf(s objects.Snapshot) (digest, bool) {
	if d, cached := t.Digests[s.Shared()]; cached {
		return d, true
	}
	c, ok := t.read(s)
	if !ok {
		return nil, false
	}
	d := digest{}
	for key, text := range c.Data {
		d[key] = value{hash: sha256.Sum256([]byte(text))}
	}
	for key, bytes := range c.BinaryData {
		d[key] = value{hash: sha256.Sum256(bytes), binary: true}
	}
	t.Digests[s.Shared()] = d
	return d, true
}
