package secrets

import (
	"fmt"
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/agent/internal/configs"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// UpdateNeeds recomputes which ConfigMaps and Secrets this host needs for the DaemonSets that are scheduled here, and for its existing
// pods.
func (m *Manager) UpdateNeeds() {
	m.needsStale, m.nextNeeds = false, time.Time{}
	began := m.Now()
	found, before := m.findNeeds(), m.Fleet.Needs.Load()
	m.needsPace = m.PaceSince(began).AtLeast(needsPause)
	if before != nil && maps.Equal(*before, found) {
		return
	}
	m.Fleet.Needs.Store(&found)
	m.nextDrop = m.Now().Add(dropAfter)
	m.Fleet.FetchContents()
	for key := range ptr.Deref(before, nil) {
		if o, _ := m.Store.Get(key); o.Withheld && !m.Fleet.IsNeeded(key) {
			m.Objects.ApplyAll([]cluster.Object{o}) // the cache may still have the previous content
		}
	}
}

func (m *Manager) findNeeds() map[string]fleet.Need {
	found := map[string]fleet.Need{}
	for name, d := range m.specs.Entries {
		if d.MayCreatePods() && daemonset.Select(d.Object, m.Node.Current).ShouldContinue {
			for _, ref := range m.refsOf(d) {
				found[objects.Key(ref)] = fleet.NeedCurrent
			}
			if current := d.History.Current().Object; current != nil {
				for _, key := range configs.SnapshotKeys(name, d.SpecFor(m.Node.Current), current) {
					found[key] = fleet.NeedCurrent
				}
			}
		}
	}
	for _, h := range m.localPods.Pods.ByUID {
		if h.Retired {
			continue
		}
		for _, key := range configs.SnapshotKeys(pods.Owner(h.Pod), &h.Pod.Spec, objects.PodRevision(m.Cache, h.Pod)) {
			found[key] = fleet.NeedCurrent
		}
		for _, c := range h.Pod.Spec.EphemeralContainers {
			if m.Fleet.HasDebugVoucher(m.Node.Name, h.Pod.Namespace, h.Pod, c) {
				for _, ref := range manifest.PodRefs(h.Pod.Namespace, podspec.Debug(c)) {
					found[objects.Key(ref)] = fleet.NeedCurrent
				}
			}
		}
		for _, ref := range manifest.PodRefs(h.Pod.Namespace, &h.Pod.Spec) {
			key := objects.Key(ref)
			switch _, known := found[key]; {
			case pods.IsBare(h.Pod):
				found[key] = fleet.NeedCurrent
			case known:
			case m.startsRollouts(ref) && !m.Fleet.Grants(m.Node.Name, key):
				found[key] = fleet.NeedDenied // waiting for its content would keep this host from acknowledging the rollout's view
			default:
				found[key] = fleet.NeedCurrent
			}
		}
	}
	for name, d := range m.specs.Entries {
		for _, key := range m.keysToRestore(name, d) {
			if _, known := found[key]; !known {
				found[key] = fleet.NeedDenied
			}
		}
	}
	return found
}

// keysToRestore returns the snapshots of a DaemonSet's last good revision that this host has. A canary that loses contact with the
// doors could not fetch them again.
func (m *Manager) keysToRestore(name types.NamespacedName, d *specs.Entry) []string {
	if d.Object == nil || !daemonset.Select(d.Object, m.Node.Current).ShouldContinue {
		return nil
	}
	good := revisionmeta.UndoTarget(d.Object, d.Revisions)
	if good == nil {
		return nil
	}
	var keys []string
	for entry, id := range revisionmeta.PinnedOf(good) {
		key := objects.Snapshot{DaemonSet: name, Entry: entry, ID: id}.Shared().Key()
		if o, stored := m.Store.Get(key); stored && !o.Withheld {
			keys = append(keys, key)
		}
	}
	return keys
}

// refsOf returns the ConfigMaps and Secrets of the next pod of a DaemonSet or Job on this host.
func (m *Manager) refsOf(d *specs.Entry) []manifest.Ref {
	spec := podspec.WithAccountSecrets(objects.Accounts{Cache: m.Cache}, d.Object.Namespace, d.SpecFor(m.Node.Current))
	return manifest.PodRefs(d.Object.Namespace, spec)
}

// startsRollouts reports whether a change of a ConfigMap or Secret starts a rolling update of any DaemonSet.
func (m *Manager) startsRollouts(ref manifest.Ref) bool {
	for _, d := range m.specs.Entries {
		if ds := d.Object; ds != nil && daemonset.RestartsOnConfig(ds) && ds.Spec.UpdateStrategy.Type != appsv1.OnDeleteDaemonSetStrategyType &&
			slices.Contains(d.ConfigRefs(), ref) {
			return true
		}
	}
	return false
}

const (
	// dropAfter is how long contents are kept after no pod needs them any more.
	dropAfter    = time.Minute
	dropInterval = 10 * time.Minute
	// doorTrustedAfter is how long another host must have been a reachable door before this host assumes that it has fetched all contents.
	doorTrustedAfter = 3 * time.Minute
	// scrubPause lets the loop do other work between two steps of scrubbing.
	scrubPause = 100 * time.Millisecond
	// contentsTimeout is how long pods wait for contents from the doors. Afterwards they fail as if the objects did not exist.
	contentsTimeout = 3 * time.Second
)

// dropUnneeded deletes the contents of ConfigMaps and Secrets that this host no longer needs, and scrubs them from the state file. Without
// another door it keeps them, because this host may have the last copy.
func (m *Manager) dropUnneeded() {
	if !m.nextNeeds.IsZero() { // a new pod may need more
		m.nextDrop = m.nextNeeds
		return
	}
	now := m.Now()
	m.nextDrop = now.Add(dropInterval)
	since := m.hosts.OtherDoorSince()
	switch held := since.Add(doorTrustedAfter); {
	case since.IsZero():
	case now.Before(held):
		m.nextDrop = held
	default:
		shed, err := m.Store.Shed()
		if err != nil {
			m.ReportFailure(reasons.NotForgotten, fmt.Errorf("cannot remove unused ConfigMaps and Secrets from this host's disk: %w", err))
		}
		m.Objects.ApplyAll(shed)
	}
	m.encryptContents()
	more, err := m.Store.ScrubSome()
	if err != nil {
		m.ReportFailure(reasons.NotForgotten, err)
	}
	if more {
		m.nextDrop = now.Add(scrubPause)
	} else if spare := m.Store.Spare(); since.IsZero() && len(spare) > 0 {
		m.Warn(reasons.NotForgotten, fmt.Errorf(
			"keeping %d unused ConfigMaps and Secrets on this host's disk: no other door is reachable, and this host may have the last copy", len(spare)))
	}
}

// AwaitContents returns until when a DaemonSet's pods wait for the contents of their ConfigMaps and Secrets to arrive.
func (m *Manager) AwaitContents(d *specs.Entry, now time.Time) (until time.Time) {
	if !d.MayCreatePods() {
		return until
	}
	missing := slices.DeleteFunc(m.refsOf(d), func(ref manifest.Ref) bool {
		o, _ := m.Store.Get(objects.Key(ref))
		return !o.Withheld || o.Deleted
	})
	switch {
	case len(missing) == 0 || !daemonset.Place(d.Object, m.Node.Current).ShouldRun:
		d.ContentsMissingSince = time.Time{}
		return until
	case d.ContentsMissingSince.IsZero():
		d.ContentsMissingSince = now
	case !now.Before(d.ContentsMissingSince.Add(contentsTimeout)) && !d.ContentsMissingReported && m.LockedMessage == "":
		d.ContentsMissingReported = true
		m.Events.Record(d.Reference(), corev1.EventTypeWarning, reasons.ContentNotReceived, fmt.Sprintf(
			"%s has not received %s: no door is reachable, or according to the doors this %s does not run on that host",
			m.Node.Name, missing[0], d.Reference().Kind))
	}
	return d.ContentsMissingSince.Add(contentsTimeout)
}

// BeginProtection is for a fleet from the first release. It schedules the removal of the contents that this host does not need, and the
// encryption of the others.
func (m *Manager) BeginProtection() { m.nextDrop, m.needsEncryption = m.Now().Add(dropAfter), true }

// InvalidateNeeds records that the DaemonSets, pods or labels of this host have changed.
func (m *Manager) InvalidateNeeds() { m.needsStale = true }

// needsPause is how long reports of pods are collected before they update the needs again. Each update reads all DaemonSets and pods, and
// few reports change the result.
const needsPause = 250 * time.Millisecond

// PodsReported schedules an update of the needs, because a pod may be new or gone.
func (m *Manager) PodsReported() {
	if !m.Fleet.SelfIsDoor() {
		m.nextNeeds = m.needsPace.NextRun(m.Now())
	}
}

// NeedsTask is the update that PodsReported has scheduled.
func (m *Manager) NeedsTask() core.Task {
	return core.Task{Due: &m.nextNeeds, Run: m.UpdateNeeds, Punctual: true}
}

// ContentsChanged records that a ConfigMap or Secret has changed. It may be one that could not be decrypted.
func (m *Manager) ContentsChanged() { m.lockedStale = m.LockedMessage != "" }

// SyncSecrets recomputes the needed and the locked contents, if they are stale.
func (m *Manager) SyncSecrets() {
	if m.needsStale && !m.Fleet.SelfIsDoor() {
		m.UpdateNeeds()
	}
	if m.lockedStale {
		m.checkLocked()
	}
}

// DropTask is the next removal of contents that this host does not need.
func (m *Manager) DropTask() core.Task { return core.Task{Due: &m.nextDrop, Run: m.dropUnneeded} }
