package cluster

import (
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
	"unique"
	"unsafe"

	"github.com/picketd/picket/cluster/internal/merkle"
)

// storedStatus is the compact in-memory form of a status. A large fleet has 100,000, so names are shared and the rest is one string.
type storedStatus struct {
	by       *statusSigner
	unit     unique.Handle[string]
	sequence uint64
	digest   merkle.Digest
	data     string // body, extension and signature; a slice would make the struct a quarter larger

	body, extension uint8 // their lengths; maxReceivedStatus bounds them
	extended        bool
	unchecked       bool
	inTree          bool
}

// statusSigner is a host with one of its certificates.
type statusSigner struct {
	node        string
	certificate [32]byte
}

// CompareKey implements merkle.Element for keys from statusID.key.
func (k *storedStatus) CompareKey(key string) int {
	node, unit, _ := strings.Cut(key, "\x00")
	if c := strings.Compare(k.by.node, node); c != 0 {
		return c
	}
	return strings.Compare(k.unit.Value(), unit)
}

func (k *storedStatus) StateDigest() merkle.Digest { return k.digest }

func (k *storedStatus) Item() merkle.Item {
	return merkle.Item{Key: k.id().key(), Sequence: k.sequence, Digest: k.digest}
}

func (k *storedStatus) id() statusID { return statusID{k.by.node, k.unit.Value()} }

func (k *storedStatus) isWithdrawn() bool { return k.body == 0 }

// toStatus returns the status. It shares the stored bytes, which callers must not modify.
func (k *storedStatus) toStatus() Status {
	data := unsafe.Slice(unsafe.StringData(k.data), len(k.data))
	body, signature := int(k.body), int(k.body)+int(k.extension)
	st := Status{Node: k.by.node, Unit: k.unit.Value(), Sequence: k.sequence, Body: data[:body:body], Signature: data[signature:]}
	if k.extended {
		st.extension = data[body:signature:signature]
	}
	return st
}

func (k *storedStatus) toSigned() signedStatus {
	return signedStatus{Status: k.toStatus(), certificate: k.by.certificate, digest: k.digest, unchecked: k.unchecked}
}

// statusTable holds the statuses of all hosts. Its lock is held only for a map access, so that a reader of thousands of single statuses,
// such as the agent's loop, does not wait for a merge each time. Writers also hold Statuses.mu.
type statusTable struct {
	mu     sync.Mutex
	byNode map[string]hostStatuses
}

func (s *statusTable) get(node string) hostStatuses {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byNode[node]
}

func (s *statusTable) set(node string, w hostStatuses) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.byNode[node] = w
}

func (s *statusTable) remove(node string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.byNode, node)
}

func (s *statusTable) sortedNodes() []string {
	s.mu.Lock()
	nodes := slices.Collect(maps.Keys(s.byNode))
	s.mu.Unlock()
	slices.Sort(nodes)
	return nodes
}

// hostStatuses holds a host's statuses, sorted by unit. It is copy-on-write: put and withoutIndex never modify what readers see.
type hostStatuses []*storedStatus

func (w hostStatuses) indexOf(unit string) (at int, found bool) {
	return slices.BinarySearchFunc(w, unit, func(k *storedStatus, unit string) int { return strings.Compare(k.unit.Value(), unit) })
}

func (w hostStatuses) get(unit string) (*storedStatus, bool) {
	if at, found := w.indexOf(unit); found {
		return w[at], true
	}
	return nil, false
}

// put adds or replaces a status.
func (w hostStatuses) put(st signedStatus) (hostStatuses, *storedStatus) {
	k := &storedStatus{
		by: w.sharedSigner(st), unit: unique.Make(st.Unit), sequence: st.Sequence, digest: st.digest, data: string(st.Body) + string(st.extension) + string(st.Signature),
		body: uint8(len(st.Body)), extension: uint8(len(st.extension)), extended: st.extension != nil, unchecked: st.unchecked,
	}
	at, found := w.indexOf(st.Unit)
	switch {
	case found:
		w = slices.Clone(w)
		w[at] = k
	case at == len(w):
		w = append(w, k)
	default:
		w = slices.Concat(w[:at], hostStatuses{k}, w[at:])
	}
	return w, k
}

func (w hostStatuses) withoutIndex(at int) hostStatuses { return slices.Concat(w[:at], w[at+1:]) }

