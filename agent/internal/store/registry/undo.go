package registry

import (
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/internal/configs"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// inheritOutcome lets a user's undo to the revision target skip waves and windows if that differs from a good revision only in the
// successors of withdrawn Secrets, and the pods of all reachable hosts already have them.
func (m *Manager) inheritOutcome(target *appsv1.ControllerRevision, b configs.Binding) {
	d, good := m.entryOf(b.DaemonSet), b.GoodEquivalent()
	if d == nil || good == nil || revisionmeta.IsFailedRevision(d.Object, target) {
		return
	}
	lacksSuccessor := func(s daemonset.Status) bool {
		if s.Silent != "" || !s.HasPod {
			return false
		}
		r, err := specs.RevisionNamed(b.History, s.Revision)
		differs := func(entry string) bool { return err != nil || revisionmeta.ContentsOf(r)[entry] != b.Contents[entry] }
		return slices.ContainsFunc(revisionmeta.WithdrawnSecrets(good), differs)
	}
	if !slices.ContainsFunc(m.progress.StatusesOf(d), lacksSuccessor) {
		revisionmeta.MarkAvailable(target)
	}
}

// checkUndoRestores refuses a user's undo to a revision that differed from the current revision only in contents that are gone. Clients
// report every accepted undo as "rolled back".
func (m *Manager) checkUndoRestores(ds *appsv1.DaemonSet) error {
	d := m.entryOf(ds)
	if d == nil || !hasSnapshots(ds) || !revisionmeta.SameTemplate(&d.Object.Spec.Template, &ds.Spec.Template) {
		return nil
	}
	b := m.transaction(nil).Bind(ds, d.Revisions, true)
	wanted, current := revisionmeta.Fingerprint(&ds.Spec.Template), revisionmeta.Fingerprint(&d.Object.Spec.Template)
	if wanted == current || revisionmeta.Fingerprint(&b.DaemonSet.Spec.Template) != current {
		return nil
	}
	gone := "its ConfigMaps or Secrets"
	for _, r := range b.History {
		template, err := daemonset.Template(r)
		unknown := r.Annotations[revisionmeta.AnnotationUnknown]
		if err == nil && unknown != "" && revisionmeta.Fingerprint(template) == wanted {
			gone = revisionmeta.Describe(strings.Split(unknown, ","))
		}
	}
	return apierrors.NewBadRequest("the undo would change nothing: that revision has the current pod template, and the earlier contents of " +
		gone + " are no longer stored. Apply those contents instead")
}
