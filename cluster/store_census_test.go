package cluster

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/picketd/picket/internal/testkit/simtest"
)

// The census in memory is that of all records in the order of their keys, whatever was written before.
func TestCensusInMemory(t *testing.T) {
	simtest.Check(t, func(t *rapid.T) {
		records, tree := map[string][]byte{}, (*censusTree)(nil)
		for i := range rapid.IntRange(0, 60).Draw(t, "writes") {
			key := rapid.StringMatching("[a-d]{1,3}").Draw(t, "key")
			if rapid.IntRange(0, 3).Draw(t, "what") == 0 {
				delete(records, key)
				tree = tree.remove(key)
				continue
			}
			records[key] = encode(Object{Key: key, Version: Version{Generation: uint64(i), Hash: hashOf(fmt.Sprint(i))}})
			if rapid.IntRange(0, 9).Draw(t, "damaged") == 0 {
				records[key][20]++
			}
			tree = tree.put(newCensusTree(key, records[key]))
		}
		want := census{}
		for _, key := range slices.Sorted(maps.Keys(records)) {
			want.addRecord([]byte(key), records[key])
		}
		if got := tree.totalCensus().census; got != want {
			t.Fatalf("%+v, not %+v", got, want)
		}
	})
}
