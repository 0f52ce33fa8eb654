// Package compactor decides when a door replaces the tombstones of deleted objects with a deletion list (cluster.Deletions).
package compactor

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/instant"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// Limits bound what a fleet keeps of deleted objects. docs/reference/limits.md lists them.
type Limits struct {
	// Tombstones is the number of tombstones above which all but the newest half are compacted.
	Tombstones int
	// ListSize is the maximum size of the list, in bytes. Tombstones that do not fit stay.
	ListSize int
}

const (
	// maxBatch bounds the tombstones of one compaction.
	maxBatch = 2000
	// fullRetryAfter limits the attempts and warnings while the list is full.
	fullRetryAfter = time.Hour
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
	fullUntil time.Time
}

// New returns a Manager.
func New(env *core.Env, hosts *hosts.Manager) *Manager {
	return &Manager{Env: env, hosts: hosts, Limits: Limits{Tombstones: 200, ListSize: 1 << 20}}
}

// CheckSoon schedules a check after a deletion.
func (m *Manager) CheckSoon() {
	m.nextCheck = instant.Sooner(m.nextCheck, m.Now().Add(checkAfter))
}

// CompactTask is the next check of the number of tombstones.
func (m *Manager) CompactTask() core.Task { return core.Task{Due: &m.nextCheck, Run: m.compact} }

func (m *Manager) compact() {
	m.nextCheck = time.Time{}
	if m.CheckWritable(core.AnyKey) != nil || m.Now().Before(m.fullUntil) {
		return
	}
	tombstones := slices.DeleteFunc(m.Store.All(), func(o cluster.Object) bool { return !isCompactable(o) })
	if len(tombstones) <= m.Limits.Tombstones {
		return
	}
	if m.hosts.Doors.Members().Rank(m.Node.Name, "") > 0 && len(tombstones) <= 2*m.Limits.Tombstones {
		return // the other doors act only if the first door does not
	}
	slices.SortStableFunc(tombstones, func(a, b cluster.Object) int { return a.Time.Compare(b.Time) })
	oldest := tombstones[:min(len(tombstones)-m.Limits.Tombstones/2, maxBatch)]
	stored, err := m.Store.Deletions().Compact(oldest, m.Limits.ListSize, "picketd")
	switch {
	case errors.Is(err, cluster.ErrDeletionListFull):
		m.fullUntil = m.Now().Add(fullRetryAfter)
		m.Warn(reasons.NotForgotten, fmt.Errorf("%w, so every host keeps the full records of %d deleted objects; see docs/reference/limits.md",
			err, len(tombstones)))
	case err != nil:
		m.nextCheck = m.Now().Add(retryAfter)
		m.ReportFailure(reasons.NotForgotten, fmt.Errorf("cannot compact the records of deleted objects: %w", err))
	case len(stored) > 0:
		m.Objects.ApplyAll(stored) // it may replace another door's list that the loop has not seen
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
