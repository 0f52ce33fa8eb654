package nodes

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/picketd/picket/cluster"
)

// PodRange is the source of spec.podCIDRs of a host's Node. Only doors write it. It is an object of its own, so
// that an assignment never conflicts with a user's change of the Node. A stored PodRange is never modified in memory.
type PodRange struct {
	// CIDRs has at most one range of each IP family.
	CIDRs []netip.Prefix `json:"cidrs,omitempty"`
	// Unreplaced means that the host has lost a range to another host, and that no other range was free.
	Unreplaced bool `json:"unreplaced,omitempty"`
	// Since and Moves rank the ranges in a conflict, see ipam.Claim.
	Since time.Time `json:"since"`
	Moves int       `json:"moves,omitempty"`
	// Manual means that an admin has set CIDRs.
	Manual bool `json:"manual,omitempty"`
	// Former are the latest ranges that the host had before, and Cause is why it lost the last of them.
	Former []netip.Prefix `json:"former,omitempty"`
	Cause  string         `json:"cause,omitempty"`
	// Ephemeral means that the object is forgotten together with its host.
	Ephemeral bool `json:"ephemeral,omitempty"`
}

// kindPodRange is not a kind of the API: users see Nodes.
const kindPodRange = "PodRange"

// RangeKey returns the store's key of a host's PodRange.
func RangeKey(name string) string { return kindPodRange + "//" + name }

// OfRangeKey is the inverse of RangeKey.
func OfRangeKey(key string) (name string, ok bool) { return strings.CutPrefix(key, kindPodRange+"//") }

// ReadPodRange decodes the body of a stored PodRange.
func ReadPodRange(body []byte) (*PodRange, error) {
	r := &PodRange{}
	if err := json.Unmarshal(body, r); err != nil {
		return nil, fmt.Errorf("cannot read a pod range: %w", err)
	}
	return r, nil
}

// Prefixes returns the current ranges. r may be nil.
func (r *PodRange) Prefixes() []netip.Prefix {
	if r == nil {
		return nil
	}
	return r.CIDRs
}

// IsComplete reports whether the host needs no further range. r may be nil.
func (r *PodRange) IsComplete() bool { return len(r.Prefixes()) > 0 && !r.Unreplaced }

// Strings returns the value of spec.podCIDRs. r may be nil.
func (r *PodRange) Strings() (list []string) {
	for _, prefix := range r.Prefixes() {
		list = append(list, prefix.String())
	}
	return list
}

// first returns the value of spec.podCIDR. r may be nil.
func (r *PodRange) first() string {
	if len(r.Prefixes()) == 0 {
		return ""
	}
	return r.CIDRs[0].String()
}

// Write returns the write that stores the PodRange of a host. reachable is whether this door can reach the host.
//
// Of concurrent versions the one with the higher hash wins, so the hash begins with a rank. An admin's latest choice comes first. Next is
// the earliest assignment by a door that could reach the host, because the host is most likely to use that range already.
func (r *PodRange) Write(name, author string, reachable bool) (cluster.Write, error) {
	body, err := json.Marshal(r)
	if err != nil {
		return cluster.Write{}, fmt.Errorf("cannot store the pod range of %s: %w", name, err)
	}
	hash, rank, order := sha256.Sum256(body), byte(0), ^uint64(r.Since.UnixMilli())
	switch {
	case r.Manual:
		rank, order = 2, ^order
	case reachable:
		rank = 1
	}
	hash[0] = rank
	binary.BigEndian.PutUint64(hash[1:], order)
	return cluster.Write{Key: RangeKey(name), Body: body, Hash: hash, Author: author, Seen: true}, nil
}
