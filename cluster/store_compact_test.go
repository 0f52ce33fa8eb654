package cluster

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// compactingStore opens the store of a door. Keys that start with "system" are not traced.
func compactingStore(t *testing.T, node string, s *Store) *Store {
	t.Helper()
	if s == nil {
		s = &Store{stateFile: stateFile{db: openDB(t, filepath.Join(memoryDir(t), node))}}
		s.db.NoSync = true
	}
	s, err := OpenStore(s.db, node, func() time.Time { return epoch })
	if err != nil {
		t.Fatal(err)
	}
	s.SealWith(&Seal{Fleet: "fleet", Auth: newPlainKeys(node, true, "")})
	if err := s.Trace(func(key string) bool { return !IsDeletionList(key) && !strings.HasPrefix(key, "system") }); err != nil {
		t.Fatal(err)
	}
	if err := s.Deletions().Sweep(); err != nil {
		t.Fatal(err)
	}
	return s
}

func compactAll(t *testing.T, s *Store) []Object {
	t.Helper()
	lists, err := s.Deletions().Compact(s.All(), MaxBody, "test")
	if err != nil {
		t.Fatal(err)
	}
	return lists
}

// compactionHistory is a random history of three doors, with what an observer knows of it.
type compactionHistory struct {
	t       *testing.T
	random  *rand.Rand
	stores  []*Store
	written []Object
	parents map[string]string // of each body
	deleted map[string]bool   // bodies that the author of a deletion knew
}

func (h *compactionHistory) write(s *Store, key string) {
	previous, _ := s.Get(key)
	body := fmt.Sprint("write ", len(h.written))
	w := content(key, body)
	h.parents[body] = string(previous.Body)
	if previous.Body != nil && h.random.IntN(3) > 0 {
		w = deletion(key)
		for body = string(previous.Body); body != ""; body = h.parents[body] {
			h.deleted[body] = true
		}
	}
	o := put(h.t, s, w)[0]
	if s.deletions.covers(o) {
		h.t.Fatalf("%s is written in generation %d, which the list covers", key, o.Version.Generation)
	}
	h.written = append(h.written, o)
}

// deliver merges an object, and checks the objects that disappear.
func (h *compactionHistory) deliver(s *Store, o Object) {
	before := s.All()
	if _, refused := take(s, o); refused > 0 {
		h.t.Fatalf("%s is refused", o.Key)
	}
	news, _ := s.TakeNews()
	for _, old := range before {
		if _, stays := s.getStored(old.Key); stays || old.Deleted || IsDeletionList(old.Key) {
			continue
		}
		if !slices.ContainsFunc(news, func(o Object) bool { return o.Key == old.Key && o.Deleted }) {
			h.t.Fatalf("%s was removed, but TakeNews does not return a tombstone", old.Key)
		}
		reported := slices.Contains(s.lostVersions(old.Key), old.Version)
		if !reported && !h.deleted[string(old.Body)] {
			h.t.Fatalf("%s of %s is lost without a report", old.Body, old.Key)
		}
	}
}

func (h *compactionHistory) step() {
	i := h.random.IntN(len(h.stores))
	s := h.stores[i]
	switch n := h.random.IntN(20); {
	case n < 11:
		h.write(s, []string{"s1", "s2", "s3", "s4", "s5", "d1"}[h.random.IntN(6)])
	case n < 12: // as after a rotation of the CA
		lists, err := s.ResignAll(slices.Sorted(maps.Keys(s.deletions.state.Load().lists)), func(o Object) []byte { return o.Body })
		if err != nil {
			h.t.Fatal(err)
		}
		h.written = append(h.written, lists...)
	case n < 15:
		h.written = append(h.written, compactAll(h.t, s)...)
	case n < 16:
		h.stores[i] = compactingStore(h.t, s.origin, s)
	case n < 18 && len(h.written) > 0: // from a restored disk, or a hostile host
		h.deliver(s, h.written[h.random.IntN(len(h.written))])
	default:
		for _, o := range h.stores[h.random.IntN(len(h.stores))].All() {
			h.deliver(s, o)
		}
	}
}

// Doors write, delete and compact concurrently, and receive any earlier version at any time. They converge. Each object has its highest
// version, as without compaction.
func TestHistoriesWithCompaction(t *testing.T) {
	for seed := range uint64(40) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			h := &compactionHistory{t: t, random: rand.New(rand.NewPCG(seed, 1)), parents: map[string]string{}, deleted: map[string]bool{}}
			for i := range 3 {
				h.stores = append(h.stores, compactingStore(t, fmt.Sprint("host-0", i), nil))
			}
			for range 120 {
				h.step()
			}
			highest := map[string]Object{}
			for _, s := range h.stores {
				for _, i := range h.random.Perm(len(h.written)) {
					o := h.written[i]
					if h.deliver(s, o); !IsDeletionList(o.Key) && o.Version.Compare(highest[o.Key].Version) > 0 {
						highest[o.Key] = o
					}
				}
				if !sameObjects(s.All(), h.stores[0].All()) || s.tree.RootDigest() != h.stores[0].tree.RootDigest() {
					t.Fatalf("%s differs from %s", s.origin, h.stores[0].origin)
				}
			}
			for key, want := range highest {
				if got, _ := h.stores[0].Get(key); got.Version != want.Version {
					t.Errorf("%s has generation %d, but the highest version has generation %d", key, got.Version.Generation, want.Version.Generation)
				}
			}
		})
	}
}

