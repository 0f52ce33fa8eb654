package route

import (
	"maps"
	"testing"
)

func TestMatch(t *testing.T) {
	for _, tt := range []struct {
		pattern Pattern
		path    string
		want    map[string]string // nil: no match
	}{
		{"/a", "/a", map[string]string{}},
		{"/a", "/a/", nil},
		{"/a", "//a", nil},
		{"/a", "/ab", nil},
		{"/a", "", nil},
		{"/a/{x}", "/a/", nil},
		{"/a/{x}", "/a/b/c", nil},
		{"/{x}/a", "//a", nil},
		{"/a/{x...}", "/a", nil},
		{"/a/{x...}", "/a/", map[string]string{"x": ""}},
		{"/a/{x...}", "/a/b/c", map[string]string{"x": "b/c"}},
		{JobWhy, JobWhy.Path("{name}", "b"), map[string]string{"namespace": "{name}", "name": "b"}},
		{NodePart, NodePart.Wildcard(), map[string]string{"node": "*", "part": "*"}},
	} {
		if got, ok := tt.pattern.Match(tt.path); ok != (tt.want != nil) || !maps.Equal(got, tt.want) {
			t.Errorf("%s with %q: got %v, %v, want %v", tt.pattern, tt.path, got, ok, tt.want)
		}
	}
}
