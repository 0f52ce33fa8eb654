package comparison

import (
	"context"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/anomaly"
	"github.com/picketd/picket/internal/protocol/instant"
	"github.com/picketd/picket/internal/protocol/trial"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/spec/statusof"
)

const recoveryTime = time.Minute

func crashes(s daemonset.Status) bool { return s.Unstable && !s.Trial.Health.Has(trial.Routine) }
func works(s daemonset.Status) bool   { return s.Ready && !crashes(s) }

// troubledNeighbors asks the loop for the pods of other DaemonSets that have not worked on this host for recoveryTime. A new pod or
// container is ready before it fails again.
func (m *Manager) troubledNeighbors(ctx context.Context, name types.NamespacedName, began time.Time, failed []string) ([]anomaly.Neighbor, error) {
	var list []anomaly.Neighbor
	err := m.Do(ctx, func() error {
		changed := m.specs.Entries[name]
		if changed == nil || changed.Object == nil {
			return nil
		}
		for _, d := range m.specs.Entries {
			own := d.OwnStatus
			isSettled := works(own) && m.Now().Sub(instant.Max(own.Since, own.LastRestart)) >= recoveryTime
			if d != changed && runsHere(d) && !isSettled {
				list = m.appendNeighbor(list, d, changed, began, slices.Contains(failed, d.StatusUnit))
			}
		}
		return nil
	})
	if err != nil {
		return nil, err // the loop may still write the list
	}
	return list, nil
}

func runsHere(d *specs.Entry) bool { return d.Object != nil && d.Job == nil && d.OwnStatus.Placed }

func hasPlacedPod(s daemonset.Status) bool { return s.Placed && s.HasPod }

// mayBeRolledBack reports whether this host's pod of the current revision has had trouble that can still lead to a rollback.
func mayBeRolledBack(d *specs.Entry) bool {
	own := d.OwnStatus
	hasHadTrouble := !works(own) || own.Restarts > 0
	isStopped := daemonset.Paused(d.Object) || d.Judgment.Current.Final
	canRollBack := protect.RollsBack(d.Object.Annotations) && !isStopped
	return own.Updated && hasHadTrouble && canRollBack
}

func wasRolledBackSince(d *specs.Entry, began time.Time) bool {
	return revisionmeta.HasFailed(d.Object) && !d.ChangedAt.Before(began)
}

// appendNeighbor appends this host's pod of d, unless a deletion explains its trouble, or an update that no rollback can follow.
func (m *Manager) appendNeighbor(list []anomaly.Neighbor, d, changed *specs.Entry, began time.Time, hasFailed bool) []anomaly.Neighbor {
	own, statuses := d.OwnStatus, m.progress.StatusesOf(d)
	h := m.localPods.Pods.ByUID[own.PodUID]
	isOld := func(s daemonset.Status) bool { return s.Silent == "" && hasPlacedPod(s) && !s.Updated }
	isGone, isUpdating := h == nil || own.Terminating, slices.ContainsFunc(statuses, isOld)
	n := anomaly.Neighbor{Name: d.StatusUnit, Created: own.Created, Since: own.Since, Crashes: crashes(own), Works: works(own), HasFailed: hasFailed}
	if wasRolledBackSince(d, began) {
		n.Restored = !isGone && own.Updated
		n.OnTrial = !n.Restored
	} else {
		n.OnTrial = isUpdating && mayBeRolledBack(d)
	}
	isBeingReplaced := isGone || isUpdating
	concernsRollback := n.OnTrial || n.Restored
	isExplained := isBeingReplaced && !concernsRollback
	if isExplained && !hasFailed {
		return list
	}
	if h != nil && n.Crashes {
		n.Since = statusof.Pod(h.APIPod(), daemonset.PodUnstable).LastTransitionTime.Time
	}

	// The neighbor's pods on the hosts without the change show whether the neighbor also fails without it.
	for i, other := range m.progress.StatusesOf(changed) { // both lists have all hosts in the same order
		hasChange := other.Updated && !other.Kept
		reportsNeighbor := hasPlacedPod(statuses[i]) && statuses[i].Silent == ""
		if hasChange || !reportsNeighbor {
			continue
		}
		n.Elsewhere++
		if works(statuses[i]) {
			n.Working++
		}
	}
	return append(list, n)
}
