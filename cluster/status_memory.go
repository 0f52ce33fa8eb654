package cluster

import (
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"unique"
	"unsafe"

	"github.com/picketd/picket/cluster/internal/merkle"
)

// keptStatus is a status in memory. A large fleet has 100,000 of them: they share the names, and the rest is in one piece.
type keptStatus struct {
	by       *statusSigner
	unit     unique.Handle[string]
	sequence uint64
	digest   merkle.Digest
	data     string // body, extension and signature; as a slice it would make the whole a quarter larger

	body, extension uint8 // their lengths; maxReceivedStatus bounds them
	extended        bool
	unchecked       bool
	offered         bool // it is in the hash tree
}

// statusSigner is a host with one of its certificates.
type statusSigner struct {
	node        string
	certificate [32]byte
}

var _ merkle.Element = (*keptStatus)(nil)

// CompareKey compares with statusID.key.
func (k *keptStatus) CompareKey(key string) int {
	node, unit, _ := strings.Cut(key, "\x00")
	if c := strings.Compare(k.by.node, node); c != 0 {
		return c
	}
	return strings.Compare(k.unit.Value(), unit)
}

func (k *keptStatus) StateDigest() merkle.Digest { return k.digest }

func (k *keptStatus) Item() merkle.Item {
	return merkle.Item{Key: k.id().key(), Sequence: k.sequence, Digest: k.digest}
}

func (k *keptStatus) id() statusID { return statusID{k.by.node, k.unit.Value()} }

func (k *keptStatus) withdrawn() bool { return k.body == 0 }

// status returns the status. It shares its bytes, which nobody may change.
func (k *keptStatus) status() Status {
	data := unsafe.Slice(unsafe.StringData(k.data), len(k.data))
	body, signature := int(k.body), int(k.body)+int(k.extension)
	st := Status{Node: k.by.node, Unit: k.unit.Value(), Sequence: k.sequence, Body: data[:body:body], Signature: data[signature:]}
	if k.extended {
		st.extension = data[body:signature:signature]
	}
	return st
}

func (k *keptStatus) signed() signedStatus {
	return signedStatus{Status: k.status(), certificate: k.by.certificate, digest: k.digest, unchecked: k.unchecked}
}

// keptStatuses holds the statuses of all hosts. Its lock is held for no longer than a map takes: whoever reads thousands one by one, as the
// agent's loop does, would otherwise wait for a merge each time. Writers also hold Statuses.mu.
type keptStatuses struct {
	mu     sync.Mutex
	byNode map[string]hostStatuses
}

func (s *keptStatuses) of(node string) hostStatuses {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byNode[node]
}

func (s *keptStatuses) set(node string, w hostStatuses) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.byNode[node] = w
}

func (s *keptStatuses) forget(node string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.byNode, node)
}

func (s *keptStatuses) nodes() []string {
	s.mu.Lock()
	nodes := slices.Collect(maps.Keys(s.byNode))
	s.mu.Unlock()
	slices.Sort(nodes)
	return nodes
}

// hostStatuses holds a host's statuses, sorted by unit. What a reader can see does not change: put and without return another list.
type hostStatuses []*keptStatus

func (w hostStatuses) find(unit string) (at int, found bool) {
	return slices.BinarySearchFunc(w, unit, func(k *keptStatus, unit string) int { return strings.Compare(k.unit.Value(), unit) })
}

func (w hostStatuses) get(unit string) (*keptStatus, bool) {
	at, found := w.find(unit)
	if !found {
		return nil, false
	}
	return w[at], true
}

