package comparison

import (
	"context"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/internal/level12"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file remembers which revisions have run on all hosts. The DaemonSet's history does not show that for the current revision: with
// protection, an earlier revision that is applied again loses its outcome, so that it follows the waves and can be rolled back.

// maxRemembered limits the revisions that a host remembers for a DaemonSet.
const maxRemembered = 32

// ranEverywhere returns the hashes of the earlier revisions that were available on all hosts, separated by spaces.
func ranEverywhere(history []*appsv1.ControllerRevision) string {
	var hashes []string
	for _, r := range history[:max(0, len(history)-1)] {
		if revisionmeta.WasAvailable(r) {
			hashes = append(hashes, daemonset.RevisionHash(r))
		}
	}
	return strings.Join(hashes, " ")
}

// isReturn reports whether the new pod is one that has run on all hosts. Up to level 12, a revision does not include every Secret, so it is no
// return if the update also replaces the pods that have this revision already.
func (m *Manager) isReturn(ctx context.Context, w *watch, revision string) (bool, error) {
	if !slices.Contains(w.Ran, revision) {
		return false, nil
	}
	var bringsSecrets bool
	err := m.Do(ctx, func() error {
		d := m.specs.Entries[w.name]
		if d != nil && d.Object != nil {
			bringsSecrets = slices.ContainsFunc(m.progress.StatusesOf(d), func(s daemonset.Status) bool { return level12.HasOldSecrets(&s, revision) })
		}
		return nil
	})
	if err != nil {
		return false, err // the loop may still write the answer
	}
	return !bringsSecrets, nil
}

// rememberRevisions updates w.Ran. A return is over when its wave has ended: a later pod of that revision may have a new Secret.
func (w *watch) rememberRevisions(s subject) {
	shown := strings.Fields(s.ran)
	ran := slices.DeleteFunc(slices.Clone(w.Ran), func(hash string) bool {
		hasReturned := s.phase == phasePassed && hash == s.revision
		return hasReturned || slices.Contains(shown, hash)
	})
	ran = append(ran, shown...)
	ran = ran[max(0, len(ran)-maxRemembered):]
	if !slices.Equal(ran, w.Ran) {
		w.Ran, w.unsaved = ran, true
	}
}
