package cluster

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

func mustMerge(t *testing.T, s *Store, objects ...Object) {
	t.Helper()
	if _, refused, err := s.MergeAll(objects); err != nil || len(refused) > 0 {
		t.Fatal(refused, err)
	}
}

// changes writes n versions of web in one transaction.
func changes(t *testing.T, s *Store, name string, n int) []Object {
	t.Helper()
	var writes []Write
	for i := range n {
		w := content("web", fmt.Sprint(name, " ", i))
		w.Content = hashOf("applied") // as after kubectl patch
		writes = append(writes, w)
	}
	return put(t, s, writes...)
}

// Hosts write in bursts of up to hundreds of versions, merge, place lost writes and restart. Every version is sure of its ancestors.
func TestChainsAreTheHistory(t *testing.T) {
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 2))
		stores := []*Store{tracedStore(t), tracedStore(t), tracedStore(t)}
		parents, heads := map[Version][]Version{}, []Object(nil)
		for step := range 30 {
			s := stores[random.IntN(len(stores))]
			before, _ := s.Get("web")
			var written []Object
			switch lost := s.LostOf("web"); {
			case random.IntN(2) == 0:
				if o, ok := stores[random.IntN(len(stores))].Get("web"); ok {
					mustMerge(t, s, o)
				}
			case len(lost) > 0 && random.IntN(2) == 0:
				w := content("web", fmt.Sprint("merged ", step))
				w.Merges = lost[:1]
				written = put(t, s, w)
				parents[written[0].Version] = []Version{lost[0].Version}
			case random.IntN(8) == 0:
				clear(s.chains) // a restart
			default:
				written = changes(t, s, fmt.Sprint(step), 1+random.IntN(1<<random.IntN(9)))
			}
			for _, o := range written {
				parents[o.Version], before = append(parents[o.Version], before.Version), o
			}
			if len(written) > 0 {
				heads = append(heads, written[random.IntN(len(written))], before)
			}
		}
		for _, o := range heads {
			ancestors := map[Version]bool{}
			for next := []Version{o.Version}; len(next) > 0; next = next[1:] {
				if !ancestors[next[0]] {
					ancestors[next[0]], next = true, append(next, parents[next[0]]...)
				}
			}
			for _, other := range heads {
				if known, sure := o.DescendsFrom(other); !sure || known != ancestors[other.Version] {
					t.Fatalf("seed %d: generation %d descends from %d: %t; it reports %t, sure %t",
						seed, o.Version.Generation, other.Version.Generation, ancestors[other.Version], known, sure)
				}
			}
		}
	}
}

// withoutChains returns a version as the release before chains writes it.
func withoutChains(o Object) Object {
	list := ancestryOf(o).encode(o.Version.Generation)
	o.Past = slices.DeleteFunc(slices.Clone(o.Past), isAncestry)
	for i, part := range slices.Collect(slices.Chunk(list, ancestryPart)) {
		o.Past = append(o.Past, ancestryEntry(i, part))
	}
	return o
}

// No release makes a concurrent write or deletion disappear by changing the object often, and every order of merges has the same winner.
func TestLostWritesAfterManyChanges(t *testing.T) {
	releases := map[string]func(Object) Object{"with chains": func(o Object) Object { return o }, "without chains": withoutChains}
	for name, release := range releases {
		for _, n := range []int{2, 60, 64, 70, 300} {
			for _, w := range []Write{deletion("web"), {Key: "web", Body: []byte("x"), Hash: hashOf("x"), Content: hashOf("applied")}} {
				here, there := tracedStore(t), tracedStore(t)
				mustMerge(t, there, changes(t, here, "base", 1)...)
				lost, winner := put(t, here, w)[0], release(changes(t, there, "winner", n)[n-1])
				third := tracedStore(t)
				mustMerge(t, here, winner)
				mustMerge(t, third, winner, lost)
				for _, s := range []*Store{here, third} {
					if now, _ := s.Get("web"); now.Version != winner.Version || !sameObjects(s.LostOf("web"), []Object{lost}) {
						t.Errorf("%s, %d changes, deleted %t: generation %d wins, %d are lost", name, n, w.Deleted, now.Version.Generation, len(s.LostOf("web")))
					}
				}
			}
		}
	}
}

// A deletion that the winner has seen is not lost. One that it has not seen is, also if the winner comes without its content.
func TestDeletionsNeedNoAncestry(t *testing.T) {
	here, there := tracedStore(t), tracedStore(t)
	mustMerge(t, there, changes(t, here, "base", 1)...)
	deleted := put(t, here, deletion("web"))[0]
	unaware, aware := changes(t, there, "unaware", 200)[199], changes(t, here, "aware", 200)[199]
	for _, withheld := range []bool{false, true} {
		unaware.Past, unaware.Withheld, aware.Past, aware.Withheld = nil, withheld, nil, withheld
		if !isConcurrent(unaware, deleted) || isConcurrent(aware, deleted) {
			t.Errorf("withheld %t: concurrent are the unaware %t, the aware %t", withheld, isConcurrent(unaware, deleted), isConcurrent(aware, deleted))
		}
	}
}

// After too many writers a version is not sure of the oldest ones, and never wrong. One written without chains is known to its descendants.
func TestChainsAreBounded(t *testing.T) {
	s := tracedStore(t)
	first := withoutChains(changes(t, tracedStore(t), "first", 1)[0])
	mustMerge(t, s, first)
	var last Object
	for i := range 2 * maxChains {
		clear(s.chains)
		last = changes(t, s, fmt.Sprint(i), 5)[4]
		if known, sure := last.DescendsFrom(first); known != (i < maxChains-1) || sure != known || len(last.Past) > maxPast {
			t.Fatalf("after %d writers: known %t, sure %t, %d entries", i+1, known, sure, len(last.Past))
		}
	}
	if !isConcurrent(last, first) {
		t.Error("a write that may be lost is dropped")
	}
}
