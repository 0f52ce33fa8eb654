package hosts

import (
	"context"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/protocol/reasons"
)

func (m *Manager) sendStatus(s nodes.Status) {
	m.sentStatus.Store(&s)
	_ = m.Fleet.SetStatus(nodes.StatusUnit, s.Encode()) // it logs its error
}

// SetStorageError publishes why this host cannot save; nil if it can. The Report, which has all conditions, reaches other hosts only after
// it was saved. The status does not need the disk.
func (m *Manager) SetStorageError(err error) {
	status := m.Status.WithStorageError(nodes.MessageOf(err), m.Now())
	if sent := m.sentStatus.Load(); sent == nil || status != *sent || status != m.Status {
		m.ChangeStatus(func(s *nodes.Status) { *s = status })
	}
}

// SetDiskUsers publishes the pods that fill the disk, the largest first. The status has that one too, for a disk on which the Report
// cannot be saved.
func (m *Manager) SetDiskUsers(found []finding.Finding) {
	if user := nodes.DiskUserOf(found); user != m.Status.DiskUser {
		m.ChangeStatus(func(s *nodes.Status) { s.DiskUser = user })
	}
	m.SetProblem(condition.PodsFillDisk, reasons.PodsFillDisk, finding.Message(found...), found...)
}

// ReportStall publishes that a disk hangs. Call it outside the loop. usedByLoop means that the loop may wait for that disk.
func (m *Manager) ReportStall(ctx context.Context, err error, usedByLoop bool) {
	if !usedByLoop {
		m.Stall.Store(nil)
	} else if m.Stall.Swap(&err) == nil {
		m.Log.Warn("a disk hangs", "error", err)
	}
	ctx, cancel := context.WithTimeout(ctx, core.StallTimeout)
	defer cancel()
	blocked := m.Do(ctx, func() error { m.SetStorageError(err); return nil }) != nil
	if sent := m.sentStatus.Load(); blocked && sent != nil {
		m.sendStatus(sent.WithStorageError(err.Error(), m.Now()))
	}
}
