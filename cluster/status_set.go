package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"go.etcd.io/bbolt"

	"github.com/picketd/picket/cluster/internal/merkle"
	"github.com/picketd/picket/internal/sys/chans"
)

const (
	// MaxStatus is the maximum size of the body of a status, in bytes.
	MaxStatus = 120
	// maxReceivedStatus leaves room for additions of later releases.
	maxReceivedStatus = 2 * MaxStatus
	// maxUnit is the maximum length of a unit's name: namespace and name of a DaemonSet.
	maxUnit = 320
	// maxUnits and maxWithdrawn bound the current and the withdrawn statuses kept per host. Beyond that, the statuses with the highest
	// sequences are kept regardless of their order of arrival, so that all hosts keep the same set.
	maxUnits     = 4096
	maxWithdrawn = 256
	// sequenceMargin is how many statuses share one write to disk.
	sequenceMargin = 1 << 12
	sequenceName   = "status"
	// maxSequence leaves room above: a restarted host must be able to continue above its old sequence.
	maxSequence = 1 << 62
)

// Status is a host's signed report on a unit: a DaemonSet or the host itself. The one with the higher sequence is valid. Honest
// hosts never use a sequence twice; otherwise the higher encoded status is valid. An empty body withdraws the status. Units and
// bodies are opaque here.
type Status struct {
	Node      string
	Unit      string
	Sequence  uint64
	Body      []byte
	Signature []byte // made with the certificate in the host's own roster notice

	extension []byte // fields of a later release, signed too; nil when there are none
}

// StatusRefusals counts the statuses that were not merged.
type StatusRefusals struct {
	Stale     uint64 // known already, or older
	Malformed uint64
	Unsigned  uint64 // not signed by the host, or the host is not in the roster

	forged   int    // how many of the Unsigned failed a signature check
	stranger string // the host of one of the Unsigned that has no notice in the roster
}

type statusID struct{ node, unit string }

func (s Status) id() statusID { return statusID{s.Node, s.Unit} }

// key returns the status' key in the hash tree. Names of nodes have no NUL.
func (id statusID) key() string { return id.node + "\x00" + id.unit }

// Statuses holds the last statuses of all hosts, in memory only: a restarted host gets them from the others. The statuses of a
// failed host stay. Any goroutine may call its methods; callers must not change the returned bytes.
type Statuses struct {
	fleet    string
	node     string
	auth     Authenticator
	roster   *Roster
	sequence *Counter

	writing sync.Mutex        // held while this host's own status changes; taken before mu
	held    map[string]Status // see HoldWithdrawals; nil unless it is in effect. Guarded by writing.
	joint   jointSignature
	mu      sync.RWMutex
	table   statusTable
	tree    *merkle.Tree
	updates statusUpdates
	// recertified has the hosts with statuses of a former certificate, and since when the host signs with the new one; see expireFormer.
	recertified map[string]time.Time
}

// OpenStatuses returns empty Statuses. The sequence of this host's statuses continues above those before the restart.
func OpenStatuses(db *bbolt.DB, fleet, node string, auth Authenticator, roster *Roster) (*Statuses, error) {
	sequence, err := OpenCounter(db, sequenceName, sequenceMargin)
	if err != nil {
		return nil, err
	}
	return &Statuses{
		fleet: fleet, node: node, auth: auth, roster: roster, sequence: sequence,
		table: statusTable{byNode: map[string]hostStatuses{}}, tree: merkle.New(), updates: newStatusUpdates(),
		recertified: map[string]time.Time{},
	}, nil
}

// Say sets this host's status of a unit. changed is false if it is the same as before. An empty body withdraws the status. The
// sequence is saved before Say returns.
func (s *Statuses) Say(unit string, body []byte) (signed Status, changed bool, err error) {
	s.writing.Lock()
	defer s.writing.Unlock()
	last, known := s.get(statusID{s.node, unit})
	if (!known && len(body) == 0) || (known && string(last.Body) == string(body)) {
		return last, false, nil
	}
	signed, err = s.signNext(Status{Unit: unit, Body: body}, 0)
	return signed, err == nil, err
}

