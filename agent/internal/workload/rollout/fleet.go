package rollout

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/restored"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

const bumpInterval = time.Second

// plannerView returns the planner's view of a DaemonSet, without the statuses of other hosts.
func (m *Manager) plannerView(name types.NamespacedName, d *specs.Entry) daemonset.View {
	v := daemonset.View{DaemonSet: d.Object}
	if d.Object == nil {
		return v
	}
	m.progress.RefreshView(name, d)
	if len(d.Waves) > 0 {
		v.Waves, v.TooOld = d.Waves, m.progress.HostsWithoutWaves(d)
	}
	v.Earlier, v.Ran = daemonset.Earlier(d.Object, d.Revisions)
	v.History, v.Fallback = d.Revisions, daemonset.Fallback(d.Revisions)
	v.RolledBackFrom = daemonset.RolledBackFrom(d.Object, d.Revisions)
	v.Generation, v.Revision = d.Object.Generation, specs.CurrentRevision(d.Revisions)
	v.Config, v.Common, v.Digest, v.Window = d.RestartConfig(), d.Common, d.Digest, d.Window(m.Now())
	if protect.IsOn(d.Object.Annotations) && m.progress.WaveOf(d, m.Node.Name) == 1 {
		v.Contact = m.lastContactOutsideWave(d)
	}
	return v
}

// lastContactOutsideWave returns daemonset.View.Contact.
func (m *Manager) lastContactOutsideWave(d *specs.Entry) (last time.Time) {
	for _, member := range m.Fleet.Members().Members {
		if member.Listed && member.Heard.After(last) && m.progress.WaveOf(d, member.Node) != 1 {
			last = member.Heard
		}
	}
	return last
}

// BumpRosterEntry increments this host's roster entry, so that all hosts acknowledge the host again. Gossip announces the entry to them,
// and to this host's loop.
func (m *Manager) BumpRosterEntry(d *specs.Entry, now time.Time) {
	if soon := m.LastBump.Add(bumpInterval); now.Before(soon) {
		d.WakeUpBy(soon)
		return
	}
	m.LastBump = now
	if err := m.Fleet.BumpEntry(); err != nil {
		m.ReportFailure(reasons.EntryNotRaised, err)
	} else {
		m.bumps++
	}
	d.WakeUpBy(now.Add(bumpInterval))
}

// mayHaveLostDisk reports whether the agent started with an empty disk, and this host's entry has risen since the DaemonSet's last plan
// for another reason than a rolling update. That includes a new certificate and a return after a reap, which can hide a lost disk.
func (m *Manager) mayHaveLostDisk(d *specs.Entry) bool {
	if entry := m.hosts.Roster[m.Node.Name].Number; m.initialEntry == 0 && entry > 1+m.bumps+m.otherBumps {
		m.otherBumps = entry - 1 - m.bumps
	}
	return d.OtherBumps < m.otherBumps
}

