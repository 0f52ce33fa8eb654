package rollout

import (
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/progress"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file collects the input of the planner.

// plannerView returns the planner's view of a DaemonSet, without the statuses of other hosts.
func (m *Manager) plannerView(name types.NamespacedName, d *specs.Entry) daemonset.View {
	v := daemonset.View{DaemonSet: d.Object}
	if d.Object == nil {
		return v
	}
	m.progress.RefreshView(name, d)
	if len(d.Waves) > 0 {
		v.Waves = d.Waves
	}
	v.Earlier, v.Ran = daemonset.Earlier(d.Object, d.Revisions)
	v.History, v.Fallback = d.Revisions, daemonset.Fallback(d.Revisions)
	v.Update = d.History.Update
	v.Ran = v.Ran && v.Update.Kind != revisionmeta.Restart
	v.Generation, v.Revision = d.Object.Generation, specs.CurrentRevision(d.Revisions)
	v.Config, v.Common, v.Digest, v.Window = d.RestartConfig(), d.Common, d.Digest, d.Window(m.Now())
	isProtectedCanary := protect.IsOn(d.Object.Annotations) && m.progress.WaveOf(d, m.Node.Name) == 1
	if isProtectedCanary {
		v.Contact = m.lastContactOutsideWave(d)
	}
	return v
}

// lastContactOutsideWave returns daemonset.View.Contact.
func (m *Manager) lastContactOutsideWave(d *specs.Entry) (last time.Time) {
	for _, member := range m.Fleet.Members().Members {
		// The wave is checked last, because that needs the host's Node.
		isLaterContact := member.Listed && member.Heard.After(last)
		if isLaterContact && m.progress.WaveOf(d, member.Node) != 1 {
			last = member.Heard
		}
	}
	return last
}

// observeHost returns this host's pods and memory for the planner. It also retries a failed start, which holds back the next pod.
func (m *Manager) observeHost(name types.NamespacedName, d *specs.Entry, tentative bool, now time.Time) daemonset.Observed {
	observed := m.localPods.Observed(name, d)
	if tentative { // relabelUnchanged has not compared the pods with this revision
		for i := range observed.Pods {
			observed.Pods[i].Undecided = true
		}
	}
	observed.Failures = d.Memory.Failures
	observed.Evictions = d.Memory.Evictions
	observed.Memory = d.Memory.Rollout
	observed.Said = d.Acknowledged

	// The next pod does not count as prepared while the disk fails or containerd does not respond, so the host begins no turn.
	m.retryDisk(name, d, now)
	d.Failed.MarkWarm(observed.Warm)
	d.Probe.MarkWarm(observed.Warm)

	// After a restart of the agent or the loss of the disk, the host may have forgotten what it has reported.
	observed.Found = daemonset.StartupState{Version: d.LoadedVersion, Entry: m.initialEntry}
	m.countOtherBumps()
	observed.LostDisk = m.mayHaveLostDisk(d)

	observed.Comparison = m.Comparison.StateOf(name, d, observed.Pods)
	observed.ComparisonEnd = m.Comparison.EndOf(name, observed.Pods)
	observed.Pressure = m.Comparison.PressureOf(d)
	return observed
}

// needsPeers reports whether the planner must get the statuses of the other hosts.
func needsPeers(d *specs.Entry, view *daemonset.View, observed daemonset.Observed, now time.Time) bool {
	// The pods of a deleted DaemonSet stop without a turn.
	if d.Object == nil {
		return false
	}
	// An update is in progress on some host.
	if d.Classes.Count[daemonset.ClassPending] > 0 {
		return true
	}
	// All peers may have acknowledged this host's entry by now, which only their statuses show.
	if d.IsConfirmationDue(now) {
		return true
	}
	// With Count, an idle host records that a failed peer knew it, before joins push that peer's roster out of its memory.
	if daemonset.CountsUnreachable(d.Object) && d.Classes.Count[daemonset.ClassTroubled] > 0 {
		return true
	}
	// Some host is late to report the current generation. The planner must see that host to treat it as failed.
	isUnobserved := d.Object.Status.ObservedGeneration < d.Object.Generation
	if isUnobserved && !now.Before(d.ChangedAt.Add(progress.LateAfter)) {
		return true
	}
	// The planner has reasons of its own, such as waves or an old pod on this host.
	return view.NeedsOthers(observed)
}
