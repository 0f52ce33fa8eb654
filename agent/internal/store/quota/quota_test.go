package quota

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/picketd/picket/cluster"
)

type store map[string]cluster.Object

func (s store) All() []cluster.Object { return slices.Collect(maps.Values(s)) }

func (s store) Get(key string) (cluster.Object, bool) {
	o, ok := s[key]
	return o, ok
}

func TestTotalSize(t *testing.T) {
	const mib = 1 << 20
	body := make([]byte, 2*mib)
	for _, tt := range []struct {
		name   string
		stored int // objects of 1 MiB
		keys   []string
		size   int
		fits   bool
	}{
		{"up to the limit", 63, []string{"Secret/a/new"}, mib, true},
		{"beyond the limit", 63, []string{"Secret/a/new"}, mib + 1, false},
		{"beyond the limit in one transaction", 63, []string{"Secret/a/new", "Secret/a/next"}, mib, false},
		{"an update beyond the limit", 64, []string{"Secret/a/0"}, mib + 1, false},
		{"an update of the same size", 64, []string{"Secret/a/0"}, mib, true},
		{"an update above the limit", 65, []string{"Secret/a/0"}, mib + 1, true},
		{"a new object above the limit", 65, []string{"Secret/a/new"}, 1, false},
		{"objects that do not count", 65, []string{"Node//a", "Host//a"}, 1, true},
	} {
		s := store{}
		for i := range tt.stored {
			key := fmt.Sprint("Secret/a/", i)
			s[key] = cluster.Object{Key: key, Body: body[:mib]}
		}
		usage, err := Of(s), error(nil)
		for _, key := range tt.keys {
			err = usage.Add(cluster.Write{Key: key, Body: body[:tt.size]})
		}
		if (err == nil) != tt.fits {
			t.Errorf("%s: %v", tt.name, err)
		}
	}
}
