// Package levels sets the format level of a new fleet, and raises that of an existing one (see package fleetlevel).
package levels

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/host/secrets"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/agent/internal/store/registry"
	"github.com/picketd/picket/agent/internal/store/signer"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// Manager tracks since when all hosts support a higher level. Its methods run in the agent's loop.
type Manager struct {
	*core.Env
	hosts    *hosts.Manager
	registry *registry.Manager
	signer   *signer.Manager

	Founding       founding
	levelReached   state.LevelReached // the level that all hosts support, while the fleet is still below it
	nextLevelCheck time.Time          // when to check whether the fleet level can rise
}

// New returns a Manager.
func New(env *core.Env, hosts *hosts.Manager, registry *registry.Manager, signer *signer.Manager) *Manager {
	m := &Manager{Env: env, hosts: hosts, registry: registry, signer: signer}
	m.Founding.manager, m.levelReached, m.nextLevelCheck = m, m.State.LevelReached(), m.Now().Add(checkInterval)
	return m
}

const checkInterval = time.Minute // how often a host checks whether the fleet level can rise

// LevelStatus returns what this host knows about the fleet level.
func (m *Manager) LevelStatus() fleetlevel.Status {
	s := fleetlevel.Sum(m.Fleet.Level(), hosts.Releases(m.hosts))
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
	writes, err := m.adoptLabels(level, author)
	if err != nil {
		return nil, err
	}
	id := objects.FleetID(m.Store)
	if id == "" && fleetlevel.Level8.EnabledAt(level) { // not random: all doors, also a rebuilt one, must choose the same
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

// adoptLabels returns the writes that preserve the restricted labels of hosts when the fleet is raised. Afterwards, restricted labels in a
// host's configuration are ignored.
func (m *Manager) adoptLabels(level uint, author string) (writes []cluster.Write, err error) {
	if m.Fleet.IsProtected() || !fleetlevel.Level6.EnabledAt(level) {
		return nil, nil
	}
	for _, name := range slices.Sorted(maps.Keys(m.hosts.Nodes)) {
		n := m.hosts.FullNode(name)
		restricted := n.RestrictedLabels()
		if len(restricted) == 0 || !m.hosts.InFleet(name) {
			continue
		}
		section := &corev1.Node{}
		if n.Written != nil {
			section = n.Written.DeepCopy()
		}
		section.TypeMeta, section.Name = metav1.TypeMeta{APIVersion: "v1", Kind: manifest.KindNode}, name
		section.Labels = labels.Merge(section.Labels, restricted)
		w, err := m.registry.PrepareWrite(author, section)
		if err != nil {
			return nil, err
		}
		writes = append(writes, w)
	}
	return writes, nil
}

// WarnIfUnprotected records a warning if Secrets were written while the fleet does not protect them. It is for writes without a client that
// could receive the warning. source is where the objects come from.
func (m *Manager) WarnIfUnprotected(source string, written []manifest.Ref) {
	if m.Fleet.IsProtected() {
		return
	}
	var secrets []string
	for _, ref := range written {
		if ref.Kind == manifest.KindSecret {
			secrets = append(secrets, ref.String())
		}
	}
	if len(secrets) == 0 {
		return
	}
	if warning := m.LevelStatus().Unprotected(); warning != "" {
		m.Warn(reasons.SecretUnprotected, fmt.Errorf("%s: wrote %s, but %s", source, objects.ListKeys(secrets), warning))
	}
}
