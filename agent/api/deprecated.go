package api

import "github.com/picketd/picket/agent/manifest"

// Placement is the former name of MergeResult.
//
// Deprecated: Use MergeResult.
type Placement = MergeResult

// Place is the former name of MergeConflict.
//
// Deprecated: Use MergeConflict.
func Place(base, lost, winner manifest.Object) (Placement, error) {
	return MergeConflict(base, lost, winner)
}
