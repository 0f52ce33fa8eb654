// Package compactor decides when a door replaces the tombstones of deleted objects with a deletion list (cluster.Deletions).
package compactor

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/hosts"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
)

// Limits bound what a fleet keeps of deleted objects. docs/reference/limits.md lists them.
type Limits struct {
	// Tombstones is the number of tombstones above which all but the newest half are compacted.
	Tombstones int
	// Entries is how many deleted Secrets and ConfigMaps the list keeps. It keeps partitionFactor times as many while a door may have
	// objects that this door lacks.
	Entries int
}

const (
	partitionFactor = 10
	// settledAfter is how long a door must have been reachable before this door relies on having its objects.
	settledAfter = 5 * time.Minute
	// checkAfter batches the checks during a burst of deletions.
	checkAfter = time.Second
	retryAfter = time.Minute
)

// Manager owns the schedule of compaction. Its methods run in the agent's loop.
type Manager struct {
	*core.Env
	hosts *hosts.Manager

	Limits    Limits
	nextCheck time.Time // zero is never
}

// New returns a Manager.
func New(env *core.Env, hosts *hosts.Manager) *Manager {
	return &Manager{Env: env, hosts: hosts, Limits: Limits{Tombstones: 200, Entries: 5000}}
}

// CheckSoon schedules a check after a deletion.
func (m *Manager) CheckSoon() {
	if soon := m.Now().Add(checkAfter); m.nextCheck.IsZero() || soon.Before(m.nextCheck) {
		m.nextCheck = soon
	}
}

// CompactTask is the next check of the number of tombstones.
func (m *Manager) CompactTask() core.Task { return core.Task{Due: m.nextCheck, Run: m.compact} }

func (m *Manager) compact() {
	m.nextCheck = time.Time{}
	if m.CheckWritable(core.AnyKey) != nil {
		return
	}
	if !fleetlevel.Level7.EnabledAt(m.Fleet.Level()) {
		m.nextCheck = m.Now().Add(retryAfter)
		return
	}
	tombstones := slices.DeleteFunc(m.Store.All(), func(o cluster.Object) bool { return !isCompactable(o) })
	if len(tombstones) <= m.Limits.Tombstones {
		return
	}
	first, settled := m.surveyDoors()
	if !first && len(tombstones) <= 2*m.Limits.Tombstones { // the other doors act only if the first door does not
		return
	}
	keep := m.Limits.Entries
	if !settled || len(m.Store.Damaged()) > 0 || !m.Fleet.CatchUp.Has(cluster.UpToDate, cluster.InitialSync) {
		keep *= partitionFactor
	}
	slices.SortStableFunc(tombstones, func(a, b cluster.Object) int { return a.Time.Compare(b.Time) })
	oldest := tombstones[:min(len(tombstones)-m.Limits.Tombstones/2, m.Limits.Entries)]
	stored, err := m.Store.Deletions().Compact(oldest, keep, "picketd")
	if err != nil {
		m.nextCheck = m.Now().Add(retryAfter)
		m.ReportFailure("NotForgotten", fmt.Errorf("cannot compact the records of deleted objects: %w", err))
	}
	if len(stored) > 0 {
		m.Fleet.Send(stored)
		m.CheckSoon() // there may be more
	}
}

// isCompactable reports whether an object is a tombstone that a list can replace. A list has no earlier contents, and without them a late
// manifest file would restore its object. The Node of a forgotten host is deleted together with the host.
func isCompactable(o cluster.Object) bool {
	return o.Deleted && !o.Withheld && objects.IsUserKey(o.Key) && !strings.HasPrefix(o.Key, manifest.KindNode+"/") &&
		!objects.HistoryOf(o).HasFileContent()
}

// surveyDoors reports whether this is the first reachable door by name, and whether all doors have been reachable for settledAfter.
func (m *Manager) surveyDoors() (first, settled bool) {
	first, settled = true, m.Now().Sub(m.StartedAt) >= settledAfter
	for name, member := range m.hosts.Members {
		if name == m.Node.Name || !member.Listed || member.State != cluster.RosterMember || !m.Fleet.IsDoor(name) {
			continue
		}
		first = first && (!member.Alive || name > m.Node.Name)
		settled = settled && member.Alive && m.Now().Sub(member.Since) >= settledAfter
	}
	return first, settled
}
