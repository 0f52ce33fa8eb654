package cluster

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"go.etcd.io/bbolt"

	"github.com/picketd/picket/cluster/internal/wire"
)

var bucketRoster = []byte("roster") // source 1, node -> notice, checksum 4

// errOlderCertificate reports that an older certificate has replaced a newer one.
var errOlderCertificate = errors.New("this host's certificate is older than the certificate that the fleet has for this host: install the newer " +
	"certificate, or issue a new one with picket pki host")

// Roster holds the highest notices about every host that ever was in the fleet, except expired ephemeral hosts. It is in memory
// and in a bbolt file; everything it returns has been saved, except for notices that refuse certificates while the file cannot be written
// (store_unsaved.go). Any goroutine may call its methods.
type Roster struct {
	db    *bbolt.DB
	path  string // of db, whose Path method races with Close
	fleet string
	auth  Authenticator
	// checkDoor returns an error if a door's notices must be refused; see RefuseSigners.
	checkDoor func(Signer) error

	writing    sync.Mutex // held during a whole change; taken before mu
	gossipAddr netip.AddrPort
	api        string // gossipAddr and api are this host's addresses; guarded by writing
	// onDisk holds the saved notices of the hosts whose current notices are only in memory; guarded by writing.
	onDisk          map[string]hostNotices
	lastExpiryCheck expiryCheck // guarded by writing

	mu      sync.RWMutex
	hosts   map[string]*rosterHost
	sorted  []*rosterHost       // by name
	byDoors map[string][]Notice // the notices signed by doors, by the host that they concern; few hosts have any
	version uint64              // number of changes
	digest  rosterDigest
	watches []*changedHosts
	damaged []error
}

// Refusals counts the notices that were not merged.
type Refusals struct {
	Stale     uint64 // known already, or older than the known one
	Malformed uint64
	Unsigned  uint64 // not signed by an authorized host
}

// OpenRoster reads the roster. It skips damaged notices, which other hosts will send again. See Damaged.
func OpenRoster(db *bbolt.DB, fleet string, auth Authenticator) (*Roster, error) {
	r := &Roster{db: db, path: db.Path(), fleet: fleet, auth: auth, hosts: map[string]*rosterHost{}, byDoors: map[string][]Notice{}, onDisk: map[string]hostNotices{}}
	hosts := map[string]hostNotices{}
	err := db.Update(func(tx *bbolt.Tx) error {
		bucket, err := tx.CreateBucketIfNotExists(bucketRoster)
		if err != nil {
			return err
		}
		return bucket.ForEach(func(k, v []byte) error {
			n, err := decodeStored(k, v)
			if err != nil {
				r.damaged = append(r.damaged, fmt.Errorf("member list record %q: %w", k, err))
				return nil
			}
			hosts[n.Node], _ = hosts[n.Node].merge(n)
			return nil
		})
	})
	if err != nil {
		return nil, fmt.Errorf("cannot read the member list in %s: %w", db.Path(), err)
	}
	r.applyChanges(hosts)
	return r, nil
}

func rosterKey(source int, node string) []byte { return append([]byte{byte(source)}, node...) }

func encodeStored(key []byte, n Notice) []byte {
	b := encodeNotice(n)
	return binary.BigEndian.AppendUint32(b, wire.Sum(string(key), b))
}

func decodeStored(key, b []byte) (Notice, error) {
	end := len(b) - sumLength
	if end < 0 || wire.Sum(string(key), b[:end]) != binary.BigEndian.Uint32(b[end:]) {
		return Notice{}, errors.New("the checksum is wrong")
	}
	r := &wire.Reader{Rest: b[:end]}
	n, err := readNotice(r)
	if err == nil && len(r.Rest) > 0 {
		err = errors.New("unexpected data at the end of the record")
	}
	return n, err
}

// mergeBatchSize is how many notices or statuses are merged before the lock is released.
const mergeBatchSize = 128

// Merge merges notices of other hosts. changed lists the new ones, which are in effect and should be passed on; refused counts the
// invalid and the known ones. After an error, only the notices that refuse certificates may have been merged.
func (r *Roster) Merge(notices []Notice) (changed []Notice, refused Refusals, err error) {
	for part := range slices.Chunk(notices, mergeBatchSize) {
		added, failed := r.mergeBatch(part, &refused)
		changed, err = append(changed, added...), cmp.Or(err, failed)
	}
	return changed, refused, err
}

func (r *Roster) mergeBatch(notices []Notice, refused *Refusals) (changed []Notice, err error) {
	r.writing.Lock()
	defer r.writing.Unlock()
	changes := map[string]hostNotices{}
	for _, n := range notices {
		w, known := changes[n.Node]
		if !known {
			w = r.noticesOf(n.Node)
		}
		w, added := r.mergeVerified(w, n, refused)
		if added {
			changes[n.Node] = w
			changed = append(changed, n)
		}
	}
	if err = r.commit(changes); err != nil {
		changed = slices.DeleteFunc(changed, func(n Notice) bool {
			return r.noticesOf(n.Node)[n.source()].id() != n.id()
		})
	}
	return changed, err
}