// sharedSigner returns the signer of a status, which the host's other statuses share.
func (w hostStatuses) sharedSigner(st signedStatus) *statusSigner {
	for _, k := range w {
		if k.by.certificate == st.certificate {
			return k.by
		}
	}
	return &statusSigner{node: strings.Clone(st.Node), certificate: st.certificate}
}

// evictionCandidate returns the lowest of the withdrawn, or of the current, statuses. full is false if their limit is not reached. Statuses
// signed with a former certificate are lower than all others.
func (w hostStatuses) evictionCandidate(withdrawn bool, now [32]byte) (lowest signedStatus, full bool) {
	most, count := maxUnits, 0
	if withdrawn {
		most = maxWithdrawn
	}
	if len(w) < most {
		return lowest, false
	}
	for _, k := range w {
		if k.isWithdrawn() != withdrawn {
			continue
		}
		count++
		if count == 1 || lowest.outranks(k.toSigned(), now) {
			lowest = k.toSigned()
		}
	}
	return lowest, count >= most
}

func (w hostStatuses) toStatuses() []Status {
	list := make([]Status, 0, len(w))
	for _, k := range w {
		list = append(list, k.toStatus())
	}
	return list
}

// storeLocked stores a status, evicts the lowest one if there are too many, and returns the stored status. The caller holds mu.
func (s *Statuses) storeLocked(st signedStatus) Status {
	w := s.table.get(st.Node)
	if old, known := w.get(st.Unit); !known || old.isWithdrawn() != st.isWithdrawn() {
		if lowest, full := w.evictionCandidate(st.isWithdrawn(), s.currentFingerprint(st.Node)); full {
			at, _ := w.indexOf(lowest.Unit)
			s.setInTree(w[at], false)
			w = w.withoutIndex(at)
		}
	}
	w, k := w.put(st)
	s.table.set(k.by.node, w)
	s.setInTree(k, s.isSignerAccepted(k.by))
	return k.toStatus()
}

// setInTree puts a status into the hash tree, or removes it. The caller holds mu.
func (s *Statuses) setInTree(k *storedStatus, offered bool) {
	k.inTree = offered
	if offered {
		s.tree.Put(k)
	} else {
		s.tree.Remove(k.id().key())
	}
}

// isSignerAccepted reports whether other hosts accept the statuses of a signer, according to the roster.
func (s *Statuses) isSignerAccepted(by *statusSigner) bool {
	return s.roster.inFleet(by.node) && s.currentFingerprint(by.node) == by.certificate
}

// currentFingerprint returns the fingerprint of a host's current certificate.
func (s *Statuses) currentFingerprint(node string) (fingerprint [32]byte) {
	if own := s.roster.noticeFrom(node, sourceSelf); own != nil {
		return own.Fingerprint
	}
	return fingerprint
}

// refreshTree updates the hash tree for hosts whose roster notices have changed. Statuses that no host accepts are removed from the tree,
// because they would be offered and refused forever.
func (s *Statuses) refreshTree(hosts iter.Seq[string]) {
	for node := range hosts {
		s.mu.Lock()
		for _, k := range s.table.get(node) {
			if accepted := s.isSignerAccepted(k.by); accepted != k.inTree {
				s.setInTree(k, accepted)
				s.recertified[node] = time.Time{}
			}
		}
		s.mu.Unlock()
	}
}

// canStore reports whether a status signed with the host's current certificate is newer than the known one, and whether there is room
// for it. The caller holds mu.
func (s *Statuses) canStore(st Status) (newer, room bool) {
	w, k := s.table.get(st.Node), signedStatus{Status: st, certificate: s.currentFingerprint(st.Node)}
	old, known := w.get(st.Unit)
	newer, room = !known || k.outranks(old.toSigned(), k.certificate), true
	if known && st.Node == s.node { // this host may have used the sequence before a restart
		newer = st.Sequence > old.sequence || (st.Sequence == old.sequence && st.digest() != old.digest)
	}
	if newer && (!known || old.isWithdrawn() != st.isWithdrawn()) {
		lowest, full := w.evictionCandidate(st.isWithdrawn(), k.certificate)
		room = !full || k.outranks(lowest, k.certificate)
	}
	return newer, room
}

// canStillStore checks again, under the lock, that a verified status is new and accepted. The caller holds mu.
func (s *Statuses) canStillStore(k signedStatus) bool {
	newer, room := s.canStore(k.Status)
	return newer && room && s.roster.inFleet(k.Node) && s.currentFingerprint(k.Node) == k.certificate
}