// A full list loses nothing: further tombstones stay, deleted objects are refused, and objects that the door never had are accepted.
func TestFullDeletionList(t *testing.T) {
	s, other := compactingStore(t, "host-01", nil), compactingStore(t, "host-02", nil)
	unsent := put(t, other, content("unsent", "1"))[0]
	var old []Object
	var err error
	for i := range 30 {
		old = append(old, put(t, s, content(fmt.Sprint(i), "1"), deletion(fmt.Sprint(i)))[0])
		_, err = s.Deletions().Compact(s.All(), 300, "test")
	}
	lists, listed := s.deletions.storedLists(), len(s.deletions.state.Load().union)
	if !errors.Is(err, ErrDeletionListFull) || len(lists) != 1 || len(lists[0].Body) > 300 || len(s.All()) != 1+30-listed {
		t.Fatalf("%d lists with %d entries, %d objects: %v", len(lists), listed, len(s.All()), err)
	}
	for _, o := range s.All() {
		take(other, o)
	}
	for _, o := range old {
		if changed, _ := take(other, o); changed > 0 || s.Birth(o.Key) != 3 {
			t.Errorf("%s is back, or its next generation is %d", o.Key, s.Birth(o.Key))
		}
	}
	if take(s, unsent); !sameObjects(s.All(), other.All()) || !s.Believed("unsent") {
		t.Errorf("the stores differ, or an object is lost: %+v", s.All())
	}
}

// An entry has no effect on an object that is not traced.
func TestDeletionListSparesSystemKeys(t *testing.T) {
	here, there := compactingStore(t, "host-01", nil), compactingStore(t, "host-02", nil)
	level := put(t, here, content("system-level", "7"))[0]
	entry := newDeletionEntry(Object{Key: level.Key, Version: Version{Generation: 9}})
	take(there, put(t, here, content(deletionListPrefix+"a", string(deletionList{entry}.encode())))[0])
	if changed, _ := take(there, level); changed != 1 || len(here.All()) != 2 || len(there.All()) != 2 {
		t.Errorf("the list has deleted or refused the object: %+v and %+v", here.All(), there.All())
	}
}

// When the signer of a list is refused, a plain host accepts the objects of a new door that never had the list. A door keeps the list.
func TestDeletionListOfRefusedSigner(t *testing.T) {
	old, door, plain := compactingStore(t, "host-01", nil), compactingStore(t, "host-02", nil), compactingStore(t, "host-03", nil)
	plain.seal.Auth = newPlainKeys("host-03", false, "")
	put(t, old, content("s", "1"), deletion("s"))
	list, again := compactAll(t, old)[0], put(t, compactingStore(t, "host-04", nil), content("s", "2"))[0]
	for s, want := range map[*Store]int{door: 0, plain: 1} {
		take(s, list)
		s.TakeNews()
		s.seal.Revoked = func(node string, _ int64) bool { return node == "host-01" }
		if err := s.Forget(); err != nil {
			t.Fatal(err)
		}
		news, _ := s.TakeNews()
		if changed, _ := take(s, again); changed != want || len(news) != want {
			t.Errorf("%s: %d objects changed, %d news, want %d", s.origin, changed, len(news), want)
		}
	}
	resigned, err := door.Resign(list.Key)
	if err != nil {
		t.Fatal(err)
	}
	if take(plain, resigned[0]); !sameObjects(plain.All(), door.All()) {
		t.Errorf("the re-signed list does not apply: %+v", plain.All())
	}
}

// A host that crashed after it saved a list deletes the covered objects when it starts, and reports the deletions that have lost.
func TestSweepAfterACrash(t *testing.T) {
	here, there := compactingStore(t, "host-01", nil), compactingStore(t, "host-02", nil)
	take(there, put(t, here, content("s", "1"), deletion("s"))[0])
	put(t, here, content("rescued", "1"), deletion("rescued"))
	put(t, there, content("rescued", "2"), content("rescued", "3"))
	if err := there.saveObjects(compactAll(t, here), nil); err != nil {
		t.Fatal(err)
	}
	there = compactingStore(t, "host-02", there)
	if news, _ := there.TakeNews(); len(news) != 1 || !news[0].Deleted || len(there.All()) != 2 || len(there.Damaged()) > 0 {
		t.Errorf("the news are %+v, the objects %+v", news, there.All())
	}
	if lost := there.LostOf("rescued"); len(lost) != 1 || !lost[0].Deleted {
		t.Errorf("the lost writes are %+v, instead of the deletion", lost)
	}
}

func TestInvalidDeletionLists(t *testing.T) {
	valid := deletionList{{id: 1, generation: 2}}.encode()
	for name, body := range map[string][]byte{
		"empty":               nil,
		"truncated":           valid[:len(valid)-1],
		"unsorted":            deletionList{{id: 2, generation: 1}, {id: 1, generation: 1}}.encode(),
		"generation 0":        deletionList{{id: 1}}.encode(),
		"generation too high": deletionList{{id: 1, generation: maxListedGeneration + 1}}.encode(),
	} {
		if changed, err := newStore(t).Merge(Object{Key: deletionListPrefix + "a", Version: Version{Generation: 1}, Birth: 1, Body: body}); changed || err == nil {
			t.Errorf("%s: changed %t: %v", name, changed, err)
		}
	}
}
