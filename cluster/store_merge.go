package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/picketd/picket/internal/sys/chans"
)

// maxJump bounds how far another host may raise a generation at once. Otherwise a broken or hostile host could use up all
// generations, and nobody could write the object again.
const maxJump = 1 << 32

// Merge stores another host's version of an object if it is higher than the local version. All hosts converge on the same version,
// regardless of the order and number of merges. Merge returns when the object is on disk; only a changed object needs to be forwarded. The
// caller must not change Body and Past afterwards. Merge does not check the signature: see Seal.
//
// A damaged record is replaced by any version that is not lower than its own.
func (s *Store) Merge(o Object) (changed bool, err error) {
	stored, refused, err := s.MergeAll([]Object{o})
	return len(stored) > 0, errors.Join(err, errors.Join(refused...))
}

// MergeAll merges objects in one transaction. stored lists the objects that changed something, refused the reasons why others are
// invalid. After err only the objects that ApplyUnsaved selects have changed.
func (s *Store) MergeAll(objects []Object) (stored []Object, refused []error, err error) {
	s.writing.Lock()
	defer s.writing.Unlock()
	merged := map[string]Object{} // a key may occur more than once
	var overwrites []Overwrite
	for _, o := range objects {
		o.Time = recordTime(o.Time)
		current, exists := merged[o.Key]
		if !exists {
			current, exists = s.getStored(o.Key)
		}
		added, err := s.shouldReplace(o, current, exists)
		switch {
		case err != nil:
			refused = append(refused, fmt.Errorf("cannot merge object %q: %w", o.Key, err))
			continue
		case exists && added && isConcurrent(o, current):
			overwrites = append(overwrites, Overwrite{Winner: o, Loser: current})
		case exists && !added && isConcurrent(current, o):
			overwrites = append(overwrites, Overwrite{Winner: current, Loser: o})
		}
		if added {
			merged[o.Key] = o
		}
	}
	stored = slices.SortedFunc(maps.Values(merged), func(a, b Object) int { return strings.Compare(a.Key, b.Key) })
	if err := s.commit(stored, overwrites...); err != nil {
		stored = s.applyUnsaved(stored)
		s.updates.add(stored, nil)
		return stored, refused, err
	}
	s.updates.add(stored, overwrites)
	return stored, refused, nil
}

// shouldReplace reports whether o replaces the current object. The caller holds the writing lock.
func (s *Store) shouldReplace(o, current Object, exists bool) (bool, error) {
	if err := checkMerged(o); err != nil || s.deletions.covers(o) {
		return false, err
	}
	known := s.highestVersion(o.Key).Version
	if ahead := o.Version.Generation - known.Generation; o.Version.Generation > known.Generation && ahead > maxJump {
		return false, fmt.Errorf("generation %d is more than 2^32 above the known generation %d", o.Version.Generation, known.Generation)
	}
	if exists {
		return winsOver(o, current) || addsContentTo(o, current) || s.succeedsEarlierHost(o, current), nil
	}
	d, ok := s.damaged[o.Key]
	return !ok || d.head == nil || o.Version.Compare(d.head.version) >= 0, nil
}

// succeedsEarlierHost reports whether o takes the place of a higher version from an earlier host of the same name. The new host never
// receives that version, and starts again at generation 1. Either the version is obsolete and Forget has not deleted it yet (an ephemeral
// host), or it is an orphan that no door can re-sign, because it is the host's own object (a reinstalled host). A rebuilt door may also
// write the same version as an orphan again.
func (s *Store) succeedsEarlierHost(o, current Object) bool {
	if o.Version == current.Version && !bytes.Equal(o.Credential, current.Credential) && !s.isAccepted(current) && s.isAccepted(o) {
		return true
	}
	if o.Origin != current.Origin || bytes.Equal(o.Credential, current.Credential) || s.isObsolete(o) {
		return false
	}
	own := s.seal != nil && s.seal.checkPermitted(Signer{Node: o.Origin}, o.Key) == nil // even as a plain host
	return s.isObsolete(current) || (own && !s.isAccepted(current) && s.isAccepted(o))
}