// signNext signs and stores a status of this host, with a sequence above floor. The caller holds writing.
func (s *Statuses) signNext(signed Status, floor uint64) (Status, error) {
	signed.Node = s.node
	err := signed.validate()
	if len(signed.Body) > MaxStatus {
		err = fmt.Errorf("the status is %d bytes; the maximum is %d", len(signed.Body), MaxStatus)
	}
	if err == nil {
		signed.Sequence, err = s.sequence.NextAbove(floor)
	}
	if err != nil {
		return signed, fmt.Errorf("cannot set the status of %q: %w", signed.Unit, err)
	}
	var self Signer
	signed.Signature, err = s.auth.Sign(func(signer Signer, _ []byte) []byte {
		self = signer
		return signed.signedMessage(s.fleet)
	})
	if err != nil {
		return signed, fmt.Errorf("cannot set the status of %q: %w", signed.Unit, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.storeLocked(signedStatus{Status: signed, certificate: self.Fingerprint, digest: signed.digest()}), nil
}

// Merge merges statuses of other hosts. changed lists the new ones, which should be passed on. If it receives this host's own
// statuses from before a restart, it signs newer ones and returns them too.
func (s *Statuses) Merge(statuses []Status) (changed []Status, refused StatusRefusals, err error) {
	changed, refused, err = s.mergeLimited(statuses, len(statuses))
	refused.stranger = "" // callers may compare the counts with ==
	return changed, refused, err
}

// mergeLimited is Merge, but after allowed invalid signatures it refuses the remaining statuses without verifying them.
func (s *Statuses) mergeLimited(statuses []Status, allowed int) (changed []Status, refused StatusRefusals, err error) {
	signed := s.verifyNew(statuses, allowed, &refused)
	var earlier []Status
	for part := range slices.Chunk(signed, mergeBatchSize) {
		added, own := s.storeNew(part)
		changed, earlier = append(changed, added...), append(earlier, own...)
	}
	s.updates.add(changed)
	own, err := s.resignAbove(earlier)
	return append(changed, own...), refused, err
}

// storeNew stores and returns the verified statuses of other hosts. earlier lists this host's own statuses from before a restart.
func (s *Statuses) storeNew(signed []signedStatus) (changed, earlier []Status) {
	changed = make([]Status, 0, len(signed))
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, k := range signed {
		switch {
		case !s.canStillStore(k): // another goroutine was faster, or the host has been deleted meanwhile
		case k.Node == s.node:
			earlier = append(earlier, k.Status)
		default:
			changed = append(changed, s.storeLocked(k))
		}
	}
	return changed, earlier
}

// verifyNew returns the statuses that are new and signed by their hosts. It verifies the signatures of new statuses only.
func (s *Statuses) verifyNew(statuses []Status, allowed int, refused *StatusRefusals) (signed []signedStatus) {
	for i, st := range statuses {
		if s.isNew(st, refused) {
			if signed == nil {
				signed = make([]signedStatus, 0, len(statuses)-i)
			}
			signed = append(signed, signedStatus{Status: st, digest: st.digest()})
		}
	}
	valid := signed[:0]
	for rest := signed; len(rest) > 0; {
		ofHost := slices.IndexFunc(rest, func(k signedStatus) bool { return k.Node != rest[0].Node })
		if ofHost < 0 {
			ofHost = len(rest)
		}
		valid = append(valid, s.verifyHost(rest[:ofHost], allowed, refused)...)
		rest = rest[ofHost:]
	}
	return valid
}

func (s *Statuses) isNew(st Status, refused *StatusRefusals) bool {
	if st.validate() != nil {
		refused.Malformed++
		return false
	}
	s.mu.RLock()
	newer, room := s.canStore(st)
	s.mu.RUnlock()
	switch {
	case !newer, !room && st.isWithdrawn():
		refused.Stale++
	case !room:
		refused.Malformed++
	default:
		return true
	}
	return false
}

// verifyHost filters a host's statuses in place, and keeps those with a valid signature.
func (s *Statuses) verifyHost(list []signedStatus, allowed int, refused *StatusRefusals) []signedStatus {
	credential, known := s.roster.credentialOf(list[0].Node)
	if !known {
		refused.stranger = list[0].Node
	}
	if !known || !s.roster.inFleet(list[0].Node) {
		refused.Unsigned += uint64(len(list))
		return nil
	}
	valid := list[:0]
	together := s.verifyJoint(list, credential)
	for _, k := range list {
		by := together
		switch {
		case by.Node != "":
			k.unchecked = k.Unit != jointUnit
		case refused.forged < allowed:
			by, _ = s.auth.Verify(credential, k.signedMessage(s.fleet), k.Signature)
			if by.Node != k.Node {
				refused.forged++
			}
		}
		if by.Node != k.Node {
			refused.Unsigned++
			continue
		}
		k.certificate = by.Fingerprint
		valid = append(valid, k)
	}
	return valid
}

// resignAbove re-signs this host's current statuses with sequences above those from before a restart. It withdraws the other units.
func (s *Statuses) resignAbove(earlier []Status) (signed []Status, err error) {
	if len(earlier) == 0 {
		return nil, nil
	}
	s.writing.Lock()
	defer s.writing.Unlock()
	for _, old := range earlier {
		now, known := s.get(old.id())
		if !known && s.held != nil && old.Unit != jointUnit && !old.isWithdrawn() {
			s.held[old.Unit] = old
			continue
		}
		if known && now.Sequence > old.Sequence {
			continue
		}
		next, e := s.signNext(Status{Unit: old.Unit, Body: now.Body, extension: now.extension}, old.Sequence)
		if err = errors.Join(err, e); e == nil {
			signed = append(signed, next)
		}
	}
	return signed, err
}

// HoldWithdrawals leaves the statuses from before a restart in effect on other hosts while this host prepares its first ones. release
// withdraws those that Say has not replaced, and returns the statuses to pass on.
func (s *Statuses) HoldWithdrawals() (release func() ([]Status, error)) {
	s.writing.Lock()
	defer s.writing.Unlock()
	s.held = map[string]Status{}
	return func() ([]Status, error) {
		s.writing.Lock()
		held := slices.Collect(maps.Values(s.held))
		s.held = nil
		s.writing.Unlock()
		return s.resignAbove(held)
	}
}

// Renew signs this host's statuses again if its certificate has changed, and returns them.
func (s *Statuses) Renew() ([]Status, error) {
	self, err := s.auth.Self()
	if err != nil {
		return nil, err
	}
	s.writing.Lock()
	defer s.writing.Unlock()
	var old []Status
	for _, k := range s.table.get(s.node) {
		if k.by.certificate != self.Fingerprint {
			old = append(old, k.toStatus())
		}
	}
	slices.SortFunc(old, func(a, b Status) int { return cmp.Compare(a.Sequence, b.Sequence) })
	var renewed []Status
	for _, st := range old {
		signed, e := s.signNext(st, 0)
		if e == nil {
			renewed = append(renewed, signed)
		}
		err = errors.Join(err, e)
	}
	return renewed, err
}

func (s *Statuses) get(id statusID) (Status, bool) {
	k, ok := s.table.get(id.node).get(id.unit)
	if !ok {
		return Status{}, false
	}
	return k.toStatus(), true
}

// Get returns a host's status of a unit, or false if there is none or it was withdrawn.
func (s *Statuses) Get(node, unit string) (Status, bool) {
	st, ok := s.get(statusID{node, unit})
	return st, ok && len(st.Body) > 0
}

// Of returns all statuses of a host, sorted by unit. Withdrawn ones have no body.
func (s *Statuses) Of(node string) []Status {
	return s.table.get(node).toStatuses()
}

// All returns the statuses of all hosts, sorted by node and unit.
func (s *Statuses) All() []Status {
	var list []Status
	for _, node := range s.table.sortedNodes() {
		list = append(list, s.table.get(node).toStatuses()...)
	}
	return list
}

// Forget deletes the statuses of a host that is no longer in the fleet.
func (s *Statuses) Forget(node string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, k := range s.table.get(node) {
		s.setInTree(k, false)
	}
	s.table.remove(node)
}

// statusUpdates collects the IDs of other hosts' changed statuses until the agent calls TakeNews.
type statusUpdates struct {
	mu     sync.Mutex
	units  map[string]map[string]bool // grouped by node, so that the reader accesses each host's memory only once
	signal chan struct{}
}

func newStatusUpdates() statusUpdates {
	return statusUpdates{units: map[string]map[string]bool{}, signal: make(chan struct{}, 1)}
}

func (n *statusUpdates) add(changed []Status) {
	if len(changed) == 0 {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, st := range changed {
		if st.Unit == jointUnit {
			continue
		}
		if n.units[st.Node] == nil {
			n.units[st.Node] = map[string]bool{}
		}
		n.units[st.Node][st.Unit] = true
	}
	if len(n.units) > 0 {
		chans.Signal(n.signal)
	}
}

func (n *statusUpdates) drain() []statusID {
	n.mu.Lock()
	defer n.mu.Unlock()
	var ids []statusID
	for node, units := range n.units {
		for unit := range units {
			if len(ids) == maxUpdatesPerTake {
				chans.Signal(n.signal)
				return ids
			}
			ids = append(ids, statusID{node, unit})
			delete(units, unit)
		}
		delete(n.units, node)
	}
	n.units = map[string]map[string]bool{} // a map never releases its buckets
	return ids
}

// News receives a value when another host's status has changed. One reader calls TakeNews then.
func (s *Statuses) News() <-chan struct{} { return s.updates.signal }

// maxUpdatesPerTake bounds the result of TakeNews: after a start, all statuses of the fleet are new.
const maxUpdatesPerTake = 256

// TakeNews returns the current version of other hosts' statuses that have changed since the last call. If there are many, it returns a
// part of them, and News receives another value.
func (s *Statuses) TakeNews() []Status {
	var list []Status
	for _, id := range s.updates.drain() {
		if st, ok := s.get(id); ok {
			list = append(list, st)
		}
	}
	return list
}
