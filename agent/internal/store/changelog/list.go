package changelog

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/protocol/verdict"
	"github.com/picketd/picket/internal/spec/statusof"
)

// List returns the history. It must be called outside the loop.
func (m *Manager) List(ctx context.Context) (history.List, error) {
	var current []history.Verdict
	var stored []cluster.Object
	err := m.Do(ctx, func() error {
		stored = m.Store.All()
		for _, d := range m.Specs.Entries {
			if isDaemonSet(d) {
				current = append(current, m.verdictOf(d))
			}
		}
		return nil
	})
	if err != nil {
		return history.List{}, err
	}
	records, warnings := m.readRecords(stored)
	list := history.NewList(records, current)
	list.Truncated, list.Warnings = list.Truncated || m.Fleet.LastChange.Load() > history.Limit, warnings
	return list, nil
}

// readRecords returns the records among stored objects, oldest first.
func (m *Manager) readRecords(stored []cluster.Object) (records []history.Record, warnings []string) {
	stored = slices.DeleteFunc(stored, func(o cluster.Object) bool {
		_, isRecord := objects.ParseChangeKey(o.Key)
		return !isRecord || m.Fleet.IsObsolete(o)
	})
	slices.SortFunc(stored, func(a, b cluster.Object) int { return strings.Compare(a.Key, b.Key) })
	for _, o := range stored {
		if r, err := objects.ReadChange(o); err != nil {
			warnings = append(warnings, err.Error())
		} else {
			records = append(records, r)
		}
	}
	return records, warnings
}

func revisionOf(ds *appsv1.DaemonSet, r *appsv1.ControllerRevision) history.Revision {
	return history.Revision{Namespace: ds.Namespace, DaemonSet: ds.Name, Number: r.Revision, Hash: daemonset.RevisionHash(r)}
}

// failureOf returns the stored failure of the present attempt of the current revision.
func failureOf(d *specs.Entry) (failure.Failure, bool) {
	f, found := d.Failures.Of(specs.CurrentRevision(d.Revisions))
	return f, found && f.Revision == d.Revisions[len(d.Revisions)-1].Revision
}

// verdictOf returns the result of the current revision so far. A revision that has recovered keeps the cause of its failure.
func (m *Manager) verdictOf(d *specs.Entry) history.Verdict {
	s, current := d.Object.Status, d.Judgment.Current
	v := history.Verdict{Revision: revisionOf(d.Object, d.Revisions[len(d.Revisions)-1])}
	v.Outcome = current.Outcome()
	switch v.Outcome {
	case history.Held:
		v.Cause = cmp.Or(anomalyOf(d.Object.Name, m.StatusesOf(d)), statusof.DaemonSet(s, daemonset.ConditionBlocked).Message)
	case history.Unavailable:
		v.Cause = fmt.Sprintf("%d of %d pods available", s.NumberAvailable, s.DesiredNumberScheduled)
		if current.State == verdict.OutOfReach { // the revision need not be the cause
			v.Cause += ": " + d.Judgment.Away.Message
		}
	}

	isObserved := s.ObservedGeneration >= d.ShownGeneration
	if f, ok := failureOf(d); ok {
		v.Cause = f.String()
	} else if isObserved && (v.Outcome == history.Progressing || v.Outcome == history.Unavailable) {
		v.Cause = cmp.Or(troubleOf(d.Object.Name, m.StatusesOf(d)), v.Cause)
	}
	if v.Cause == "" && isObserved && len(d.Waves) > 0 {
		v.Cause = passedAnomalyOf(m.StatusesOf(d))
	}
	return v
}

// troubleOf returns why the first host cannot run the current revision, or "". A user often corrects that before the revision fails.
func troubleOf(name string, statuses []daemonset.Status) string {
	for _, s := range statuses {
		isTroubled := s.Code == daemonset.CodeAside || (s.Updated && s.Unstable && !s.Available)
		if s.Placed && s.Silent == "" && isTroubled {
			return s.Node + ": " + s.Explain(name)
		}
	}
	return ""
}