// mergeVerified merges a notice if its signature is valid. It verifies new notices only.
func (r *Roster) mergeVerified(w hostNotices, n Notice, refused *Refusals) (hostNotices, bool) {
	if err := n.validate(w.highestEntry()); err != nil {
		refused.Malformed++
		return w, false
	}
	merged, added := w.merge(n)
	if !added {
		merged, added = r.mergeResigned(w, n)
	}
	if !added || r.isSignerRefused(n) || w.isExpired(n, time.Now()) {
		refused.Stale++
		return w, false
	}
	signer, err := r.auth.Verify(n.Credential, n.signedMessage(r.fleet), n.Signature)
	if err == nil {
		err = cmp.Or(n.checkSigner(signer), checkIssued(r.auth, n.Credential, time.Now()))
	}
	if err != nil {
		refused.Unsigned++
		return w, false
	}
	return merged, true
}

// commit saves notices, then makes them visible to readers. If it cannot save them, it applies only the notices that refuse certificates,
// and fails if there are others.
func (r *Roster) commit(changes map[string]hostNotices) error {
	if len(changes) == 0 {
		return nil
	}
	switch err := r.save(changes); {
	case err == nil:
		r.applyChanges(changes)
	case !r.applyUnsaved(changes):
		return err
	}
	return nil
}

// save writes changes, together with the notices that are only in memory.
func (r *Roster) save(changes map[string]hostNotices) error {
	err := r.db.Update(func(tx *bbolt.Tx) error {
		if err := r.writeUnsaved(tx.Bucket(bucketRoster)); err != nil {
			return err
		}
		for node, w := range changes {
			if err := writeNotices(tx.Bucket(bucketRoster), node, r.noticesOf(node), w); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("cannot write the member list to %s: %w", r.path, err)
	}
	clear(r.onDisk)
	return nil
}

// writeNotices writes the notices of a host that differ from old.
func writeNotices(bucket *bbolt.Bucket, node string, old, w hostNotices) error {
	for source, n := range w {
		key := rosterKey(source, node)
		switch {
		case n.Entry == 0 && old[source].Entry > 0:
			if err := bucket.Delete(key); err != nil {
				return err
			}
		case n.Entry > 0 && n.id() != old[source].id():
			if err := bucket.Put(key, encodeStored(key, n)); err != nil {
				return err
			}
		}
	}
	return nil
}

// Say signs this host's notice about a node and saves it. A notice about itself and an admission get a new entry, above all known
// ones; a reaping or deletion keeps the highest known entry. Say returns errOlderCertificate if this host has used a newer
// certificate before.
func (r *Roster) Say(node string, state RosterState) (Notice, error) {
	r.writing.Lock()
	defer r.writing.Unlock()
	w := r.noticesOf(node)
	n := Notice{Node: node, State: state, Entry: w.highestEntry()}
	if self, err := r.auth.Self(); err == nil && self.Node != node {
		n.extension, err = w.deadlineExtension(state, time.Now())
		if err != nil {
			return Notice{}, fmt.Errorf("cannot mark %s as %s: %w", node, state, err)
		}
	}
	var self Signer
	signature, err := r.auth.Sign(func(s Signer, credential []byte) []byte {
		self, n.By, n.Credential = s, s.Node, credential
		switch {
		case n.source() == sourceSelf:
			n.Fingerprint, n.Issued, n.At, n.API = s.Fingerprint, s.Issued, r.gossipAddr, r.api
			n.Entry++
		case state == RosterMember:
			n.Entry++
		case state == RosterDeleted:
			n.Fingerprint, n.Issued = w[sourceSelf].Fingerprint, w.deletedUpTo(time.Now(), admitsHosts(r.auth))
		}
		return n.signedMessage(r.fleet)
	})
	if err == nil {
		n.Signature = signature
		err = errors.Join(n.validate(w.highestEntry()), n.checkSigner(self))
	}
	if n.source() == sourceSelf && w[sourceSelf].Issued > time.Now().Unix() && len(r.All()) == 1 {
		w[sourceSelf] = Notice{} // the clock was ahead, and no other host has seen that certificate
	}
	if err == nil && n.source() == sourceSelf && n.Issued < w[sourceSelf].Issued {
		err = errOlderCertificate
	}
	if err != nil {
		return Notice{}, fmt.Errorf("cannot mark %s as %s: %w", node, state, err)
	}
	merged, added := w.merge(n)
	if !added {
		return w[n.source()], nil
	}
	return n, r.commit(map[string]hostNotices{node: merged})
}

// setAddress sets the addresses for this host's future notices.
func (r *Roster) setAddress(at netip.AddrPort, api string) {
	r.writing.Lock()
	defer r.writing.Unlock()
	r.gossipAddr, r.api = at, api
}

// Refused reports whether a deletion refuses a host's certificate, given the start of its validity.
func (r *Roster) Refused(node string, issued time.Time) bool {
	d := r.noticeFrom(node, sourceDoors)
	return d != nil && d.State == RosterDeleted && issued.Unix() <= d.Issued
}

// Damaged lists the notices that could not be read when the roster was opened.
func (r *Roster) Damaged() []error { return r.damaged }

// encodeSummary returns the IDs of all notices. A peer uses them to find the notices that this host lacks.
func (r *Roster) encodeSummary() []byte {
	var b []byte
	for n := range r.allNotices() {
		b = append(b, n.id[:]...)
	}
	return b
}

// missingFrom returns the notices that are not in a host's summary.
func (r *Roster) missingFrom(has map[noticeID]bool) []Notice {
	var missing []Notice
	for n := range r.allNotices() {
		if !has[n.id] {
			missing = append(missing, n.Notice)
		}
	}
	return missing
}
