package archive

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.etcd.io/bbolt"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/store/signer"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/sys/file"
)

// archivedState is an archived state file, see agent.OpenStateFile.
type archivedState struct {
	path  string
	owner Owner
	ours  bool // it belongs to this fleet, or to this host before it joined one
	// renamed means that the host had it under another fleet name, before it contacted another host.
	renamed bool
	keys    []string      // of its user objects; empty if the host left that fleet with picket leave
	needs   finding.Cause // to return to that fleet
	err     error         // why it could not be imported
}

// RecoverArchived imports the objects that exist only in an archived state, if that state belongs to this fleet: its authority is trusted
// again, or the host was standalone. It reports the other archived states in a condition. It first waits for the fleet's objects, which
// usually include the archived objects.
func (m *Manager) RecoverArchived() {
	m.nextArchiveCheck = m.Now().Add(signer.ResignEvery)
	if !m.Fleet.CatchUp.Has(cluster.InitialSync) && m.Now().Sub(m.StartedAt) < cluster.SyncTimeout {
		m.nextArchiveCheck = m.Now().Add(time.Second)
		return
	}
	m.ownerIdentity = nil // SaveOwner checks again: another host may have moved to the new authority
	if id := m.Fleet.Identity(); m.oldStatesOf != id {
		m.oldStatesOf, m.OldStates = id, m.readOldStates()
	}
	m.OldStates = slices.DeleteFunc(m.OldStates, func(a *archivedState) bool { return a.ours && m.importState(a) })
	var lost []string
	var needs finding.Cause
	for _, a := range m.OldStates {
		missing := slices.DeleteFunc(slices.Clone(a.keys), func(key string) bool { _, known := m.Store.Get(key); return known })
		if len(missing) > 0 {
			lost = append(lost, fmt.Sprintf("%s: found only in the archived state %s: %s", objects.ListKeys(missing), a.path, m.recoveryHint(a)))
			needs = a.needs
		}
	}
	message := nodes.Shorten(strings.Join(lost, "; "))
	m.hosts.SetProblem(condition.StateSetAside, reasons.StateSetAside, message, finding.Of(message, needs)...)
}

func (m *Manager) recoveryHint(a *archivedState) string {
	const moved = ". If you moved this host on purpose, delete the archived file"
	switch {
	case a.err != nil:
		return a.err.Error()
	case a.owner.Fleet != m.Fleet.Settings.Name, len(m.Owner.Authorities) == 0:
		return fmt.Sprintf("these objects belong to the fleet %s. To rejoin that fleet, restore its cluster.name and its certificates%s", a.owner.Fleet, moved)
	}
	return fmt.Sprintf("to restore these objects, add the fleet's previous CA certificate to %s%s", filepath.Join(m.Fleet.Settings.PKIDir, pki.FileCA), moved)
}

// readOldStates reads the archived states. An unreadable state is reported once and skipped.
func (m *Manager) readOldStates() []*archivedState {
	paths, _ := filepath.Glob(m.Fleet.DB.Path() + ".of.*")
	renamed, _ := filepath.Glob(m.Fleet.DB.Path() + RenamedSuffix + "*")
	paths = slices.DeleteFunc(append(paths, renamed...), func(path string) bool { return strings.Contains(path, ".corrupt-") }) // see cluster.OpenDB
	if alone := m.Fleet.DB.Path() + standaloneSuffix; file.Exists(alone) {
		paths = append(paths, alone)
	}
	var all []*archivedState
	for _, path := range paths {
		a := &archivedState{path: path, renamed: slices.Contains(renamed, path)}
		if err := withState(path, func(db *bbolt.DB) error { return m.readOldState(a, db) }); err != nil {
			m.Warn(reasons.StateDamaged, err)
			continue
		}
		all = append(all, a)
	}
	return all
}

func (m *Manager) readOldState(a *archivedState, db *bbolt.DB) (err error) {
	a.owner, err = ReadOwner(db)
	if err != nil {
		return err
	}
	is := Owner{m.Fleet.Settings.Name, AuthoritySums(m.Fleet.Identity())}
	a.ours = len(a.owner.Authorities) == 0 || ((a.renamed || a.owner.Fleet == is.Fleet) && (a.owner.Shares(is) || FollowedAuthority(db, m.Node.Name, a.owner, m.Fleet.Identity)))
	roster, err := cluster.OpenRoster(db, a.owner.Fleet, cluster.Certificates(m.Fleet.Identity))
	if err != nil {
		return err
	}
	if s, _ := roster.Standing(m.Node.Name); s.State == cluster.RosterLeft {
		return nil
	}
	if cert := roster.Certificate(m.Node.Name); cert != nil && len(m.Owner.Authorities) == 0 { // the host has lost its certificates
		if door := slices.Contains(cert.Subject.Organization, pki.GroupDoors); door || pki.TokenOf(cert) != "" {
			a.needs = finding.NeedsCertificate(door)
		}
	}
	store, err := m.openArchivedStore(db)
	if err != nil {
		return err
	}
	if err := errors.Join(store.Encrypt(), store.Scrub()); err != nil { // users may delete a former key
		m.ReportFailure(reasons.NotEncrypted, err)
	}
	for _, o := range store.All() {
		if objects.IsRestorable(o) {
			a.keys = append(a.keys, o.Key)
		}
	}
	return nil
}

