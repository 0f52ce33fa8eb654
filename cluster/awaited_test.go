package cluster

import "testing"

// A plain host forwards a Secret without its content, which may arrive together with the door's complete copy. No later write would end
// the wait for that version, so the door would report missing data for ever.
func TestStoredVersionIsNotAwaited(t *testing.T) {
	s := &Store{}
	s.deletions.state.Store(&deletionState{})
	s.objects, s.awaitedVersions = map[string]Object{"a": {Key: "a", private: true, Version: Version{Generation: 2}}}, map[string]Version{}
	for i, want := range []int{0, 0, 1} {
		s.awaitContent(Object{Key: "a", private: true, Withheld: true, Version: Version{Generation: uint64(i + 1)}})
		if len(s.Awaited()) != want {
			t.Errorf("after generation %d, the store awaits %v", i+1, s.Awaited())
		}
	}
}
