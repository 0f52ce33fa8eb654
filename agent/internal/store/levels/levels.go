// Package levels sets the format level of a new fleet, and raises that of an existing one (see package fleetlevel).
package levels

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/host/secrets"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/agent/internal/store/registry"
	"github.com/picketd/picket/agent/internal/store/signer"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// Manager tracks since when all hosts support a higher level. Its methods run in the agent's loop.
type Manager struct {
	*core.Env
	hosts    *hosts.Manager
	registry *registry.Manager
	signer   *signer.Manager
	resume   func() // called at the end of a hold

	// hasEarlierData is set if the agent has started with objects that a fleet below the lowest level has stored.
	hasEarlierData bool

	Founding       founding
	levelReached   state.LevelReached // the level that all hosts support, while the fleet is still below it
	nextLevelCheck time.Time          // when to check whether the fleet level can rise
}

// New returns a Manager. It calls resume when a hold ends.
func New(env *core.Env, hosts *hosts.Manager, registry *registry.Manager, signer *signer.Manager, resume func()) *Manager {
	m := &Manager{Env: env, hosts: hosts, registry: registry, signer: signer, resume: resume}
	m.hasEarlierData = m.isBelowLowest() && m.hasUserObjects()
	m.Founding.manager, m.levelReached, m.nextLevelCheck = m, m.State.LevelReached(), m.Now().Add(checkInterval)
	return m
}

const checkInterval = time.Minute // how often a host checks whether the fleet level can rise

// LevelStatus returns what this host knows about the fleet level.
func (m *Manager) LevelStatus() fleetlevel.Status {
	s := fleetlevel.Sum(m.Fleet.Level(), hosts.Releases(m.hosts))
	s.Hold = m.Hold
	for _, name := range s.HeldBackBy {
		if !m.hosts.NodeEntry(name).Report.IsKnown() {
			s.Unreported = append(s.Unreported, name)
		}
	}
	if s.Next > s.Level {
		since := m.levelReached.Since
		if m.levelReached.Level != s.Next {
			since = m.Now()
		}
		at := metav1.NewTime(since.Add(fleetlevel.Wait))
		s.RaisedAt = &at
	}
	return s
}

// reportTimeout is how long WaitForReports waits, and reportPoll how often it checks.
const reportTimeout, reportPoll = 3 * time.Second, 100 * time.Millisecond

// WaitForReports waits briefly while a host holds the fleet back: the Report of a host that has just joined, or has just been upgraded,
// may be in transit. Call it outside the loop.
func (m *Manager) WaitForReports(ctx context.Context) {
	_ = wait.PollUntilContextTimeout(ctx, reportPoll, reportTimeout, true, func(context.Context) (done bool, err error) {
		err = m.Do(ctx, func() error { done = len(m.LevelStatus().HeldBackBy) == 0; return nil })
		return err == nil && done, err
	})
}

// DescribeHeldBack explains why the fleet cannot use the newest level, and what to do.
func DescribeHeldBack(s fleetlevel.Status) (cause, fix string) {
	if outdated := s.Outdated(); len(outdated) > 0 || len(s.Unreported) == 0 {
		return fmt.Sprintf("picketd is too old on %s (level %d is needed)", daemonset.Named(outdated), s.Newest),
			"Upgrade picketd there, or remove the host with picket delete node if you no longer need it"
	}
	return fmt.Sprintf("picketd on %s has not reported its release yet", daemonset.Named(s.Unreported)),
		"Wait until picket get nodes shows the host as Ready, or remove it with picket delete node if it is permanently gone"
}

// checkLevel raises the fleet level when all hosts have supported a higher level for fleetlevel.Wait.
func (m *Manager) checkLevel() {
	now := m.Now()
	m.nextLevelCheck = now.Add(checkInterval)
	if m.isBelowLowest() {
		m.checkLowest()
		return
	}

	switch s := m.LevelStatus(); {
	case s.Next <= s.Level:
		m.saveLevelReached(state.LevelReached{})
	case m.levelReached.Level != s.Next, now.Before(m.levelReached.Since): // the clock was set back
		m.saveLevelReached(state.LevelReached{Level: s.Next, Since: now})
	case now.Sub(m.levelReached.Since) >= fleetlevel.Wait && m.CheckWritable(core.AnyKey) == nil && m.Fleet.CatchUp.Has(cluster.InitialSync):
		if err := m.UpgradeFormatLevel(s.Next, secrets.LevelAuthor); err != nil {
			m.ReportFailure(reasons.LevelNotRaised, err)
		}
	}
}

func (m *Manager) saveLevelReached(r state.LevelReached) {
	if m.levelReached == r {
		return
	}
	m.levelReached = r
	if err := m.State.SetLevelReached(r); err != nil {
		m.Log.Warn("cannot save the time at which all hosts were upgraded", "error", err)
	}
}

func levelWrites(m *Manager, level uint, author string) ([]cluster.Write, error) {
	writes, err := m.adoptLabels(author)
	if err != nil {
		return nil, err
	}
	id := objects.FleetID(m.Store)
	if id == "" { // not random: all doors, also a rebuilt one, must choose the same
		id = daemonset.UID("Fleet", m.Fleet.Identity().CertifiedBy(), m.Fleet.Settings.Name, 0)
	}
	w, err := objects.NewLevel(level, m.Node.Report.Info.KubeletVersion, author, id)
	return append(writes, w), err
}

// UpgradeFormatLevel raises the fleet to a level.
func (m *Manager) UpgradeFormatLevel(level uint, author string) error {
	writes, err := levelWrites(m, level, author)
	if err == nil {
		err = m.Commit(writes)
	}
	if err != nil {
		return fmt.Errorf("cannot finish the upgrade (level %d): %w", level, err)
	}
	m.signer.ResignAfter(0)
	m.Log.Info("upgrade finished", "level", level, "by", author)
	m.Events.Record(m.Node.Reference(), corev1.EventTypeNormal, reasons.FleetLevelRaised,
		fmt.Sprintf("the upgrade (level %d) was finished by %s: new features are on, and hosts can no longer be downgraded to an earlier release", level, author))
	return nil
}

// LevelTask is the next check whether the fleet level can rise.
func (m *Manager) LevelTask() core.Task { return core.Task{Due: &m.nextLevelCheck, Run: m.checkLevel} }
