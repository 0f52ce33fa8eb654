package cluster

import (
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/picketd/picket/cluster/internal/merkle"
)

// objectIndex holds the current version of every object in memory.
type objectIndex struct {
	auth      Authenticator // interns the credentials; may be nil
	deletions Deletions

	mu              sync.RWMutex // guards the fields below
	objects         map[string]Object
	byOrigin        map[string][]string // keys of each origin's objects
	tree            *merkle.Tree
	notReplicated   map[string]bool    // keys of the objects that are not in the tree
	unsaved         map[string]bool    // keys of the objects that are only in memory, see ApplyUnsaved; changed with writing held too
	awaitedVersions map[string]Version // of private objects that wait for their content; the next write is above them
	damaged         map[string]damagedRecord
}

// damagedRecord describes a record that cannot be read. The record stays on disk until its key is written again.
type damagedRecord struct {
	err  error
	head *recordHead // nil when the head is damaged too
}

// setObject makes an object visible to readers. The caller holds mu.
func (x *objectIndex) setObject(o Object) {
	o.Credential = shareCredential(x.auth, o.Credential)
	if old, exists := x.objects[o.Key]; !exists || old.Origin != o.Origin {
		x.removeFromOrigin(old)
		x.byOrigin[o.Origin] = append(x.byOrigin[o.Origin], o.Key)
	}
	x.objects[o.Key] = o
}

// removeObject removes an object, or a damaged record, from memory. The caller holds mu.
func (x *objectIndex) removeObject(key string) {
	x.removeFromOrigin(x.objects[key])
	x.tree.Remove(key)
	delete(x.objects, key)
	delete(x.notReplicated, key)
	delete(x.damaged, key)
	delete(x.unsaved, key)
	if x.awaitedVersions[key].Generation <= x.deletions.entryOf(key).generation {
		delete(x.awaitedVersions, key)
	}
}

// removeFromOrigin removes an object from byOrigin. The caller holds mu.
func (x *objectIndex) removeFromOrigin(o Object) {
	keys := x.byOrigin[o.Origin]
	if at := slices.Index(keys, o.Key); at >= 0 {
		x.byOrigin[o.Origin] = slices.Delete(keys, at, at+1)
	}
	if len(x.byOrigin[o.Origin]) == 0 {
		delete(x.byOrigin, o.Origin)
	}
}

// Get returns an object, or a tombstone (Deleted). A tombstone that is rebuilt from a deletion list has no Origin. Get returns false for an
// object whose record is damaged.
func (x *objectIndex) Get(key string) (Object, bool) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	o, ok := x.objects[key]
	if _, damaged := x.damaged[key]; ok || damaged {
		return o, ok
	}
	if e := x.deletions.entryOf(key); e.generation > 0 {
		return e.tombstone(key), true
	}
	return Object{}, false
}

// getStored is like Get, but ignores the deletion lists.
func (x *objectIndex) getStored(key string) (Object, bool) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	o, ok := x.objects[key]
	return o, ok
}

// All returns every object sorted by key, including the tombstones that are not compacted.
func (x *objectIndex) All() []Object {
	x.mu.RLock()
	defer x.mu.RUnlock()
	all := make([]Object, 0, len(x.objects))
	for _, key := range slices.Sorted(maps.Keys(x.objects)) {
		all = append(all, x.objects[key])
	}
	return all
}

// DamagedRecords lists the damaged records that have not been written again.
func (x *objectIndex) DamagedRecords() (errs []error) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	for _, key := range slices.Sorted(maps.Keys(x.damaged)) {
		errs = append(errs, x.damaged[key].err)
	}
	return errs
}

// checkNotNewerFormat refuses to overwrite an object that has fields of a later release: they would be lost.
func (x *objectIndex) checkNotNewerFormat(key string) error {
	x.mu.RLock()
	defer x.mu.RUnlock()
	if newer := (*newerError)(nil); x.objects[key].extension == nil && !errors.As(x.damaged[key].err, &newer) {
		return nil
	}
	return &NotPermittedError{Reason: key + " was written by a newer release of picketd, and this release would drop part of it: write it through a " +
		"door that runs the newer release"}
}

// listSignatures returns the signatures of the objects of some origins, or of all objects if origins is nil.
func (x *objectIndex) listSignatures(origins map[string]bool) []objectSignature {
	x.mu.RLock()
	defer x.mu.RUnlock()
	var list []objectSignature
	add := func(o *Object) {
		list = append(list, objectSignature{key: o.Key, credential: o.Credential, signature: o.Signature, private: o.private, offered: !x.notReplicated[o.Key]})
	}
	if origins == nil {
		list = make([]objectSignature, 0, len(x.objects))
		for _, o := range x.objects {
			add(&o)
		}
	}
	for origin := range origins {
		for _, key := range x.byOrigin[origin] {
			o := x.objects[key]
			add(&o)
		}
	}
	return list
}

// setReplicated puts an object into the hash tree, or removes it. The caller holds mu.
func (x *objectIndex) setReplicated(o Object, offered bool) {
	if offered {
		x.tree.Put(itemOf(o))
		delete(x.notReplicated, o.Key)
		return
	}
	x.tree.Remove(o.Key)
	x.notReplicated[o.Key] = true
}

// getReplicated returns an object if it is sent to other hosts.
func (x *objectIndex) getReplicated(key string) (Object, bool) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	o, ok := x.objects[key]
	return o, ok && !x.notReplicated[key]
}

// awaitedGeneration returns the generation of a version whose content this host waits for; 0 if there is none.
func (x *objectIndex) awaitedGeneration(key string) uint64 {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.awaitedVersions[key].Generation
}

func (x *objectIndex) isSaved(key string) bool {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return !x.unsaved[key]
}
