// Package recovery finds out whether this host is missing data, and gets it back. It also keeps a door's automatic snapshots.
//
// Nothing is recovered without an administrator's command. A snapshot may be a few changes behind, and what other hosts have under a
// withdrawn certificate may have been written by the thief of that certificate.
package recovery

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/health"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/host/localpods"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/store/registry"
	"github.com/picketd/picket/agent/internal/store/signer"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/manifest/losses"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/internal/text/shortlist"
)

// Interval is how often Step must be called.
const Interval = 10 * time.Second

// Config connects a Manager to its agent.
type Config struct {
	*core.Env
	Hosts     *hosts.Manager
	Specs     *specs.Manager
	LocalPods *localpods.Manager
	Registry  *registry.Manager
	Signer    *signer.Manager

	Dir        string // of the snapshots
	Standalone bool
}

// Manager runs outside the loop, and is safe for concurrent use.
type Manager struct {
	Config
	// Wake signals that Step should be called now.
	Wake chan struct{}
	// MarkWrite is the last write of the hostfiles.Mark.
	MarkWrite health.Retry

	changed atomic.Bool // a tracked object has changed since the last Step
	waiting atomic.Bool // any news may change what is reported

	turn chan struct{} // held while the fields below are used
	evidence
	reported finding.Finding

	last         lastSnapshot
	unsaved      bool // the last snapshot may be outdated
	nextSnapshot time.Time
	droppedOld   time.Time // when dropOldSnapshots last succeeded
	failure      string    // of the last snapshot
}

// New returns a Manager.
func New(c Config) *Manager {
	m := &Manager{Config: c, Wake: make(chan struct{}, 1), turn: make(chan struct{}, 1)}
	m.changed.Store(true)
	m.stranded = map[string]cluster.Object{}
	return m
}

// FindLosses compares the state with the last snapshot. Call it before the loop runs and before other hosts can change the state.
func (m *Manager) FindLosses() {
	var saved []entry
	if m.Fleet.SelfIsDoor() {
		m.last, saved = m.findLastSnapshot()
	}
	m.findLossAtStart(saved)
	m.reported = m.describe(m.survey(nil))
	m.publish(m.reported, m.behindKeys())
}

// ObjectChanged notes a change of the store. It never blocks.
func (m *Manager) ObjectChanged(key string) {
	if isTracked(key) {
		m.changed.Store(true)
	}
	if m.waiting.Load() {
		chans.Signal(m.Wake)
	}
}

// locked runs f while no other call uses the Manager, and reports what is missing afterwards.
func (m *Manager) locked(ctx context.Context, f func() error) error {
	select {
	case m.turn <- struct{}{}:
		defer func() { <-m.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	m.review()
	err := f()
	m.review()
	now, behind := m.describe(m.survey(nil)), m.behindKeys()
	if now != m.reported && m.Do(ctx, func() error { m.publish(now, behind); return nil }) == nil {
		m.reported = now
	}
	m.waiting.Store(m.reported.Message != "" || (m.nextAsk.IsZero() && m.Fleet.SelfIsDoor() && !m.Standalone))
	return err
}

// Step looks for missing data, and writes a snapshot if one is due.
func (m *Manager) Step(ctx context.Context) {
	_ = m.locked(ctx, func() error { // fails only when the agent stops
		m.askIfDue(ctx)
		switch {
		case !m.Fleet.SelfIsDoor():
			m.reportFailure(ctx, m.dropSnapshots())
		case len(m.behind) > 0 || m.stateLost: // a new snapshot would hide the loss
		case !m.Now().Before(m.nextSnapshot):
			m.reportFailure(ctx, errors.Join(m.updateSnapshot(ctx), m.dropOldSnapshots()))
		}
		return nil
	})
}

func (m *Manager) reportFailure(ctx context.Context, err error) {
	if failure := nodes.MessageOf(err); failure != m.failure && ctx.Err() == nil {
		m.failure = failure
		m.Hosts.ReportProblem(ctx, condition.SnapshotFailed, reasons.CannotWrite, failure)
	}
}

// publish runs in the loop.
func (m *Manager) publish(f finding.Finding, behind map[string]bool) {
	if f.Message != "" {
		m.Log.Warn("data is missing", "details", f.Message)
	}
	m.Hosts.SetProblem(condition.DataMissing, reasons.ObjectsMissing, f.Message, f)
	m.Behind = behind
	m.Specs.PlanAll()
}

// describe returns the problem that picket status shows; zero if nothing is missing.
func (m *Manager) describe(s losses.Survey) (f finding.Finding) {
	const most = 5
	var parts []string
	if s.StateLost {
		parts = append(parts, "this host has lost its state.db or has an older copy, and has reached no host that has the fleet's objects")
	}
	recoverable, lost := s.Keys(true), s.Keys(false)
	if len(recoverable) > 0 {
		parts = append(parts, fmt.Sprintf("this door is missing %s, which it can recover", shortlist.Sentence.Join(recoverable, most)))
	}
	if len(lost) > 0 {
		parts = append(parts, "no reachable host has "+shortlist.Sentence.Join(lost, most))
	}
	if len(parts) > 0 && len(recoverable) == 0 && m.Fleet.SelfIsDoor() && (len(lost) > 0 || m.Fleet.IsAlone()) {
		f.Cause = finding.NeedsBackup
	}
	f.Message = nodes.Shorten(strings.Join(parts, "; "))
	return f
}

// BackupProblems returns why a backup of this host would be incomplete, except for what registry.Manager.CreateBackup finds.
func (m *Manager) BackupProblems(ctx context.Context) (problems []string, err error) {
	err = m.locked(ctx, func() error {
		m.ask(ctx, m.somePeers())
		unknown, err := m.unknownDaemonSets(ctx)
		if f := m.describe(m.survey(unknown)); f.Message != "" {
			problems = []string{f.Message + ": run picket recover on " + m.Node.Name}
		}
		return err
	})
	return problems, err
}

// Restored notes that objects of a backup were restored, which ends a loss of unknown extent.
func (m *Manager) Restored(ctx context.Context, list []backup.Object) error {
	return m.locked(ctx, func() error {
		m.settleState()
		// A door that had restored the backup before it met the other hosts awaits the same version under another signature.
		var keys []string
		awaited := m.Store.Awaited()
		for _, o := range list {
			if v, ok := awaited[o.Key]; ok && o.Generation >= v.Generation {
				keys = append(keys, o.Key)
			}
		}
		return m.Do(ctx, func() error { return m.supersedeAwaited(keys) })
	})
}

// LostVersions returns the keys of the objects in a backup that are later than the stored ones, because this host has lost that version.
func (m *Manager) LostVersions(ctx context.Context, list []backup.Object) (keys map[string]bool, err error) {
	keys = map[string]bool{}
	err = m.locked(ctx, func() error {
		behind := m.behindKeys()
		for _, o := range list {
			stored, _ := m.Store.Get(o.Key)
			_, withheld := m.withheld[o.Key]
			keys[o.Key] = (m.stateLost || withheld || behind[o.Key]) && o.Generation > stored.Version.Generation && o.Time.After(stored.Time)
		}
		return nil
	})
	return keys, err
}
