// Package conflicts merges concurrent writes of one object, and reports those that cannot be merged.
package conflicts

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/store/overwritten"
	"github.com/picketd/picket/agent/internal/store/registry"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// Manager owns the writes that have lost against a concurrent write. Its methods run in the agent's loop.
type Manager struct {
	*core.Env
	specs    *specs.Manager
	hosts    *hosts.Manager
	registry *registry.Manager

	lost            lostWrites
	nextPrune       time.Time // when to delete replaced versions of objects that are no longer needed
	lastUnreachable time.Time // when a host of the fleet was last found unreachable
	// Overwrites are the reports of lost writes that could not be merged.
	Overwrites *overwritten.Reports
}

// New returns a Manager.
func New(env *core.Env, specs *specs.Manager, hosts *hosts.Manager, registry *registry.Manager) *Manager {
	return &Manager{Env: env, specs: specs, hosts: hosts, registry: registry, lost: lostWrites{}}
}

// Two hosts can accept concurrent writes of one object, for example during a network partition. One of the two versions loses. A door that
// has both versions merges the changes of the losing version into the current version. The result is a new version that descends from both.
// Doors that merge at the same time write the same version.

const (
	// mergeAfter is how long other doors leave a lost write to the host that accepted it.
	mergeAfter = 2 * time.Second
	// giveUpAfter is how long a host that cannot merge a lost write leaves it to other hosts, counted from when all hosts are reachable.
	// giveUpAlone is the limit while some are unreachable.
	giveUpAfter = 15 * time.Second
	giveUpAlone = 10 * time.Minute
	// mergeWait is how long pods wait for a lost write to be merged.
	mergeWait = 4 * time.Second
	// PruneAfter is how long all hosts must have been reachable before replaced versions are deleted. keepFor is how long the versions are
	// kept while some hosts are unreachable.
	PruneAfter = 5 * time.Minute
	keepFor    = 14 * 24 * time.Hour
)

// lostWrites holds the objects with a lost write that must be merged, by store key.
type lostWrites map[string]*lostWrite

// reportedClash is a field of a lost version that an event has reported.
type reportedClash struct {
	lost  cluster.Version
	field string
}

type lostWrite struct {
	since         time.Time
	due           time.Time
	allAliveSince time.Time // since when all hosts have been alive
	reported      map[reportedClash]bool
}

// FindLost updates the list of objects with lost writes.
func (m *Manager) FindLost() {
	now, keys := m.Now(), m.Store.Lost()
	for key := range m.lost {
		if !slices.Contains(keys, key) {
			m.clearConflict(key)
		}
	}
	for _, key := range keys {
		if m.lost[key] == nil {
			m.lost[key] = &lostWrite{since: now, due: now, allAliveSince: now, reported: map[reportedClash]bool{}}
		}
	}
}

// clearConflict forgets an object whose lost writes were merged or given up, and plans the DaemonSets that may have waited for it.
func (m *Manager) clearConflict(key string) {
	delete(m.lost, key)
	ref, _ := objects.RefOf(key)
	for name, d := range m.specs.Entries {
		if name.Namespace == ref.Namespace {
			d.MarkDirty()
		}
	}
}

// MergeDue merges the lost writes that are due, publishes the reports of unmergeable writes, and returns how long the loop may sleep.
func (m *Manager) MergeDue(now time.Time) time.Duration {
	sleep := core.Tick
	for _, key := range slices.Sorted(maps.Keys(m.lost)) {
		if lost := m.lost[key]; !now.Before(lost.due) {
			lost.due = now.Add(core.Tick)
			if err := m.mergeLost(key, lost, now); err != nil && !errors.Is(err, cluster.ErrUnseen) { // the loop is about to read another host's change
				m.ReportFailure(reasons.NotPlaced, fmt.Errorf("cannot merge a conflicting write of %s: %w", key, err))
			}
		}
		if lost, still := m.lost[key]; still {
			sleep = min(sleep, max(lost.due.Sub(now), 0))
		}
	}
	if m.Overwrites.RemoveResolved(now) {
		_ = m.Overwrites.Save() // pruneReplaced tries again, and reports the error
	}
	m.hosts.SetProblem(condition.WriteOverwritten, reasons.Overwritten, m.Overwrites.Message())
	return sleep
}

