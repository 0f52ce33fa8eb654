package changelog

import (
	"fmt"
	"time"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/sys/scrub"
)

// Releases up to 1.2.0 store the output of probes and hooks in the causes of failures, and in the history. Every host omits it when it
// reads such a record. This file removes it from the disks.

// cleanInterval is the time between two checks of the records that still have such output.
const cleanInterval = 10 * time.Second

// NoteRecord schedules the cleaning of a stored failure or change, if it has the output of a container.
func (m *Manager) NoteRecord(o cluster.Object) {
	if _, isNeeded := objects.CleanRecord(o); !isNeeded {
		return
	}
	if m.unclean == nil {
		m.unclean = map[string]bool{}
	}
	m.unclean[o.Key] = true
	if m.nextClean.IsZero() {
		m.nextClean = m.Now().Add(cleanInterval)
	}
}

// CleanTask is the next check of the records that NoteRecord has found.
func (m *Manager) CleanTask() core.Task { return core.Task{Due: &m.nextClean, Run: m.clean} }

func (m *Manager) clean() {
	m.nextClean = m.Now().Add(cleanInterval)
	if err := m.rewriteUnclean(); err != nil {
		m.ReportFailure(reasons.NotForgotten, fmt.Errorf("cannot remove the output of containers from the history: %w", err))
		return
	}
	if len(m.cleaningWrites()) > 0 {
		return // a door has yet to rewrite them
	}
	if err := m.State.DB.Update(scrub.Request); err != nil {
		m.ReportFailure(reasons.NotForgotten, fmt.Errorf("cannot remove the output of containers from the state file: %w", err))
		return
	}
	m.unclean, m.nextClean = nil, time.Time{}
}

// rewriteUnclean replaces the records, if this host is a door. All doors write the same version.
func (m *Manager) rewriteUnclean() error {
	if m.CheckWritable(core.AnyKey) != nil || !m.Fleet.CatchUp.Has(cluster.InitialSync) {
		return nil
	}
	return m.Commit(m.cleaningWrites())
}

// cleaningWrites returns a write for each record that still has output. The store drops an obsolete record by itself.
func (m *Manager) cleaningWrites() (writes []cluster.Write) {
	for key := range m.unclean {
		o, isStored := m.Store.Get(key)
		if !isStored || m.Fleet.IsObsolete(o) {
			continue
		}
		if w, isNeeded := objects.CleanRecord(o); isNeeded {
			writes = append(writes, w)
		}
	}
	return writes
}
