package daemonset

import (
	"hash/fnv"
	"strings"

	"github.com/google/uuid"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/rand"
)

// Every host and release computes a pod's name from its uid. To keep the names of a DaemonSet's pods unique, the 27^5 suffixes are divided
// into buckets. A host's bucket follows from its name, and NewPod chooses the last bytes of the uid accordingly. Hosts whose names differ
// in a number get different buckets without coordination. The few hosts that collide share their bucket (NameShare).

// These are Kubernetes' limits for a generated name; long DaemonSet names are cut.
const (
	suffixLength  = 5
	maxNamePrefix = 63 - suffixLength
)

const (
	letters           = 27 // in Kubernetes' vowel-free alphabet
	suffixesPerBucket = 9 * letters
	bucketCount       = 81 * 27 * 27 // letters^suffixLength / suffixesPerBucket
	suffixes          = suffixesPerBucket * bucketCount
)

// PodName returns the name that NewPod gives the pod with this uid; "" if uid is not a UUID.
func PodName(daemonSet string, uid types.UID) string {
	id, err := uuid.Parse(string(uid))
	if err != nil {
		return ""
	}
	return podName(daemonSet, id)
}

// podName returns "<daemonset>-" and five characters of Kubernetes' vowel-free alphabet, derived from the pod's uid.
func podName(daemonSet string, id uuid.UUID) string {
	var random [suffixLength]byte
	for i := range random {
		random[i] = id[len(id)-suffixLength+i] & 0x7f // SafeEncodeString reads runes, so the bytes must be ASCII
	}
	return prefixOf(daemonSet) + rand.SafeEncodeString(string(random[:]))
}

func prefixOf(daemonSet string) string {
	owner, _ := JobOf(daemonSet)
	prefix := owner + "-"
	return prefix[:min(len(prefix), maxNamePrefix)]
}

// MayHavePod reports whether a pod of the DaemonSet may have this name.
func MayHavePod(daemonSet, pod string) bool {
	prefix := prefixOf(daemonSet)
	return len(pod) == len(prefix)+suffixLength && strings.HasPrefix(pod, prefix)
}

// chooseSuffix changes the last bytes of a uid, so that podName derives the n-th suffix of the host from them.
func chooseSuffix(id *uuid.UUID, daemonSet types.UID, node string, n uint64) {
	hash := fnv.New32a()
	_, _ = hash.Write([]byte(daemonSet))
	const scatter = 8_675_309 // no multiple of 3, so different suffixes stay different
	suffix := ((bucketOf(node)*suffixesPerBucket+n%suffixesPerBucket)*scatter + uint64(hash.Sum32())) % suffixes
	for i := range suffixLength {
		b := &id[len(id)-1-i]
		low := *b & 0x7f
		low += byte(suffix%letters) - low%letters
		if low > 0x7f {
			low -= letters
		}
		*b = *b&0x80 | low
		suffix /= letters
	}
}

// bucketOf returns a host's bucket. Numbers in the name are added unhashed, so that numbered hosts do not collide.
func bucketOf(node string) uint64 {
	var bucket, number, text uint64
	for i := range len(node) {
		c := node[i]
		if '0' <= c && c <= '9' {
			number = (number*10 + uint64(c-'0')) % bucketCount
			continue
		}
		if i > 0 && '0' <= node[i-1] && node[i-1] <= '9' {
			bucket = (bucket + number) * 1000 % bucketCount
			number = 0
		}
		text = (text*37 + uint64(c)) % bucketCount
	}
	return (bucket + number + text) % bucketCount
}

// NameShare is the set of numbers that a host may pass to NewPod. Hosts of the roster that share a bucket get disjoint sets.
type NameShare struct{ hosts, rank uint64 }

// NewNameShare returns a host's share of its bucket. names lists all hosts.
func NewNameShare(node string, names []string) NameShare {
	share := NameShare{hosts: 1}
	bucket := bucketOf(node)
	for _, name := range names {
		if name == node || bucketOf(name) != bucket {
			continue
		}
		share.hosts++
		if name < node {
			share.rank++
		}
	}
	return share
}

// Has reports whether the host may use the number.
func (s NameShare) Has(n uint64) bool {
	hosts := min(s.hosts, suffixesPerBucket)
	return n%suffixesPerBucket%hosts == s.rank%hosts
}
