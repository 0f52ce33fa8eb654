package merkle

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/picketd/picket/internal/testkit/simtest"
)

// A tree depends on what is in it, not on how it came about.
func TestTreeDependsOnContentOnly(t *testing.T) {
	simtest.Check(t, func(t *rapid.T) {
		keys := rapid.SliceOfNDistinct(rapid.StringMatching("[a-z]{1,3}"), 1, 40, rapid.ID[string]).Draw(t, "keys")
		a, b := New(), New()
		for _, key := range keys {
			a.Put(Item{Key: key, Digest: DigestOf([]byte("old"))})
			if rapid.Bool().Draw(t, "look") {
				a.RootDigest()
			}
			a.Remove(key)
			a.Put(Item{Key: key, Digest: DigestOf([]byte("new"))})
		}
		for _, key := range rapid.Permutation(keys).Draw(t, "order") {
			b.Put(Item{Key: key, Digest: DigestOf([]byte("old"))})
			b.Put(Item{Key: key, Digest: DigestOf([]byte("new"))})
		}
		if a.RootDigest() != b.RootDigest() || a.Count != b.Count {
			t.Fatal("two trees of the same content differ")
		}
		b.Remove(keys[0])
		if a.RootDigest() == b.RootDigest() {
			t.Fatal("two trees of different content are equal")
		}
		place := int(BucketOf(keys[0]))
		groups := Differing(a.EncodeGroups(), b.EncodeGroups())
		if len(groups) != 1 || groups[0] != place/GroupSize {
			t.Fatalf("groups %v differ", groups)
		}
		if buckets := Differing(a.EncodeBuckets(byte(groups[0])), b.EncodeBuckets(byte(groups[0]))); len(buckets) != 1 || buckets[0] != place%GroupSize {
			t.Fatalf("buckets %v differ", buckets)
		}
		for _, key := range keys {
			a.Remove(key)
		}
		if a.RootDigest() != New().RootDigest() || a.Count != 0 {
			t.Fatal("an empty tree differs from a new one")
		}
	})
}

// Pages of any size, one after the other, are all that is in the buckets, in order.
func TestTreePages(t *testing.T) {
	s := New()
	for i := range 5000 {
		s.Put(Item{Key: fmt.Sprint(i), Sequence: uint64(i)})
	}
	buckets := []uint16{3, 4, 100, 101, 102, 4095}
	whole, all := s.List(buckets, "", "", 1<<20)
	if !all || len(whole) == 0 || !slices.IsSortedFunc(whole, func(a, b Item) int { return CompareKeys(a.Key, b.Key) }) {
		t.Fatalf("complete %t: %v", all, whole)
	}
	var pages []Item
	for after, all := "", false; !all; after = pages[len(pages)-1].Key {
		var page []Item
		page, all = s.List(buckets, after, "", 50)
		pages = append(pages, page...)
	}
	if !slices.Equal(pages, whole) {
		t.Errorf("pages %v, whole %v", pages, whole)
	}
	if part, _ := s.List(buckets, whole[1].Key, whole[3].Key, 1<<20); !slices.Equal(part, whole[2:4]) {
		t.Errorf("a part is %v, not %v", part, whole[2:4])
	}
}

// With sums that are an exclusive or, a host could choose which of 200 elements of its own it tells to whom, so that two others
// whose sets differ see equal sums: Gauss's elimination finds it. What it finds says nothing about sums that are hashes.
func TestNobodyCanCancelADifference(t *testing.T) {
	imprintNamed := func(format string, a ...any) Digest { return DigestOf(fmt.Appendf(nil, format, a...)) }
	honest := Item{Key: "honest", Digest: imprintNamed("honest")}
	var own []Item
	for i := range 200 {
		key := fmt.Sprint(i)
		own = append(own, Item{Key: key, Digest: imprintNamed("%s", key)})
	}
	chosen := cancelling(own, honest.Digest)
	sum := honest.Digest
	for _, i := range chosen {
		sum = xor(sum, i.Digest)
	}
	if len(chosen) == 0 || sum != (Digest{}) {
		t.Fatal("the attack of this test does not work")
	}
	one, other := New(), New()
	one.Put(honest)
	for _, i := range chosen {
		one.Put(i)
	}
	if one.RootDigest() == other.RootDigest() || len(Differing(one.EncodeGroups(), other.EncodeGroups())) == 0 {
		t.Error("two hosts with different sets believe that they are equal")
	}
}

func xor(a, b Digest) Digest {
	for i := range a {
		a[i] ^= b[i]
	}
	return a
}

// cancelling returns elements whose digests XOR to the target.
func cancelling(list []Item, target Digest) []Item {
	type row struct {
		sum  Digest
		made map[int]bool
	}
	bit := func(i Digest, n int) bool { return i[n/8]>>(n%8)&1 == 1 }
	basis := map[int]row{}
	reduce := func(r row) (row, int) {
		for n := range 128 {
			if b, ok := basis[n]; bit(r.sum, n) && ok {
				r.sum = xor(r.sum, b.sum)
				for k := range b.made {
					r.made[k] = !r.made[k]
				}
			} else if bit(r.sum, n) {
				return r, n
			}
		}
		return r, -1
	}
	for k, i := range list {
		if r, n := reduce(row{i.Digest, map[int]bool{k: true}}); n >= 0 {
			kept := map[int]bool{}
			for k, in := range r.made {
				if in {
					kept[k] = true
				}
			}
			basis[n] = row{r.sum, kept}
		}
	}
	r, n := reduce(row{target, map[int]bool{}})
	var chosen []Item
	for k, in := range r.made {
		if in && n < 0 {
			chosen = append(chosen, list[k])
		}
	}
	return chosen
}
