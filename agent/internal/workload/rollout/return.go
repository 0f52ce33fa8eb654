package rollout

import (
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/trial"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file lets a door return to a user's change if its rollback has left most pods failing. See "Checking the verdict" in
// docs/design/rollouts.md.

const (
	// returnAfter is how long most pods have to fail.
	returnAfter = 40 * time.Second
	// returnRecheck is how often a door looks again. The status of a pod that no update concerns causes no plan.
	returnRecheck = 5 * time.Second
)

// reviewRollback returns to the change that was rolled back, if that is due and this host is a door.
func (m *Manager) reviewRollback(name types.NamespacedName, d *specs.Entry, now time.Time) {
	if d.BothFail() != reasons.MostPodsFail || !mayReturn(d) || !m.isActiveDoor() {
		d.MostFailSince = time.Time{}
		return
	}
	statuses := m.progress.StatusesOf(d)
	restoredPodFails := slices.ContainsFunc(statuses, isRestoredAndFailing)
	isWatched := now.Sub(d.ChangedAt) < protect.WatchTime(d.Object.Annotations)
	if restoredPodFails || isWatched {
		d.WakeUpBy(now.Add(returnRecheck))
	}
	// Only a restored pod that fails shows that the rollback does not help.
	if !restoredPodFails {
		d.MostFailSince = time.Time{}
		return
	}
	if d.MostFailSince.IsZero() {
		d.MostFailSince = now
	}
	isDue := now.Sub(d.MostFailSince) >= returnAfter && areMostDown(statuses, now)
	if !isDue || !m.Fleet.CatchUp.Has(cluster.InitialSync) {
		return
	}
	err := m.registry.ReturnToFailed(d)
	switch {
	case errors.Is(err, cluster.ErrUnseen): // the loop is about to read another host's change of it
	case err != nil:
		m.ReportFailure(reasons.RollbackFailed, fmt.Errorf("cannot revert the rollback of DaemonSet %s: %w", name, err))
	default:
		text := fmt.Sprintf("revision %s: %s", d.CurrentTitle(), failure.ReturnMessage)
		m.Log.Warn(text, "daemonset", name)
		m.Events.Record(d.Reference(), corev1.EventTypeWarning, reasons.RollbackReverted, text)
	}
}

// mayReturn reports whether the DaemonSet has the first rollback of a user's change, which did not disconnect a host.
func mayReturn(d *specs.Entry) bool {
	f := d.Failure()
	if f == nil || f.Reason == reasons.CutOff || daemonset.Paused(d.Object) {
		return false
	}
	isItsRollback := d.History.Update.Kind == revisionmeta.Rollback && d.History.Update.From == f.RevisionHash
	return isItsRollback && !protect.HasReturned(d.Object.Annotations)
}

func isRestoredAndFailing(s daemonset.Status) bool {
	return s.Silent == "" && s.Trial.Health.Has(trial.Restored|trial.Failing)
}

// areMostDown reports whether most pods are down now, or have just crashed. A pod counts as failing for some time after it has recovered.
func areMostDown(statuses []daemonset.Status, now time.Time) bool {
	var down, others int
	for _, s := range statuses {
		isDown := !s.Ready || now.Sub(s.LastRestart) < 2*returnRecheck
		reportsFailing := s.Silent == "" && s.Trial.Health.Has(trial.Failing)
		if isDown && reportsFailing {
			down++
		} else if s.Placed {
			others++
		}
	}
	return down > others
}
