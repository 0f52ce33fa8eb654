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

	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/host/secrets"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/protocol/instant"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// This file brings a fleet to fleetlevel.Lowest, and holds this host until the fleet can run there. See "The lowest level" in
// docs/design/formats.md.

// holdPoll is how often a host checks whether a hold can end.
const holdPoll = time.Second

func (m *Manager) isBelowLowest() bool { return m.Fleet.StoredLevel() < fleetlevel.Lowest }

func (m *Manager) hasUserObjects() bool {
	return slices.ContainsFunc(m.Store.All(), objects.IsUserObject)
}

// ReviewHold begins or ends core.Env.Hold, after a change of the hosts or of the stored level.
func (m *Manager) ReviewHold() {
	wasHeld, wasWaiting := m.Hold != nil, m.isWaitingForHosts()
	m.Hold = m.findHold()
	if m.isBelowLowest() {
		m.nextLevelCheck = instant.Sooner(m.nextLevelCheck, m.Now().Add(holdPoll))
	}

	switch {
	case m.isWaitingForHosts() && !wasWaiting:
		m.Warn(reasons.UpgradeIncomplete, fmt.Errorf("this host applies no changes, and its containers keep running, because %s", m.Hold))
	case wasHeld && m.Hold == nil:
		m.Log.Info("all hosts are upgraded; this host applies changes again")
		m.HoldEnded = m.Now()
		m.resume()
	}
}

// isWaitingForHosts reports whether a hold needs the user. Without missing hosts, a door ends it within seconds.
func (m *Manager) isWaitingForHosts() bool { return m.Hold != nil && len(m.Hold.Hosts) > 0 }

// findHold returns nil if this host may apply changes.
func (m *Manager) findHold() *fleetlevel.Hold {
	stored := m.Fleet.StoredLevel()
	if stored >= fleetlevel.Previous {
		return nil // a host of an earlier release finds that it is outdated, and applies no changes itself
	}

	needsRaise := m.isBelowLowest() && (stored > 0 || m.hasEarlierData)
	missing := m.missingHosts(needsRaise)
	if len(missing) == 0 && !needsRaise {
		return nil
	}
	return &fleetlevel.Hold{Hosts: missing}
}

// missingHosts returns the sorted hosts that run an earlier release than the last. withUnreported adds those whose release is unknown.
func (m *Manager) missingHosts(withUnreported bool) (names []string) {
	for _, h := range hosts.Releases(m.hosts) {
		counts := withUnreported || m.hosts.NodeEntry(h.Name).Report.IsKnown()
		if counts && h.Level < fleetlevel.Previous {
			names = append(names, h.Name)
		}
	}
	slices.Sort(names)
	return names
}

// WaitWhileHeld returns when this host applies changes, or when ctx is done. Call it outside the loop.
func (m *Manager) WaitWhileHeld(ctx context.Context) {
	_ = wait.PollUntilContextCancel(ctx, holdPoll, true, func(context.Context) (done bool, err error) { // it fails only when the agent stops
		err = m.Do(ctx, func() error { done = m.Hold == nil; return nil })
		return done, err
	})
}

// checkLowest is the periodic check of a fleet that is below the lowest level.
func (m *Manager) checkLowest() {
	if !m.Founding.hasBegun {
		return // the start of the agent calls Ensure, after it has waited for the other doors
	}
	if err := m.Founding.Ensure(); err != nil {
		m.ReportFailure(reasons.LevelNotRaised, err)
		return
	}
	if m.isBelowLowest() && m.Fleet.SelfIsDoor() {
		m.nextLevelCheck = m.Now().Add(holdPoll)
	}
}

// raiseToLowest raises a fleet that is not new, if this door knows that all its hosts are upgraded.
func (m *Manager) raiseToLowest() error {
	knowsFleet := m.Fleet.CatchUp.Has(cluster.InitialSync) || m.Fleet.IsAlone()
	if !knowsFleet || len(m.missingHosts(m.hasUserObjects())) > 0 {
		return nil
	}
	return m.UpgradeFormatLevel(fleetlevel.Lowest, secrets.LevelAuthor)
}

// adoptLabels returns the writes that preserve the restricted labels of hosts when a fleet from the first release is raised. Afterwards,
// restricted labels in a host's configuration are ignored.
func (m *Manager) adoptLabels(author string) (writes []cluster.Write, err error) {
	if m.Fleet.GuardsLabels() {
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
