package revision

import (
	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// UpdateOf returns the stored update of a DaemonSet. Releases up to 1.4.0 have stored none, so their updates are derived here from the
// traces that they have left. stored may be nil.
func UpdateOf(ds *appsv1.DaemonSet, revisions []*appsv1.ControllerRevision, stored *revisionmeta.Update) revisionmeta.Update {
	last := len(revisions) - 1
	if last < 0 {
		return revisionmeta.Update{}
	}
	current := revisions[last]
	u := revisionmeta.Update{Kind: revisionmeta.Change, To: daemonset.RevisionHash(current)}
	if stored != nil && stored.To == u.To {
		return *stored
	}

	if last == 0 {
		switch {
		case current.Revision > 1: // the earlier revisions have left the history
		case protect.PlacementOf(ds.Annotations).New:
			u.Kind = revisionmeta.Create
		default:
			u.Kind = revisionmeta.Replace
		}
		return u
	}

	previous := revisions[last-1]
	u.From = daemonset.RevisionHash(previous)
	switch {
	case ds.Annotations[daemonset.AnnotationRolledBack] == u.From+">"+u.To:
		u.Kind, u.Restores = revisionmeta.Rollback, restoredByRollback(revisions)
	case protect.HasReturned(ds.Annotations):
		u.Kind, u.Restores = revisionmeta.Return, u.To
	case revisionmeta.WasAvailable(current), previous.CreationTimestamp.After(current.CreationTimestamp.Time):
		u.Kind, u.Restores = revisionmeta.Undo, u.To
	}
	return u
}

// restoredByRollback returns the current revision, unless that stands in for a good revision with erased contents.
func restoredByRollback(revisions []*appsv1.ControllerRevision) string {
	current := revisions[len(revisions)-1]
	good := revisionmeta.LastGood(revisions)
	if good != nil && !revisionmeta.WasAvailable(current) && len(revisionmeta.ErasedOf(good)) > 0 {
		return daemonset.RevisionHash(good)
	}
	return daemonset.RevisionHash(current)
}