func (m *Manager) openArchivedStore(db *bbolt.DB) (*cluster.Store, error) {
	store, err := cluster.OpenStore(db, m.Node.Name, m.Now)
	if err != nil {
		return nil, err
	}
	return store, store.Decrypt(m.Fleet.Settings.StateKeys.Keys...)
}

// withState calls f with a state file that is not in use.
func withState(path string, f func(*bbolt.DB) error) error {
	db, damaged, err := cluster.OpenDB(path)
	if err != nil {
		return err
	}
	if of, err := ReadOwner(db); damaged != "" && of.Fleet == "" { // OpenDB has created a new file
		return errors.Join(fmt.Errorf("an archived state file is damaged and was renamed to %s", damaged), err, db.Close(), os.Remove(path))
	}
	return errors.Join(f(db), db.Close())
}

// importState writes the objects of an archived state into the current state, and renames the archived file. It imports only objects that
// have never existed here. Objects of a standalone host get hashes that are lower than all but one in 65536, so that they lose even if the
// fleet's object of the same name arrives later.
func (m *Manager) importState(a *archivedState) (taken bool) {
	var writes []cluster.Write
	var locked, with []string
	err := withState(a.path, func(db *bbolt.DB) error {
		if err := m.Objects.BeforePut(); err != nil { // a fleet with objects no longer counts as new
			return err
		}
		store, err := m.openArchivedStore(db)
		if err == nil {
			writes, err = m.writesForUnknown(store.All())
			locked, with = store.Locked()
		}
		if err == nil && a.renamed {
			writes = append(writes, newerRevocations(store, m.Store)...)
		}
		return err
	})
	byItself := len(a.owner.Authorities) == 0 || a.renamed
	if byItself {
		for i := range writes {
			writes[i].Hash[0], writes[i].Hash[1] = 0, 0
		}
	}
	if err == nil {
		err = m.Commit(writes)
	}
	locked = slices.DeleteFunc(locked, func(key string) bool { _, known := m.Store.Get(key); return known })
	if err == nil && len(locked) > 0 {
		err = m.secrets.MissingKeyError(locked, with, a.path)
	}
	to, what := a.path, "were applied while this host was standalone"
	if len(a.owner.Authorities) > 0 {
		to = m.Fleet.DB.Path() + ".taken"
	}
	if !byItself {
		what = "were archived in " + a.path
	}
	if err == nil {
		err = os.Rename(a.path, to+m.Now().UTC().Format(".20060102T150405.000"))
	}
	if err != nil {
		if a.err == nil {
			m.Warn(reasons.NotTakenAlong, fmt.Errorf("cannot yet import the objects that %s into the fleet; their pods keep running: %w", what, err))
		}
		a.err = err
		return false
	}
	m.Events.Record(m.Node.Reference(), corev1.EventTypeNormal, reasons.TakenAlong,
		fmt.Sprintf("imported %d objects that %s into the fleet; where the fleet has an object of the same name, the fleet's object is kept", len(writes), what))
	return true
}

// writesForUnknown returns writes for the objects of an archived state that have never existed in the current state.
func (m *Manager) writesForUnknown(list []cluster.Object) ([]cluster.Write, error) {
	var writes []cluster.Write
	for _, o := range list {
		if _, known := m.Store.Get(o.Key); known || !m.isTakenAlong(o) || o.Withheld {
			continue
		}
		var all map[string]json.RawMessage
		if err := json.Unmarshal(o.Body, &all); err != nil {
			return nil, fmt.Errorf("cannot read %s: %w", o.Key, err)
		}
		delete(all, "since") // generations restart at 1
		b, err := json.Marshal(all)
		if err != nil {
			return nil, fmt.Errorf("cannot store %s: %w", o.Key, err)
		}
		writes = append(writes, cluster.Write{Key: o.Key, Body: b, Hash: o.Version.Hash, Content: o.Content, Author: o.Author})
	}
	return writes, nil
}

// isTakenAlong reports whether an object of an archived state belongs in the current state.
func (m *Manager) isTakenAlong(o cluster.Object) bool {
	if o.Key == objects.ImagesKey(objects.Imports) {
		return m.Fleet.SelfIsDoor() // a plain host cannot write the list, and has nothing to report without it
	}
	_, isRange := nodes.OfRangeKey(o.Key) // it belongs with the ClusterCIDRs
	return isRange || objects.IsSnapshotKey(o.Key) || objects.IsRestorable(o)
}

// newerRevocations returns writes for the revocations of an archived state that the current state lacks.
func newerRevocations(old, current *cluster.Store) (writes []cluster.Write) {
	for _, o := range old.All() {
		if known, _ := current.Get(o.Key); objects.IsRevocation(o.Key) && o.Version.Compare(known.Version) > 0 {
			writes = append(writes, cluster.Write{Key: o.Key, Body: o.Body, Author: o.Author, Version: &o.Version})
		}
	}
	return writes
}

// ArchiveTask is the next check of the archived states.
func (m *Manager) ArchiveTask() core.Task {
	return core.Task{Due: &m.nextArchiveCheck, Run: m.RecoverArchived}
}
