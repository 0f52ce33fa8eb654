package agent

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

	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/cluster/pki"
)

// Conditions of a host that has set a state aside, or will do so at its next start, because it belongs to another fleet.
const (
	conditionAside     corev1.NodeConditionType = "StateSetAside"
	conditionAuthority corev1.NodeConditionType = "AuthorityReplaced"
)

// archivedState is a state file that was set aside, see openStateFile.
type archivedState struct {
	path  string
	owner owner
	ours  bool // it belongs to this fleet, or to this host before it joined one
	// renamed means that the host had it under another name of the fleet, before it met another host.
	renamed bool
	keys    []string // of the objects that users stored in it; none if the host left that fleet with picket leave
	err     error    // why it was not taken back
}

// recoverArchived copies objects that exist only in a state that was set aside into the current one, if that state belongs to this fleet: an
// authority is trusted again, or the host was by itself. It reports the other states in a condition, which all hosts see. It first
// waits for the fleet's objects, which usually include these.
func (l *loop) recoverArchived() {
	l.nextArchiveCheck = l.now().Add(resignEvery)
	if !l.fleet.isSynced() && l.now().Sub(l.startedAt) < syncTimeout {
		l.nextArchiveCheck = l.now().Add(time.Second)
		return
	}
	l.ownerIdentity = nil // saveOwner checks again: another host may have moved to the new authority
	if id := l.fleet.identity(); l.oldStatesOf != id {
		l.oldStatesOf, l.oldStates = id, l.readOldStates()
	}
	l.oldStates = slices.DeleteFunc(l.oldStates, func(a *archivedState) bool { return a.ours && l.importState(a) })
	var lost []string
	for _, a := range l.oldStates {
		missing := slices.DeleteFunc(slices.Clone(a.keys), func(key string) bool { _, known := l.store.Get(key); return known })
		if len(missing) > 0 {
			lost = append(lost, fmt.Sprintf("%s, only in %s: %s", listKeys(missing), a.path, l.recoveryHint(a)))
		}
	}
	l.setProblem(conditionAside, "StateSetAside", shorten(strings.Join(lost, "; ")))
}

// recoveryHint returns what a user can do to get the objects of a state back.
func (l *loop) recoveryHint(a *archivedState) string {
	const moved = "; if this host was moved, delete the file"
	switch {
	case a.err != nil:
		return a.err.Error()
	case a.owner.fleet != l.fleet.settings.name, len(l.owner.authorities) == 0:
		return fmt.Sprintf("they are of the fleet %s, to which this host returns with that cluster.name and its certificates%s", a.owner.fleet, moved)
	}
	return fmt.Sprintf("to have them back, put the authority that the fleet had then into %s, beside the present one%s", filepath.Join(l.fleet.settings.pkiDir, pki.FileCA), moved)
}

