package hosts

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/model/nodes"
)

// loopTimeout is how long a caller waits for the loop while a disk hangs.
const loopTimeout = 2 * time.Second

// stall is what goroutines outside the loop need while a disk hangs, because the loop may be waiting for that disk.
type stall struct {
	err  atomic.Pointer[error]
	sent atomic.Pointer[nodes.Status] // the last status that other hosts were given
}

func (m *Manager) sendStatus(s nodes.Status) {
	m.stall.sent.Store(&s)
	_ = m.Fleet.SetStatus(nodes.StatusUnit, s.Encode()) // it logs its error
}

// SetStorageError publishes why this host cannot save; nil if it can. The Report, which has all conditions, reaches other hosts only after
// it was saved. The status does not need the disk.
func (m *Manager) SetStorageError(err error) {
	status := m.Status.WithStorageError(nodes.MessageOf(err), m.Now())
	if sent := m.stall.sent.Load(); fleetlevel.Level6.EnabledAt(m.Fleet.Level()) && (sent == nil || status != *sent || status != m.Status) {
		m.ChangeStatus(func(s *nodes.Status) { *s = status })
	}
}

// ReportStall publishes that a disk hangs. Call it outside the loop. usedByLoop means that the loop may wait for that disk.
func (m *Manager) ReportStall(ctx context.Context, err error, usedByLoop bool) {
	if !usedByLoop {
		m.EndStall()
	} else if m.stall.err.Swap(&err) == nil {
		m.Log.Warn("a disk hangs", "error", err)
	}
	ctx, cancel := context.WithTimeout(ctx, loopTimeout)
	defer cancel()
	blocked := m.Do(ctx, func() error { m.SetStorageError(err); return nil }) != nil
	if sent := m.stall.sent.Load(); blocked && sent != nil && fleetlevel.Level6.EnabledAt(m.Fleet.Level()) {
		m.sendStatus(sent.WithStorageError(err.Error(), m.Now()))
	}
}

// EndStall notes that no disk hangs. It is safe for concurrent use.
func (m *Manager) EndStall() { m.stall.err.Store(nil) }

// IsStalled reports whether a disk hangs. It is safe for concurrent use.
func (m *Manager) IsStalled() bool { return m.stall.err.Load() != nil }

// DoUnlessStalled is Do for a user's request. It returns an error with the path if the loop does not answer while a disk hangs.
func (m *Manager) DoUnlessStalled(ctx context.Context, f func() error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- m.Do(ctx, f) }()
	for {
		select {
		case err := <-result:
			return err
		case <-time.After(loopTimeout):
			if cause := m.stall.err.Load(); cause != nil {
				return apierrors.NewServiceUnavailable(fmt.Sprintf("picketd on %s is blocked, because %v. Check the disk with: dmesg | tail", m.Node.Name, *cause))
			}
		}
	}
}
