package report

import (
	"slices"

	"github.com/picketd/picket/internal/prune"
)

// addPrunable adds the objects that are in no manifest file any more. It omits those that a file on another door defines or that a user
// has taken over.
func (s *Status) addPrunable(result *prune.Result) {
	if result == nil {
		return
	}
	r := *result
	r.Kept = slices.DeleteFunc(slices.Clone(r.Kept), func(k prune.Kept) bool {
		return k.Reason == prune.StillInFile || k.Reason == prune.ChangedByHand
	})
	if len(r.Objects)+len(r.Kept) > 0 {
		s.Prune = &r
	}
}