// listKeys names the first keys, and counts the others.
func listKeys(keys []string) string {
	const most = 3
	text := strings.Join(keys[:min(len(keys), most)], ", ")
	if more := len(keys) - most; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

// readOldStates reads the states that were set aside. One that cannot be read is reported once and left alone.
func (l *loop) readOldStates() []*archivedState {
	paths, _ := filepath.Glob(l.fleet.db.Path() + ".of.*")
	renamed, _ := filepath.Glob(l.fleet.db.Path() + renamedSuffix + "*")
	paths = slices.DeleteFunc(append(paths, renamed...), func(path string) bool { return strings.Contains(path, ".corrupt-") }) // see cluster.OpenDB
	if alone := l.fleet.db.Path() + aloneSuffix; exists(alone) {
		paths = append(paths, alone)
	}
	var all []*archivedState
	for _, path := range paths {
		a := &archivedState{path: path, renamed: slices.Contains(renamed, path)}
		if err := withState(path, func(db *bbolt.DB) error { return l.readOldState(a, db) }); err != nil {
			l.warn("StateDamaged", err)
			continue
		}
		all = append(all, a)
	}
	return all
}

func (l *loop) readOldState(a *archivedState, db *bbolt.DB) (err error) {
	if a.owner, err = readOwner(db); err != nil {
		return err
	}
	is := owner{l.fleet.settings.name, authoritySums(l.fleet.identity())}
	a.ours = len(a.owner.authorities) == 0 || (a.renamed || a.owner.fleet == is.fleet) && (a.owner.shares(is) || followedAuthority(db, l.node.Name, a.owner, l.fleet.identity))
	roster, err := cluster.OpenRoster(db, a.owner.fleet, cluster.Certificates(l.fleet.identity))
	if err != nil {
		return err
	}
	if s, _ := roster.Standing(l.node.Name); s.State == cluster.RosterLeft {
		return nil
	}
	store, err := l.openOld(db)
	if err != nil {
		return err
	}
	if err := errors.Join(store.Encrypt(), store.Scrub()); err != nil { // users may delete a former key
		l.reportFailure("NotEncrypted", err)
	}
	for _, o := range store.All() {
		if isUserObject(o) {
			a.keys = append(a.keys, o.Key)
		}
	}
	return nil
}

// openOld opens the objects of a state that was set aside.
func (l *loop) openOld(db *bbolt.DB) (*cluster.Store, error) {
	store, err := cluster.OpenStore(db, l.node.Name, l.now)
	if err != nil {
		return nil, err
	}
	return store, store.Decrypt(l.fleet.settings.stateKeys.keys...)
}

// isUserObject reports whether the object exists and is of a kind that users write.
func isUserObject(o cluster.Object) bool {
	ref, err := objects.RefOf(o.Key)
	_, kept := resources[ref.Kind]
	return err == nil && kept && !o.Deleted
}

// withState calls f with a state file that is not in use.
func withState(path string, f func(*bbolt.DB) error) error {
	db, damaged, err := cluster.OpenDB(path)
	if err != nil {
		return err
	}
	if of, err := readOwner(db); damaged != "" && of.fleet == "" { // OpenDB has created a new file
		return errors.Join(fmt.Errorf("a state that was set aside is damaged, and kept as %s", damaged), err, db.Close(), os.Remove(path))
	}
	return errors.Join(f(db), db.Close())
}

// importState writes the objects of another state into the current one, and renames that state's file. If the fleet has an object of the
// same name, the fleet's wins. From another state of the fleet, take only uses objects that have never existed here. Objects that
// were applied to a host by itself get lower hashes than all but one in 65536 others, so that they lose even if the fleet's object
// arrives later.
func (l *loop) importState(a *archivedState) (taken bool) {
	var writes []cluster.Write
	var locked, with []string
	err := withState(a.path, func(db *bbolt.DB) error {
		if err := l.objects.BeforePut(); err != nil { // a fleet with objects no longer counts as new
			return err
		}
		store, err := l.openOld(db)
		if err == nil {
			writes, err = l.writesForUnknown(store.All())
			locked, with = store.Locked()
		}
		if err == nil && a.renamed {
			writes = append(writes, newerRevocations(store, l.store)...)
		}
		return err
	})
	byItself := len(a.owner.authorities) == 0 || a.renamed
	var refs []manifest.Ref
	for i := range writes {
		if byItself {
			writes[i].Hash[0], writes[i].Hash[1] = 0, 0
		}
		ref, _ := objects.RefOf(writes[i].Key)
		refs = append(refs, ref)
	}
	if err == nil {
		err = l.commit(writes)
	}
	if err == nil {
		warnIfUnprotected(l, a.path, refs)
	}
	locked = slices.DeleteFunc(locked, func(key string) bool { _, known := l.store.Get(key); return known })
	if err == nil && len(locked) > 0 {
		err = l.missingKeyError(locked, with, a.path)
	}
	to, what := a.path, "were applied to this host by itself"
	if len(a.owner.authorities) > 0 {
		to = l.fleet.db.Path() + ".taken"
	}
	if !byItself {
		what = "had been set aside with " + a.path
	}
	if err == nil {
		err = os.Rename(a.path, to+l.now().UTC().Format(".20060102T150405.000"))
	}
	if err != nil {
		if a.err == nil {
			l.warn("NotTakenAlong", fmt.Errorf("objects that %s are not the fleet's yet; their pods run on: %w", what, err))
		}
		a.err = err
		return false
	}
	l.events.Record(l.node.Reference(), corev1.EventTypeNormal, "TakenAlong",
		fmt.Sprintf("%d objects that %s are the fleet's now, but for those that it has by the same name", len(writes), what))
	return true
}

// writesForUnknown returns writes for those objects of another state that have never existed in this one.
func (l *loop) writesForUnknown(list []cluster.Object) ([]cluster.Write, error) {
	var writes []cluster.Write
	for _, o := range list {
		if _, known := l.store.Get(o.Key); known || !isUserObject(o) || o.Withheld {
			continue
		}
		var all map[string]json.RawMessage
		if err := json.Unmarshal(o.Body, &all); err != nil {
			return nil, fmt.Errorf("cannot read %s: %w", o.Key, err)
		}
		delete(all, "since") // generations start again
		b, err := json.Marshal(all)
		if err != nil {
			return nil, fmt.Errorf("cannot store %s: %w", o.Key, err)
		}
		writes = append(writes, cluster.Write{Key: o.Key, Body: b, Hash: o.Version.Hash, Content: o.Content, Author: o.Author})
	}
	return writes, nil
}

// newerRevocations returns writes for the revocations of an old state that the current one lacks.
func newerRevocations(old, current *cluster.Store) (writes []cluster.Write) {
	for _, o := range old.All() {
		if known, _ := current.Get(o.Key); objects.IsRevocation(o.Key) && o.Version.Compare(known.Version) > 0 {
			writes = append(writes, cluster.Write{Key: o.Key, Body: o.Body, Author: o.Author, Version: &o.Version})
		}
	}
	return writes
}

// archiveTask is the next check of the archived states.
func (l *loop) archiveTask() task { return task{l.nextArchiveCheck, l.recoverArchived} }
