package cluster

import (
	"slices"
	"time"
)

// formerStatusesFor is how long a host has to sign its statuses again with a new certificate, after its first such status has arrived.
const formerStatusesFor = 20 * time.Second

// expireFormer withdraws the statuses that other hosts signed with a former certificate and have not signed again. A host that has lost its
// disk cannot withdraw them, because no host passes them on.
func (s *Statuses) expireFormer(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for node, since := range s.recertified {
		statuses := s.table.get(node)
		switch {
		case node == s.node || len(statuses) == 0:
			delete(s.recertified, node)
		case !slices.ContainsFunc(statuses, func(k *storedStatus) bool { return k.inTree }): // its last statuses are all that is known
		case since.IsZero():
			s.recertified[node] = now
		case now.Sub(since) >= formerStatusesFor:
			delete(s.recertified, node)
			s.withdrawFormer(statuses)
		}
	}
}

// withdrawFormer withdraws the statuses of former certificates, on this host only. The caller holds mu.
func (s *Statuses) withdrawFormer(statuses hostStatuses) {
	var withdrawn []Status
	for _, k := range statuses {
		if !k.inTree && !k.isWithdrawn() {
			empty := Status{Node: k.by.node, Unit: k.unit.Value(), Sequence: k.sequence}
			withdrawn = append(withdrawn, s.storeLocked(signedStatus{Status: empty, certificate: k.by.certificate}))
		}
	}
	s.updates.add(withdrawn)
}
