package fleetlevel

import (
	"reflect"
	"testing"
)

func TestSum(t *testing.T) {
	for name, c := range map[string]struct {
		level        uint
		hosts        []Host
		next, newest uint
		heldBackBy   []string
	}{
		"all know more":      {0, []Host{{"a", "v2", 2}, {"b", "v2", 2}}, 2, 2, nil},
		"one is behind":      {0, []Host{{"a", "v2", 2}, {"b", "v1", 0}, {"c", "v2", 1}}, 0, 2, []string{"b", "c"}},
		"one came back old":  {2, []Host{{"a", "v2", 2}, {"b", "v1", 1}}, 2, 2, []string{"b"}},
		"nobody knows more":  {1, []Host{{"a", "v1", 1}}, 1, 1, nil},
		"an old one answers": {3, []Host{{"a", "v1", 1}}, 3, 3, []string{"a"}},
	} {
		s := Sum(c.level, c.hosts)
		if s.Level != c.level || s.Next != c.next || s.Newest != c.newest || !reflect.DeepEqual(s.HeldBackBy, c.heldBackBy) {
			t.Errorf("%s: %+v", name, s)
		}
	}
	s := Sum(0, []Host{{"c", "v1", 0}, {"a", "v2", 1}, {"b", "v2", 1}})
	if want := []Release{{"v2", []string{"a", "b"}}, {"v1", []string{"c"}}}; !reflect.DeepEqual(s.Releases, want) {
		t.Errorf("%+v", s.Releases)
	}
}