// put adds or replaces a status.
func (w hostStatuses) put(st signedStatus) (hostStatuses, *keptStatus) {
	k := &keptStatus{
		by: w.signer(st), unit: unique.Make(st.Unit), sequence: st.Sequence, digest: st.digest, data: string(st.Body) + string(st.extension) + string(st.Signature),
		body: uint8(len(st.Body)), extension: uint8(len(st.extension)), extended: st.extension != nil, unchecked: st.unchecked,
	}
	at, found := w.find(st.Unit)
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

func (w hostStatuses) without(at int) hostStatuses { return slices.Concat(w[:at], w[at+1:]) }

// signer returns the signer of a status, which the host's other statuses share.
func (w hostStatuses) signer(st signedStatus) *statusSigner {
	for _, k := range w {
		if k.by.certificate == st.certificate {
			return k.by
		}
	}
	return &statusSigner{node: strings.Clone(st.Node), certificate: st.certificate}
}

// lowest returns the status to delete if there are too many of its kind; full is false if there is room. Statuses signed with a
// former certificate are lower than all others.
func (w hostStatuses) lowest(withdrawn bool, now [32]byte) (lowest signedStatus, full bool) {
	most, count := maxUnits, 0
	if withdrawn {
		most = maxWithdrawn
	}
	if len(w) < most {
		return lowest, false
	}
	for _, k := range w {
		if k.withdrawn() != withdrawn {
			continue
		}
		if count++; count == 1 || lowest.above(k.signed(), now) {
			lowest = k.signed()
		}
	}
	return lowest, count >= most
}

func (w hostStatuses) statuses() []Status {
	list := make([]Status, 0, len(w))
	for _, k := range w {
		list = append(list, k.status())
	}
	return list
}

// store stores a status and deletes the lowest one if there are too many. It returns the stored one. The caller holds mu.
func (s *Statuses) store(st signedStatus) Status {
	w := s.kept.of(st.Node)
	if old, known := w.get(st.Unit); !known || old.withdrawn() != st.withdrawn() {
		if lowest, full := w.lowest(st.withdrawn(), s.certificate(st.Node)); full {
			at, _ := w.find(lowest.Unit)
			s.offer(w[at], false)
			w = w.without(at)
		}
	}
	w, k := w.put(st)
	s.kept.set(k.by.node, w)
	s.offer(k, s.accepted(k.by))
	return k.status()
}

// offer puts a status into the hash tree, or removes it. The caller holds mu.
func (s *Statuses) offer(k *keptStatus, offered bool) {
	if k.offered = offered; offered {
		s.tree.Put(k)
	} else {
		s.tree.Remove(k.id().key())
	}
}

// accepted reports whether other hosts accept the statuses of a signer, according to the roster.
func (s *Statuses) accepted(by *statusSigner) bool {
	return s.roster.inFleet(by.node) && s.certificate(by.node) == by.certificate
}

// certificate returns the fingerprint of a host's current certificate.
func (s *Statuses) certificate(node string) (fingerprint [32]byte) {
	if own := s.roster.notice(node, sourceSelf); own != nil {
		return own.Fingerprint
	}
	return fingerprint
}

// refreshTree removes statuses that no host accepts from the hash tree: they would be offered, and refused, for ever. hosts are those
// whose notices in the roster have changed.
func (s *Statuses) refreshTree(hosts iter.Seq[string]) {
	for node := range hosts {
		s.mu.Lock()
		for _, k := range s.kept.of(node) {
			if accepted := s.accepted(k.by); accepted != k.offered {
				s.offer(k, accepted)
			}
		}
		s.mu.Unlock()
	}
}

// fits reports whether a status signed with the host's current certificate is newer than the known one, and whether there is room
// for it. The caller holds mu.
func (s *Statuses) fits(st Status) (newer, room bool) {
	w, k := s.kept.of(st.Node), signedStatus{Status: st, certificate: s.certificate(st.Node)}
	old, known := w.get(st.Unit)
	newer, room = !known || k.above(old.signed(), k.certificate), true
	if known && st.Node == s.node { // this host may have used the sequence before a restart
		newer = st.Sequence > old.sequence || st.Sequence == old.sequence && st.digest() != old.digest
	}
	if newer && (!known || old.withdrawn() != st.withdrawn()) {
		lowest, full := w.lowest(st.withdrawn(), k.certificate)
		room = !full || k.above(lowest, k.certificate)
	}
	return newer, room
}

// stillFits checks again, under the lock, that a verified status is new and accepted. The caller holds mu.
func (s *Statuses) stillFits(k signedStatus) bool {
	newer, room := s.fits(k.Status)
	return newer && room && s.roster.inFleet(k.Node) && s.certificate(k.Node) == k.certificate
}