// winsOver is a total order of the versions of one object. Two hosts that write the same content at once make the same Version, but
// author, origin, time and unhashed annotations may differ. Then the higher record wins, so that all hosts agree.
func winsOver(a, b Object) bool {
	if c := a.Version.Compare(b.Version); c != 0 {
		return c > 0
	}
	return bytes.Compare(encode(a.withoutContent()), encode(b.withoutContent())) > 0
}

// addsContentTo reports whether o is the same version as current and has the content that current lacks.
func addsContentTo(o, current Object) bool {
	return current.Withheld && !o.Withheld && o.Version == current.Version && o.commitment == current.commitment && bytes.Equal(o.Signature, current.Signature)
}

// checkMerged rejects objects that no Store can have written.
func checkMerged(o Object) error {
	switch {
	case o.Key == "":
		return errors.New("the object has no key")
	case o.Version.Generation == 0:
		return errors.New("the object has generation 0")
	case o.Birth > o.Version.Generation, o.Birth == 0 && !o.Deleted:
		return fmt.Errorf("the object's first generation %d is inconsistent with its generation %d", o.Birth, o.Version.Generation)
	case o.Deleted && (len(o.Body) > 0 || o.Version.Hash != [32]byte{} || o.Content != [32]byte{}):
		return errors.New("the object is deleted but has content")
	case len(o.Body) > MaxBody:
		return &TooLargeError{Key: o.Key, Size: len(o.Body)}
	case len(o.Past) > maxPast:
		return fmt.Errorf("the object has %d history entries; the maximum is %d", len(o.Past), maxPast)
	case IsDeletionList(o.Key):
		_, err := decodeDeletionList(o.Body)
		return err
	}
	return nil
}

// maxOverwrites bounds the overwrites that wait for TakeNews.
const maxOverwrites = 256

// Overwrite reports a lost write: two hosts wrote the object concurrently, for example on the two sides of a partition, and the
// other write won. Every host that has seen both reports it.
type Overwrite struct{ Winner, Loser Object }

// isConcurrent reports whether the winner's author did not know the loser, or whether that cannot be ruled out. Where a release without
// ancestry has written, the hashes of earlier contents decide.
func isConcurrent(winner, loser Object) bool {
	if loser.Withheld || (winner.Withheld && !loser.Deleted) {
		return false // their ancestry is not here
	}
	switch known, sure := winner.DescendsFrom(loser); {
	case sure:
		return !known
	case winner.Outgrew(loser.Version):
		return true
	}
	return !slices.Contains(winner.Past, loser.Content) && (winner.Deleted || winner.Content != loser.Content)
}

// updateQueue collects the changes made by merges until TakeNews is called. Its size is bounded by the number of objects.
type updateQueue struct {
	mu         sync.Mutex
	keys       map[string]bool
	overwrites []Overwrite
	dropped    uint64
	signal     chan struct{}
}

func (n *updateQueue) add(changed []Object, overwrites []Overwrite) {
	if len(changed)+len(overwrites) == 0 {
		return
	}
	n.mu.Lock()
	for _, o := range changed {
		n.keys[o.Key] = true
	}
	room := min(len(overwrites), maxOverwrites-len(n.overwrites))
	n.overwrites = append(n.overwrites, overwrites[:room]...)
	n.dropped += uint64(len(overwrites) - room)
	n.mu.Unlock()
	chans.Signal(n.signal)
}

// has reports whether a merge has changed an object since the last TakeNews.
func (n *updateQueue) has(key string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.keys[key]
}

// News receives a value when a merge has changed something. The single reader then calls TakeNews.
func (s *Store) News() <-chan struct{} { return s.updates.signal }

// TakeNews returns the current version of all objects that merges have changed since the last call, and the writes that were lost.
func (s *Store) TakeNews() (changed []Object, overwrites []Overwrite) {
	n := &s.updates
	n.mu.Lock()
	keys := slices.Sorted(maps.Keys(n.keys))
	overwrites = n.overwrites
	clear(n.keys)
	n.overwrites = nil
	n.mu.Unlock()
	changed = make([]Object, 0, len(keys))
	for _, key := range keys {
		if o, ok := s.Get(key); ok {
			changed = append(changed, o)
		}
	}
	return changed, overwrites
}
