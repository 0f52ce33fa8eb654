package cluster

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

func traceAll(string) bool { return true }

func tracedStore(t testing.TB) *Store {
	t.Helper()
	s := newStore(t)
	s.db.NoSync = true
	if err := s.Trace(traceAll); err != nil {
		t.Fatal(err)
	}
	return s
}

// lineage is the history that really was: what each version descends from.
type lineage map[Version]map[Version]bool

func (l lineage) note(o Object, parents ...Object) {
	all := map[Version]bool{o.Version: true}
	for _, parent := range parents {
		for v := range l[parent.Version] {
			all[v] = true
		}
	}
	l[o.Version] = all
}

// What versions say of their ancestors is compared with the history that really was, over many random ones.
func TestAncestryIsTheHistory(t *testing.T) {
	for seed := range uint64(60) {
		random := rand.New(rand.NewPCG(seed, 1))
		stores := []*Store{tracedStore(t), tracedStore(t), tracedStore(t)}
		history, count := lineage{}, 0
		for range 60 {
			s := stores[random.IntN(len(stores))]
			before, _ := s.Get("web")
			switch lost := s.LostOf("web"); {
			case random.IntN(3) == 0:
				if o, ok := stores[random.IntN(len(stores))].Get("web"); ok {
					if _, err := s.Merge(o); err != nil {
						t.Fatal(err)
					}
				}
			case len(lost) > 0 && random.IntN(2) == 0:
				w := content("web", fmt.Sprint("merged ", count))
				w.Merges = lost
				history.note(put(t, s, w)[0], append(lost, before)...)
			default:
				history.note(put(t, s, content("web", fmt.Sprint(seed, count)))[0], before)
			}
			count++
		}
		for _, s := range stores {
			now, _ := s.Get("web")
			for v := range history {
				known, sure := now.Knows(v)
				if is := history[now.Version][v]; known != is && (sure || known) {
					t.Fatalf("seed %d: generation %d descends from %d: %t; it says %t", seed, now.Version.Generation, v.Generation, is, known)
				}
			}
			for _, lost := range s.LostOf("web") {
				if history[now.Version][lost.Version] {
					t.Fatalf("seed %d: generation %d is taken for lost, and %d descends from it", seed, lost.Version.Generation, now.Version.Generation)
				}
				common, _, _ := s.Common(now, lost)
				for _, o := range common {
					if !history[now.Version][o.Version] || !history[lost.Version][o.Version] {
						t.Fatalf("seed %d: generation %d is no common ancestor", seed, o.Version.Generation)
					}
				}
			}
		}
	}
}

// A lost write is kept, over a restart, until a version that knows of it is in force, and so is the version that both come from.
func TestLostWritesAreKept(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state.db")
	db := openDB(t, path)
	here, there := openStore(t, db), tracedStore(t)
	if err := here.Trace(traceAll); err != nil {
		t.Fatal(err)
	}
	base := put(t, here, content("web", "base"))[0]
	if _, err := there.Merge(base); err != nil {
		t.Fatal(err)
	}
	lost := put(t, here, content("web", "lost"))[0]
	if _, err := here.Merge(put(t, there, content("web", "x"), content("web", "winner"))[1]); err != nil {
		t.Fatal(err)
	}
	if err := here.ForgetReplaced(epoch); err != nil || db.Close() != nil {
		t.Fatal(err)
	}
	here = openStore(t, openDB(t, path))
	if err := here.Trace(traceAll); err != nil {
		t.Fatal(err)
	}
	if keys := here.Lost(); !slices.Equal(keys, []string{"web"}) {
		t.Fatalf("after a restart %v are lost", keys)
	}
	found := here.LostOf("web")
	now, _ := here.Get("web")
	common, _, ok := here.Common(now, found[0])
	if !sameObjects(found, []Object{lost}) || !ok || !sameObjects(common, []Object{base}) {
		t.Fatalf("lost is %+v; they come from %+v", found, common)
	}
	merging := content("web", "both")
	merging.Merges = found
	merged := put(t, here, merging)[0]
	if _, err := there.Merge(merged); err != nil {
		t.Fatal(err)
	}
	for _, s := range []*Store{here, there} {
		if len(s.Lost()) != 0 {
			t.Errorf("%v are lost after the merge", s.Lost())
		}
	}
	if past := merged.Contents(); !slices.Contains(past, lost.Content) || !slices.Contains(past, hashOf("winner")) {
		t.Error("the merged version does not remember the contents of both")
	}
	if err := here.ForgetReplaced(epoch.Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	if _, elsewhere, ok := here.Common(now, found[0]); ok || !elsewhere {
		t.Error("what was replaced long ago is kept for ever")
	}
}

// Releases without ancestry hand its entries on. Nobody takes those for the ancestry of what they wrote.
func TestAncestryOfAnOlderRelease(t *testing.T) {
	s := tracedStore(t)
	first := put(t, s, content("web", "1"), content("web", "2"))
	old := Object{Key: "web", Version: Version{Generation: 3, Hash: hashOf("3")}, Birth: 1, Body: []byte("3"), Content: hashOf("3")}
	old.Past = append(slices.Clone(first[1].Past), first[1].Content)
	if known, sure := old.Knows(first[0].Version); !known || !sure {
		t.Error("what its ancestor descends from is no ancestor")
	}
	if _, sure := old.Knows(first[1].Version); sure {
		t.Error("it is sure of what nobody noted")
	}
	if isConcurrent(old, first[1]) {
		t.Error("its contents show that it knows the one before")
	}
	if _, err := s.Merge(old); err != nil || len(s.Lost()) != 0 {
		t.Fatalf("%v are lost: %v", s.Lost(), err)
	}
	next := put(t, s, content("web", "4"))[0]
	if known, sure := next.Knows(old.Version); !known || !sure || len(next.Past) > maxPast {
		t.Error("the next version here does not know the one before")
	}
	if _, sure := next.Knows(first[1].Version); sure {
		t.Error("the next version is sure of what the one before did not note")
	}
}

// The oldest are forgotten when there is no room, and it is known that they are.
func TestAncestryIsBounded(t *testing.T) {
	s := tracedStore(t)
	var all []Object
	for i := range 2 * maxReplaced {
		all = append(all, put(t, s, content("web", fmt.Sprint(i)))...)
	}
	last := all[len(all)-1]
	known := 0
	for _, o := range all {
		is, sure := last.Knows(o.Version)
		if !is && sure {
			t.Fatalf("generation %d is said to be no ancestor", o.Version.Generation)
		}
		if is {
			known++
		}
	}
	if known < 60 || len(last.Past) != maxPast {
		t.Errorf("%d ancestors are known, %d hashes remembered", known, len(last.Past))
	}
	kept := 0
	for _, o := range all {
		if _, ok := s.findReplaced("web", func(v Version) bool { return v == o.Version }); ok {
			kept++
		}
	}
	if kept != maxReplaced {
		t.Errorf("%d replaced versions are kept", kept)
	}
}