// rollBack writes an earlier revision as a new version, if this host is a door. Doors that do this at the same time write the same
// version.
func (m *Manager) rollBack(name types.NamespacedName, d *specs.Entry) {
	if m.CheckWritable(core.AnyKey) != nil {
		return
	}
	if !m.Fleet.CatchUp.Has(cluster.InitialSync) {
		d.WakeUpBy(m.Now().Add(core.Tick))
		return
	}
	statuses := m.progress.StatusesOf(d) // any host may have a relabeled pod
	back, from, whyNot := daemonset.Rollback(d.Object, m.historyForRollback(d), statuses)
	if back == nil {
		if text := fmt.Sprintf("revision %s failed, and automatic rollback is not possible: %s", d.CurrentTitle(), whyNot); d.NoRollback != text {
			d.NoRollback = text
			m.Log.Warn(text, "daemonset", name)
			m.Events.Record(events.ReferenceTo("apps/v1", "DaemonSet", d.Object), corev1.EventTypeWarning, reasons.RollbackFailed, text)
		}
		return
	}
	_, to, _ := strings.Cut(back.Annotations[daemonset.AnnotationRolledBack], ">")
	text := fmt.Sprintf("revision %s failed and was rolled back to revision %s", d.CurrentTitle(), revisionmeta.Title(d.Revisions, to))
	api.Manage(d.Object, back, restored.ByRollback)
	if fleetlevel.Level8.EnabledAt(m.Fleet.Level()) { // an older door would not end the failure
		back.Annotations[revisionmeta.AnnotationFailed] = from
		restored.RequestPatch(back)
	}
	if err := m.registry.PutEarlier(restored.ByRollback, back); errors.Is(err, cluster.ErrUnseen) {
		d.MarkDirty() // the loop is about to read another host's change of it
		return
	} else if err != nil {
		m.ReportFailure(reasons.RollbackFailed, fmt.Errorf("cannot roll back DaemonSet %s: %w", name, err))
		d.WakeUpBy(m.Now().Add(core.Tick))
		return
	}
	if i := slices.IndexFunc(statuses, func(s daemonset.Status) bool { return s.Placed && s.Stuck }); i >= 0 {
		text += fmt.Sprintf("; on %s: %s", statuses[i].Node, statuses[i].Explain(name.Name)) // the rollback removes the pod that shows it
	}
	m.Log.Warn(text, "daemonset", name)
	m.Events.Record(events.ReferenceTo("apps/v1", "DaemonSet", d.Object), corev1.EventTypeWarning, reasons.RolledBack, text)
}

// historyForRollback returns the revisions from which all doors choose the same target. Doors below level 10 do not avoid an unproven one.
func (m *Manager) historyForRollback(d *specs.Entry) []*appsv1.ControllerRevision {
	if fleetlevel.Level10.EnabledAt(m.Fleet.Level()) {
		return d.Revisions
	}
	history := slices.Clone(d.Revisions)
	for i, r := range history {
		history[i] = r.DeepCopy()
		revisionmeta.SetUnproven(history[i], false)
	}
	return history
}

// recordRollout records an event when an update becomes stuck or blocked on this host.
func (m *Manager) recordRollout(d *specs.Entry, before, now daemonset.Status) {
	reason := ""
	switch {
	case now.Stuck && !before.Stuck && d.Memory.Rollout.Watch.Verdict.Halts():
		reason = reasons.FailedAfterUpdate
	case now.Stuck && !before.Stuck:
		reason = reasons.ProgressDeadlineExceeded
	case now.Code == before.Code && now.Detail == before.Detail:
	case now.Code == daemonset.CodeFailed, now.Code == daemonset.CodeHalted, now.Code == daemonset.CodeAside:
		reason = reasons.RolloutBlocked
	}
	if reason == "" {
		return
	}
	m.Log.Warn(now.Reason, "reason", reason, "daemonset", d.Object.Namespace+"/"+d.Object.Name)
	m.Events.Record(events.ReferenceTo("apps/v1", "DaemonSet", d.Object), corev1.EventTypeWarning, reason, now.Reason)
}

// retryDisk clears a failed start as soon as the planner's memory and the pod records can be saved again.
func (m *Manager) retryDisk(name types.NamespacedName, d *specs.Entry, now time.Time) {
	if d.Failed.Reason == "" {
		return
	}
	if !now.Before(d.Failed.Retry) {
		d.MemoryUnsaved = true // write it although it has not changed
		err := m.saveMemory(name, d, d.Memory)
		for _, h := range m.localPods.Pods.ByOwner.Of(name) {
			err = errors.Join(err, m.localPods.Pods.Records.Save(h.Record, true))
		}
		if err == nil {
			d.Failed = specs.FailedStart{}
			return
		}
		d.Failed.Retry = now.Add(specs.RetryStartAfter)
	}
	d.WakeUpBy(d.Failed.Retry)
}