// mergeLost merges all lost versions of an object, the lowest first.
func (m *Manager) mergeLost(key string, lost *lostWrite, now time.Time) error {
	if !m.hosts.AllReachable() {
		lost.allAliveSince = now
	}
	late := now.Sub(lost.allAliveSince) >= giveUpAfter || now.Sub(lost.since) >= giveUpAlone
	for _, loser := range m.Store.LostOf(key) {
		winner, _ := m.Store.Get(key)
		known, sure := winner.DescendsFrom(loser)
		// If the loss is uncertain, only the host that accepted the write reports it. Other hosts may just have missed later changes.
		leftToOrigin := !sure && winner.Outgrew(loser.Version) && loser.Origin != m.Node.Name
		if known || (leftToOrigin && m.hosts.Members[loser.Origin].Alive) {
			if err := m.Store.Settle(loser); err != nil {
				return err
			}
			continue
		}
		p, elsewhere, err := m.mergeVersions(winner, loser)
		switch {
		case err != nil && (elsewhere || leftToOrigin) && !late:
			continue // another host may have the versions that are missing here
		case err != nil, late && m.CheckWritable(core.AnyKey) != nil: // no door has merged it in time
			if err := m.reportLost(winner, loser); err != nil {
				return err
			}
			continue
		}
		for _, clash := range p.Clashes { // the next attempt may have another winner
			if field := (reportedClash{loser.Version, clash.Field}); !lost.reported[field] {
				lost.reported[field] = true
				m.Overwrites.Add(overwritten.FieldLoss(winner, loser, m.writerOf(clash, loser, winner), clash), now)
			}
		}
		if err := m.Overwrites.Save(); err != nil {
			return err
		}
		if turn := lost.since.Add(mergeAfter); loser.Origin != m.Node.Name && now.Before(turn) {
			lost.due = turn
			continue
		}
		if m.CheckWritable(core.AnyKey) != nil {
			continue
		}
		err = m.writeMerged(winner, loser, p.Object)
		if tooLarge := (*cluster.TooLargeError)(nil); errors.As(err, &tooLarge) {
			err = m.reportLost(winner, loser)
		}
		if err != nil {
			return err
		}
	}
	m.FindLost()
	return nil
}

// writeMerged stores the result of a merge as a version that descends from both.
func (m *Manager) writeMerged(winner, loser cluster.Object, merged manifest.Object) error {
	w, err := m.registry.PrepareMerge(merged, loser)
	if err != nil {
		return err
	}
	w.Merges = []cluster.Object{loser}
	if ref, _ := objects.RefOf(loser.Key); !objects.ConfigKinds[ref.Kind] {
		w.Hash = registry.DescentHash(w.Hash, winner, loser)
	}
	writes, err := m.registry.WithRevisions([]cluster.Write{w})
	if err == nil {
		err = m.Commit(writes)
	}
	if err != nil {
		return err
	}
	m.Log.Info("merged a conflicting write", "object", loser.Key, "author", loser.Author, "origin", loser.Origin)
	return nil
}

