package conflicts

import (
	"errors"
	"fmt"
	"testing"

	"github.com/picketd/picket/cluster"
)

// Two doors have created an object independently, so its versions have no common base.
func TestMergeWithoutABase(t *testing.T) {
	const key = "ConfigMap/default/web"
	version := func(fields string) cluster.Object {
		return cluster.Object{Key: key, Body: fmt.Appendf(nil,
			`{"object":{"apiVersion":"v1","kind":"ConfigMap","metadata":{"namespace":"default","name":"web"},%s}}`, fields)}
	}
	first, ofJob := version(`"data":{"a":"1"}`), cluster.Object{Key: "Job/default/web"}
	for _, c := range []struct {
		what          string
		winner, loser cluster.Object
		want          error
		elsewhere     bool
	}{
		{"the same content", first, first, nil, false},
		{"another content", first, version(`"data":{"a":"2"}`), errNoCommonBase, false},
		{"a field of a newer release", first, version(`"data":{"a":"1"},"future":true`), errNoCommonBase, false},
		{"a deletion", first, cluster.Object{Key: key, Deleted: true}, errNoCommonBase, false},
		{"a content that this host lacks", first, cluster.Object{Key: key, Withheld: true}, errNoCommonBase, true},
		{"a Job", ofJob, ofJob, errJobsNotMerged, false},
	} {
		c.winner.Birth, c.loser.Birth = 2, 1
		merged, elsewhere, err := (&Manager{}).mergeVersions(c.winner, c.loser)
		if !errors.Is(err, c.want) || elsewhere != c.elsewhere || (merged.Object != nil) != (c.want == nil) {
			t.Errorf("%s: got %v, elsewhere=%t; want %v, %t", c.what, err, elsewhere, c.want, c.elsewhere)
		}
	}
}
