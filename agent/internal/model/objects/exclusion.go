package objects

import (
	"bytes"
	"encoding/binary"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// Exclusion applies to one version of a DaemonSet, and to a host up to a roster entry. All its data is encoded in the object's version:
// doors that exclude the same host write the same object, and an exclusion for a later DaemonSet version or a higher entry wins. When the
// host returns, a door lifts the exclusion by writing the next attempt; odd attempts mean that the host counts again.
//
//	generation: the DaemonSet's; hash: the first 16 bytes of the DaemonSet's | daemonset.Common.Changes 4 | entry 8 | attempt 4
//
// This is format 1, which has no body. A later format has a body; a host that does not know it continues to count the excluded host.
type Exclusion cluster.Version

const (
	exclusionKind = "Exclusion"
	excludedHash  = 16
	excludedFrom  = excludedHash + 4 // the bytes before it identify the version
)

// ExclusionKey returns the store's key of a host's exclusion from the updates of a DaemonSet.
func ExclusionKey(ds types.NamespacedName, node string) string {
	return exclusionKind + "/" + ds.String() + "/" + node
}

// NewExclusion returns the exclusion of a host with an entry in the roster from a version of a DaemonSet.
func NewExclusion(c daemonset.Common, entry uint64, attempt uint32) Exclusion {
	e := Exclusion{Generation: c.Generation, Hash: c.Hash}
	binary.BigEndian.PutUint32(e.Hash[excludedHash:], uint32(c.Changes))
	binary.BigEndian.PutUint64(e.Hash[excludedFrom:], entry)
	binary.BigEndian.PutUint32(e.Hash[excludedFrom+8:], attempt)
	return e
}

func (e Exclusion) Write(ds types.NamespacedName, node string) cluster.Write {
	return cluster.Write{Key: ExclusionKey(ds, node), Version: (*cluster.Version)(&e), Author: "picketd"}
}

func (e Exclusion) Entry() uint64 { return binary.BigEndian.Uint64(e.Hash[excludedFrom:]) }

func (e Exclusion) Attempt() uint32 { return binary.BigEndian.Uint32(e.Hash[excludedFrom+8:]) }

func (e Exclusion) Lifted() bool { return e.Attempt()%2 == 1 }

// IsFrom reports whether the exclusion is from this version of a DaemonSet.
func (e Exclusion) IsFrom(c daemonset.Common) bool {
	of := NewExclusion(c, 0, 0)
	return e.Generation == of.Generation && [excludedFrom]byte(e.Hash[:]) == [excludedFrom]byte(of.Hash[:])
}

// IsOlder reports whether the exclusion belongs to an earlier version of its DaemonSet than ds.
func (e Exclusion) IsOlder(ds cluster.Version) bool {
	if e.Generation != ds.Generation {
		return e.Generation < ds.Generation
	}
	return bytes.Compare(e.Hash[:excludedHash], ds.Hash[:excludedHash]) < 0
}

// ParseExclusionKey is the inverse of ExclusionKey. ok is false for other keys.
func ParseExclusionKey(key string) (ds types.NamespacedName, node string, ok bool) {
	parts := strings.SplitN(key, "/", 4)
	if len(parts) != 4 || parts[0] != exclusionKind {
		return ds, "", false
	}
	return types.NamespacedName{Namespace: parts[1], Name: parts[2]}, parts[3], true
}
