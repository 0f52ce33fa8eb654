package cluster

import (
	"crypto/sha256"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/picketd/picket/cluster/internal/merkle"
)

// A starting host receives the statuses of all other hosts at once, 100,000 in a large fleet. Verifying so many signatures takes seconds.
// So each host also signs all its statuses together, when they have not changed for a while. This joint signature is the extension of a
// withdrawn status of jointUnit: a hash over the digests of the host's other statuses. Digests cover the single signatures.
//
// If a batch leaves a receiver with exactly the statuses that the joint signature covers, it verifies only that signature. Before it
// forwards a single status, it verifies that status' own signature: the next receiver could not use the joint signature, and the signer may
// have made the single signatures invalid on purpose.
const (
	// jointUnit is not a valid DaemonSet name. Releases that do not know it ignore a withdrawn status.
	jointUnit = "/"
	// jointSignDelay is how long a host's statuses must not have changed before it signs them together.
	jointSignDelay = time.Minute
	// minJointStatuses is the smallest number of statuses for which a joint signature saves work.
	minJointStatuses = 3
)

// jointSignature is the state of this host's own joint signature. Statuses.writing guards it.
type jointSignature struct {
	hash  [32]byte // of the statuses as last seen
	since time.Time
}

// jointHash returns the hash over a host's statuses as if added were stored. ok is false if a unit occurs twice in added.
func (s *Statuses) jointHash(node string, added []signedStatus) (hash [32]byte, count int, ok bool) {
	digests := make(map[string]merkle.Digest, len(added))
	for _, k := range added {
		digests[k.Unit] = k.digest
	}
	if len(digests) < len(added) {
		return hash, 0, false
	}
	for _, k := range s.table.get(node) {
		if _, replaced := digests[k.unit.Value()]; !replaced {
			digests[k.unit.Value()] = k.digest
		}
	}
	delete(digests, jointUnit)
	sum := sha256.New()
	for _, unit := range slices.Sorted(maps.Keys(digests)) {
		digest := digests[unit]
		sum.Write(digest[:])
	}
	return [32]byte(sum.Sum(nil)), len(digests), true
}

// SignDue signs this host's statuses together if that is due. It returns the status to send. The replication calls it.
func (s *Statuses) SignDue(now time.Time) (signed Status, changed bool, err error) {
	s.writing.Lock()
	defer s.writing.Unlock()
	hash, count, _ := s.jointHash(s.node, nil)
	if hash != s.joint.hash {
		s.joint.hash, s.joint.since = hash, now
	}
	last, _ := s.get(statusID{s.node, jointUnit})
	if count < minJointStatuses || string(last.extension) == string(hash[:]) || now.Sub(s.joint.since) < jointSignDelay {
		return last, false, nil
	}
	signed, err = s.signNext(Status{Unit: jointUnit, extension: hash[:]}, 0)
	return signed, err == nil, err
}

// verifyJoint returns the signer of a host's statuses if its joint signature covers them all, and otherwise the zero Signer.
func (s *Statuses) verifyJoint(list []signedStatus, credential []byte) (by Signer) {
	node := list[0].Node
	joint, known := s.get(statusID{node, jointUnit})
	if i := slices.IndexFunc(list, func(k signedStatus) bool { return k.Unit == jointUnit }); i >= 0 {
		joint, known = list[i].Status, true
	}
	if !known || len(list) < minJointStatuses {
		return by
	}
	if hash, _, ok := s.jointHash(node, list); !ok || string(joint.extension) != string(hash[:]) {
		return by
	}
	if by, err := s.auth.Verify(credential, joint.signedMessage(s.fleet), joint.Signature); err == nil && by.Node == node {
		return by
	}
	return Signer{}
}

// encodeRecords returns statuses as they are sent. Receivers can use the joint signature of a host only if they get all its statuses.
func (s *Statuses) encodeRecords(keys []string) iter.Seq2[string, []byte] {
	requested, together := map[string]int{}, map[string]bool{}
	for _, key := range keys {
		node, _, _ := strings.Cut(key, "\x00")
		requested[node]++
	}
	return func(yield func(string, []byte) bool) {
		for _, key := range keys {
			node, unit, _ := strings.Cut(key, "\x00")
			s.mu.RLock()
			w := s.table.get(node)
			k, ok := w.get(unit)
			var st Status
			if ok = ok && k.inTree; ok {
				st = k.toStatus()
			}
			unchecked, all := ok && k.unchecked, requested[node] >= len(w)
			s.mu.RUnlock()
			if _, known := together[node]; unchecked && !known {
				together[node] = all && s.isCoveredByJoint(node)
			}
			if ok && (!unchecked || together[node] || s.verifySingle(k, st)) && !yield(key, st.encode()) {
				return
			}
		}
	}
}

// isCoveredByJoint reports whether a host's joint signature covers its statuses as they are now.
func (s *Statuses) isCoveredByJoint(node string) bool {
	joint, _ := s.get(statusID{node, jointUnit})
	hash, _, _ := s.jointHash(node, nil)
	return string(joint.extension) == string(hash[:])
}

// verifySingle verifies the own signature of a status that was accepted by a joint signature. It deletes an invalid status.
func (s *Statuses) verifySingle(k *storedStatus, st Status) bool {
	credential, _ := s.roster.credentialOf(st.Node)
	by, err := s.auth.Verify(credential, st.signedMessage(s.fleet), st.Signature)
	s.mu.Lock()
	defer s.mu.Unlock()
	k.unchecked = err != nil || by.Node != st.Node
	if !k.unchecked {
		return true
	}
	w := s.table.get(st.Node)
	if at, found := w.indexOf(st.Unit); found && w[at] == k {
		s.setInTree(k, false)
		s.table.set(st.Node, w.withoutIndex(at))
	}
	return false
}
