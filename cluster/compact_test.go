package cluster

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// compactingStore opens the store of a door. Entries of keys that start with "s" expire.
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
	s.Deletions().ExpireWhen(func(key string) bool { return strings.HasPrefix(key, "s") })
	if err := s.Trace(func(key string) bool { return !IsDeletionList(key) }); err != nil {
		t.Fatal(err)
	}
	if err := s.Deletions().Sweep(); err != nil {
		t.Fatal(err)
	}
	return s
}

func compactAll(t *testing.T, s *Store, keep int) []Object {
	t.Helper()
	lists, err := s.Deletions().Compact(s.All(), keep, "test")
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
	lost    map[string]bool   // bodies that a store has reported as lost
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
	if s.Deletions().Covers(o) {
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
		if h.lost[string(old.Body)] = h.lost[string(old.Body)] || reported; !reported && !h.deleted[string(old.Body)] {
			h.t.Fatalf("%s of %s is lost without a report", old.Body, old.Key)
		}
	}
}

func (h *compactionHistory) step(keep int) {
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
		h.written = append(h.written, compactAll(h.t, s, keep)...)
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
// version; only the floor may remove that version, and then it is reported.
func TestHistoriesWithCompaction(t *testing.T) {
	for seed := range uint64(40) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			h := &compactionHistory{t: t, random: rand.New(rand.NewPCG(seed, 1)), parents: map[string]string{}, deleted: map[string]bool{}, lost: map[string]bool{}}
			for i := range 3 {
				h.stores = append(h.stores, compactingStore(t, fmt.Sprint("host-0", i), nil))
			}
			keep := []int{1, 1000}[seed%2]
			for range 120 {
				h.step(keep)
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
				got, ok := h.stores[0].Get(key)
				expired := keep == 1 && key != "d1" && (!ok || got.Deleted) && (want.Deleted || h.lost[string(want.Body)])
				if got.Version != want.Version && !expired {
					t.Errorf("%s has generation %d, but the highest version has generation %d", key, got.Version.Generation, want.Version.Generation)
				}
			}
		})
	}
}

// The list stays bounded, keeps the objects that exist, and refuses all deleted objects, also after their entries have expired.
func TestDeletionListIsBounded(t *testing.T) {
	s := compactingStore(t, "host-01", nil)
	old := put(t, s, content("s-kept", "1"), content("d", "1"), deletion("d"))[1:]
	for round := range 30 {
		for i := range 10 {
			key := fmt.Sprintf("s-%d-%d", round, i)
			old = append(old, put(t, s, content(key, "1"), deletion(key))...)
		}
		compactAll(t, s, 25)
	}
	joined := compactingStore(t, "host-02", nil)
	for _, o := range slices.Concat(s.All(), old) {
		take(joined, o)
	}
	if all := joined.All(); len(all) != 2 || all[1].Key != "s-kept" || len(joined.Lost()) > 0 {
		t.Errorf("a new host has %d objects and the lost writes %v, instead of the list and s-kept", len(all), joined.Lost())
	}
	if n := len(s.deletions.state.Load().union.entries); n != 32 {
		t.Errorf("the list has %d entries, instead of three rounds, s-kept and d", n)
	}
	if o, _ := joined.Get("d"); !o.Deleted || s.Birth("d") != 3 || s.Birth("d2") != 1 {
		t.Errorf("a key that does not expire has the tombstone %+v, and the next births %d and %d", o, s.Birth("d"), s.Birth("d2"))
	}
}

// A host that crashed after it saved a list deletes the covered objects when it starts.
func TestSweepAfterACrash(t *testing.T) {
	here, there := compactingStore(t, "host-01", nil), compactingStore(t, "host-02", nil)
	take(there, put(t, here, content("s", "1"), deletion("s"))[0])
	if err := there.saveObjects(compactAll(t, here, 10), nil); err != nil {
		t.Fatal(err)
	}
	there = compactingStore(t, "host-02", there)
	if news, _ := there.TakeNews(); len(news) != 1 || !news[0].Deleted || !sameObjects(here.All(), there.All()) || len(there.Damaged()) > 0 {
		t.Errorf("the news are %+v, the objects %+v", news, there.All())
	}
}

func TestInvalidDeletionLists(t *testing.T) {
	valid := (&deletionList{round: 3, entries: []deletionEntry{{id: 1, generation: 2, round: 3}}}).encode()
	for name, body := range map[string][]byte{
		"empty":                nil,
		"truncated":            valid[:len(valid)-1],
		"unsorted":             (&deletionList{round: 3, entries: []deletionEntry{{id: 2}, {id: 1}}}).encode(),
		"too many rounds":      (&deletionList{round: maxRound + 1}).encode(),
		"floor above round":    (&deletionList{round: 1, floor: 2}).encode(),
		"an entry above round": (&deletionList{round: 1, entries: []deletionEntry{{id: 1, generation: 2}}}).encode(),
	} {
		if changed, err := newStore(t).Merge(Object{Key: deletionListPrefix + "a", Version: Version{Generation: 1}, Birth: 1, Body: body}); changed || err == nil {
			t.Errorf("%s: changed %t: %v", name, changed, err)
		}
	}
}