// reportLost reports a version as lost, once for each author and host whose changes are lost with it, and stops trying to merge it.
func (m *Manager) reportLost(winner, loser cluster.Object) error {
	if _, sure := winner.DescendsFrom(loser); !sure && winner.Outgrew(loser.Version) {
		m.Overwrites.Add(overwritten.PossibleLoss(winner, loser), m.Now())
	} else {
		m.Overwrites.Add(overwritten.WholeVersion(winner, loser, loser), m.Now())
	}
	reported := map[[2]string]bool{{loser.Author, loser.Origin}: true}
	for _, earlier := range slices.Backward(m.Store.Ancestors(loser)) {
		by := [2]string{earlier.Author, earlier.Origin}
		if known, sure := winner.DescendsFrom(earlier); sure && !known && !reported[by] {
			reported[by] = true
			m.Overwrites.Add(overwritten.WholeVersion(winner, loser, earlier), m.Now())
		}
	}
	if err := m.Overwrites.Save(); err != nil {
		return err
	}
	return m.Store.Settle(loser)
}

func (m *Manager) reportOverwritten(key, text string) {
	ref, _ := objects.RefOf(key)
	about := corev1.ObjectReference{Kind: ref.Kind, Namespace: ref.Namespace, Name: ref.Name}
	if current, ok := m.Cache.Get(objects.Resources[ref.Kind], ref.Namespace, ref.Name); ok {
		about.UID, about.APIVersion = current.GetUID(), current.GetObjectKind().GroupVersionKind().GroupVersion().String()
	}
	m.Log.Warn("a write was overwritten by a concurrent write", "object", ref.String(), "report", text)
	m.Events.Record(about, corev1.EventTypeWarning, reasons.Overwritten, text)
}

// WaitForMergeUntil returns until when a DaemonSet's pods wait for the merge of a lost write of the DaemonSet, or of a ConfigMap or Secret
// that restarts its pods. Without this wait, the end of a partition could replace the pods twice.
func (m *Manager) WaitForMergeUntil(d *specs.Entry) (until time.Time) {
	if d.Object == nil || len(m.lost) == 0 {
		return until
	}
	refs := []manifest.Ref{manifest.RefOf(d.Object)}
	if daemonset.RestartsOnConfig(d.Object) {
		refs = append(refs, d.ConfigRefs()...)
	}
	for _, ref := range refs {
		if lost := m.lost[objects.Key(ref)]; lost != nil && lost.since.Add(mergeWait).After(until) {
			until = lost.since.Add(mergeWait)
		}
	}
	return until
}

// pruneReplaced deletes replaced versions when no host can send a change that is based on them any more.
func (m *Manager) pruneReplaced() {
	now := m.Now()
	m.nextPrune = now.Add(PruneAfter)
	before := now.Add(-keepFor)
	if m.allCaughtUp(now) {
		before = now.Add(-PruneAfter)
	}
	if at, open := m.Overwrites.Oldest(); open && at.Add(-giveUpAlone).Before(before) {
		before = at.Add(-giveUpAlone) // after a restart, a report needs the lost version to detect that it was restored
	}
	if err := errors.Join(m.Overwrites.Save(), m.Store.ForgetReplaced(before)); err != nil {
		m.ReportFailure(reasons.NotForgotten, err)
	}
}

// allCaughtUp reports whether every host of the fleet has been alive for long enough to have received all earlier writes.
func (m *Manager) allCaughtUp(now time.Time) bool {
	if !m.hosts.AllReachable() {
		m.lastUnreachable = now
	}
	return now.Sub(m.lastUnreachable) >= PruneAfter && m.Fleet.CatchUp.Has(cluster.InitialSync)
}

// PruneTask is the next deletion of replaced versions.
func (m *Manager) PruneTask() core.Task { return core.Task{Due: &m.nextPrune, Run: m.pruneReplaced} }

// LoadConflicts reads the lost writes and their reports when the agent starts.
func (m *Manager) LoadConflicts() {
	m.FindLost()
	var err error
	m.Overwrites, err = overwritten.Open(m.Fleet.DB, m.Store, m.reportOverwritten, m.Now())
	if err != nil {
		m.Warn(reasons.StateDamaged, err)
	}
	m.hosts.SetProblem(condition.WriteOverwritten, reasons.Overwritten, m.Overwrites.Message())
	m.lastUnreachable, m.nextPrune = m.Now(), m.Now().Add(PruneAfter)
}
