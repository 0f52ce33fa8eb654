package reboot

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/plan/job"
)

const (
	// TurnInterval is how often a host inspects its system during its turn. Before and after, InspectInterval applies.
	TurnInterval = 2 * time.Second
	// checkPause is the time between two runs of a user's check.
	checkPause = 5 * time.Second
	// unitPatience is how long a failed unit has to recover. A timer that runs it every minute gets a second try.
	unitPatience = 90 * time.Second
)

// systemWatch is the state of the operating system, which is inspected only while a Job reboots hosts.
type systemWatch struct {
	last     job.System
	interval time.Duration // 0 if no Job needs it
	began    time.Time     // of the last inspection
	running  bool
	// failedSince is when each unit of last.Failed was first seen to have failed.
	failedSince map[string]time.Time
}

// record stores the result of the inspection that began at a time.
func (w *systemWatch) record(system job.System, began time.Time) {
	if !system.Unknown {
		since := map[string]time.Time{}
		for _, unit := range system.Failed {
			since[unit] = cmp.Or(w.failedSince[unit], began)
			if began.Sub(since[unit]) < unitPatience {
				system.Recent = append(system.Recent, unit)
			}
		}
		w.failedSince = since
	}
	w.last, w.began, w.running = system, began, false
}

// Watch sets how often the system is inspected; 0 is never.
func (m *Manager) Watch(interval time.Duration) {
	m.system.interval = interval
	if interval == 0 && !m.system.running {
		m.system.began, m.system.failedSince = time.Time{}, nil
	}
}

// System returns the result of the last inspection.
func (m *Manager) System() job.System {
	if m.machine != nil && m.system.began.IsZero() {
		return job.System{Unknown: true}
	}
	return m.system.last
}

// inspectSystem begins an inspection if one is due. It returns the time until the next.
func (m *Manager) inspectSystem(now time.Time) time.Duration {
	w := &m.system
	if m.machine == nil || w.interval == 0 || w.running {
		return core.Tick
	}
	if left := w.interval - now.Sub(w.began); !w.began.IsZero() && left > 0 {
		return left
	}
	w.running = true
	m.inBackground(func(ctx context.Context) func() {
		system := m.machine.Inspect(ctx)
		return func() { w.record(system, now) }
	})
	return core.Tick
}

// RunCheck runs a user's command, and passes its result to done in the loop. It repeats the command for as long as done returns true.
func (m *Manager) RunCheck(command string, done func(error) (again bool)) {
	m.inBackground(func(ctx context.Context) func() {
		err := errors.New(fleetinfo.RebootNoService.Obstacle())
		if m.machine != nil {
			err = m.machine.Run(ctx, command)
		}
		return func() {
			if done(err) {
				time.AfterFunc(checkPause, func() { m.RunCheck(command, done) })
			}
		}
	})
}
