package archive

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"go.etcd.io/bbolt"

	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/sys/file"
)

// The state file belongs to one fleet, identified by its name and its authorities. When the authorities change, at least one must remain.
// If the file belongs to another fleet:
//
//   - A host that has never contacted another host follows its cluster.name or its certificates, and keeps its objects.
//   - Otherwise a different name alone counts as a mistake while the host has pods: the host stays in its fleet until picket leave.
//   - Otherwise the state is archived, so that the new fleet never receives it. It is reused when the host returns (recover.go).
//   - Objects that were applied to a standalone host move with it into a fleet.
//
// This stops no pod: a pod whose DaemonSet is unknown keeps running.

// The bucket and the keys that record the owner.
var (
	BucketBinding = []byte("binding") // keys: the fleet's name; the authorities' SHA-256, concatenated, empty for a standalone host; format
	keyCluster    = []byte("cluster")
	keyAuthority  = []byte("authorities")
	KeyFormat     = []byte("format")
)

// StateFormat is the format of all data in the state file without its own format number. The first release wrote no number.
const StateFormat = 1

// Owner is the fleet that a state belongs to. Fleet is empty for a new state.
type Owner struct {
	Fleet       string
	Authorities []byte
}

// AuthoritySums returns the concatenated SHA-256 sums of the authorities that a host trusts.
func AuthoritySums(id *pki.Identity) []byte { return sumsOf(id.AuthorityCertificates()) }

func sumsOf(authorities [][]byte) (sums []byte) {
	for _, ca := range authorities {
		sum := sha256.Sum256(ca)
		sums = append(sums, sum[:]...)
	}
	return sums
}

// Shares reports whether two owners have an authority in common.
func (o Owner) Shares(other Owner) bool {
	for sum := range slices.Chunk(o.Authorities, sha256.Size) {
		for s := range slices.Chunk(other.Authorities, sha256.Size) {
			if bytes.Equal(sum, s) {
				return true
			}
		}
	}
	return false
}

// standaloneSuffix marks the state of a host before it joined a fleet.
const standaloneSuffix = ".of-this-host"

// RenamedSuffix marks the state that a host had under another fleet name, before it contacted another host.
const RenamedSuffix = ".named."

// ArchivePath returns the path for an owner's state that is archived: <path>.of.<fleet>.<authority>.<authority>.<time>.
func (o Owner) ArchivePath(path string) string {
	if len(o.Authorities) == 0 {
		return path + standaloneSuffix
	}
	path += ".of." + o.Fleet
	for sum := range slices.Chunk(o.Authorities, sha256.Size) {
		path += fmt.Sprintf(".%x", sum[:8])
	}
	return path + time.Now().UTC().Format(".20060102T150405.000")
}

// FindArchived returns the path of an archived state that shares an authority with the owner; "" if there is none.
func (o Owner) FindArchived(path string) string {
	if alone := path + standaloneSuffix; len(o.Authorities) == 0 && file.Exists(alone) {
		return alone
	}
	for sum := range slices.Chunk(o.Authorities, sha256.Size) {
		if found, _ := filepath.Glob(fmt.Sprintf("%s.of.%s.*%x.*", path, o.Fleet, sum[:8])); len(found) > 0 {
			return found[len(found)-1]
		}
	}
	return ""
}

// ReadOwner returns the fleet that a state file belongs to.
func ReadOwner(db *bbolt.DB) (o Owner, err error) {
	err = db.View(func(tx *bbolt.Tx) error {
		if b := tx.Bucket(BucketBinding); b != nil {
			o = Owner{string(b.Get(keyCluster)), bytes.Clone(b.Get(keyAuthority))}
		}
		return nil
	})
	return o, err
}

// CheckFormat returns a NewerError when a newer picketd has written the state.
func CheckFormat(db *bbolt.DB) error {
	return db.View(func(tx *bbolt.Tx) error {
		b := tx.Bucket(BucketBinding)
		if b == nil {
			return nil
		}
		if format, _ := strconv.Atoi(string(b.Get(KeyFormat))); format > StateFormat {
			return &state.NewerError{What: db.Path()}
		}
		return nil
	})
}

// SaveBinding saves which fleet the state belongs to. It writes only changes, because an agent must be able to start on a full disk.
func SaveBinding(db *bbolt.DB, was, is Owner) error {
	if was.Fleet == is.Fleet && bytes.Equal(was.Authorities, is.Authorities) {
		return nil
	}
	err := db.Update(func(tx *bbolt.Tx) error {
		b, err := tx.CreateBucketIfNotExists(BucketBinding)
		if err != nil {
			return err
		}
		if b.Get(KeyFormat) == nil { // keep the format of a newer picketd
			err = b.Put(KeyFormat, strconv.AppendInt(nil, StateFormat, 10))
		}
		return errors.Join(err, b.Put(keyCluster, []byte(is.Fleet)), b.Put(keyAuthority, is.Authorities))
	})
	if err != nil {
		return fmt.Errorf("cannot save the fleet's identity in %s: %w", db.Path(), err)
	}
	return nil
}

// FollowedAuthority reports whether the fleet of a state has moved to an authority that is trusted now. Such states come from a release that
// did not save changed authorities while it ran.
func FollowedAuthority(db *bbolt.DB, self string, of Owner, identity func() *pki.Identity) bool {
	if len(of.Authorities) == 0 {
		return false
	}
	roster, err := cluster.OpenRoster(db, of.Fleet, cluster.Certificates(identity))
	return err == nil && roster.Followed(self)
}

// ExpectAuthorities records that the state also belongs to the proven successors (DER) of the present authorities. A host that has missed
// a rotation replaces all its authorities at once.
func (m *Manager) ExpectAuthorities(authorities [][]byte) error {
	next := Owner{m.Owner.Fleet, sumsOf(authorities)}
	if len(m.Owner.Authorities) == 0 || m.savedOwner.Shares(next) {
		return nil
	}
	next.Authorities = slices.Concat(m.Owner.Authorities, next.Authorities)
	if err := SaveBinding(m.Fleet.DB, m.savedOwner, next); err != nil {
		return err
	}
	m.Owner, m.savedOwner = next, next
	return nil
}

// SaveOwner saves the trusted authorities when they change. Otherwise the next start would attribute the state to another fleet. If saving
// fails, the next round retries.
func (m *Manager) SaveOwner() {
	id := m.Fleet.Identity()
	if id == m.ownerIdentity || len(m.Owner.Authorities) == 0 {
		return
	}
	is, lost := Owner{m.Owner.Fleet, AuthoritySums(id)}, ""
	if m.Owner.Shares(is) || m.Fleet.Roster.Followed(m.Node.Name) {
		err := SaveBinding(m.Fleet.DB, m.savedOwner, is)
		m.Owner = is // even if not saved: the next change is compared with it
		if err != nil {
			m.Log.Error("operation failed", "reason", "AuthorityNotNoted", "error", err)
			return
		}
		m.savedOwner = is
	} else {
		lost = fmt.Sprintf("ca.crt in %s no longer contains any CA that this host's state belongs to, so picketd will archive the state at its next "+
			"start. If you replaced the fleet's CA, keep the old CA certificate in ca.crt until all hosts have new certificates", m.Fleet.Settings.PKIDir)
	}
	m.ownerIdentity = id
	if m.oldStatesOf != id {
		m.nextArchiveCheck = m.Now()
	}
	m.hosts.SetProblem(condition.AuthorityReplaced, reasons.AuthorityReplaced, lost)
}
