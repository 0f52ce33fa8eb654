package hosts

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/hostinfo"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/sys/chans"
)

// reportAfter delays the correction of this host's Report: two hosts with the same name would otherwise overwrite it constantly.
const reportAfter = 2 * time.Second

// ReportContainerd publishes whether containerd is reachable.
func (m *Manager) ReportContainerd(up bool) {
	m.ChangeStatus(func(w *nodes.Status) { w.ContainerdUp = up })
}

// ChangeStatus changes this host's status and publishes it.
func (m *Manager) ChangeStatus(change func(*nodes.Status)) {
	before, now := m.Status, m.Now()
	change(&m.Status)
	if w := m.Status; w.ContainerdUp != before.ContainerdUp || w.GoingDown != before.GoingDown || w.Deleted != before.Deleted || w.Outdated != before.Outdated {
		m.Status.Since = now
	}
	for i := range m.Status.Pressures {
		if p := &m.Status.Pressures[i]; p.On != before.Pressures[i].On {
			p.Since = now
		}
	}
	m.sendStatus(m.Status)
	m.PublishNode(m.Node)
}

// UpdatePressure processes a measurement of this host's resources. When disk pressure begins, it triggers the image garbage collection.
func (m *Manager) UpdatePressure(s hostinfo.Supplies) nodes.PressureSample {
	short, why := m.shortages.Thresholds.Check(s)
	conditions := m.shortages.Update(short, m.Now())
	sample := nodes.NewPressureSample(short, conditions, m.Now())

	changed := m.Status
	for i, on := range conditions {
		if p := &changed.Pressures[i]; p.On != on {
			p.On = on
			m.recordPressure(nodes.Pressure(i), on, why)
		}
	}
	if changed == m.Status {
		return sample
	}

	if changed.Pressures[nodes.DiskPressure].On && !m.Status.Pressures[nodes.DiskPressure].On {
		chans.Signal(m.DiskPressureBegan)
	}
	m.ChangeStatus(func(w *nodes.Status) { w.Pressures = changed.Pressures })
	return sample
}

func (m *Manager) recordPressure(p nodes.Pressure, on bool, why string) {
	names, why := nodes.PressureNames[p], strings.TrimSuffix(why, "; ")
	event, because := names.EnoughEvent, ""
	if on {
		event, because = names.ShortEvent, " ("+why+")"
	}
	m.Log.Warn("host condition changed", "condition", names.Condition, "status", on, "why", why)
	m.Events.Record(m.Node.Reference(), corev1.EventTypeNormal, event, fmt.Sprintf("Node %s status is now: %s%s", m.Node.Name, event, because))
}

// ApplyReport records that a host's Report has changed. This host's own Report may date from before a restart; SaveReport then corrects it.
func (m *Manager) ApplyReport(name string) {
	if name == m.Node.Name {
		m.nextReport = m.Now().Add(reportAfter)
		return
	}
	m.NodeEntry(name)
	m.PendingChangeOf(name).Reported = true
}

// SetProblem publishes a condition of this host to all hosts. An empty message removes the condition. Findings are needed only if the
// health report must know more than the type of the condition.
func (m *Manager) SetProblem(row condition.Row, reason, message string, findings ...finding.Finding) {
	if message == "" {
		findings = nil
	}
	all := m.Node.Report.Problems
	c := all[row.Type]
	if c.Message == message && slices.Equal(c.Findings, findings) {
		return
	}
	if c.Message == "" {
		c.Since = metav1.NewTime(m.Now())
	}
	c.Reason, c.Message, c.Findings = reason, message, findings
	all[row.Type] = c
	if message == "" {
		delete(all, row.Type)
	}
	m.PublishNode(m.Node)
	m.SaveReport()
}

// SetPodRangeOverlap sets or, with "", removes the note about this host's pod range. It is not a condition, because it is no problem.
func (m *Manager) SetPodRangeOverlap(message string) {
	if m.Node.Report.PodRangeOverlap == message {
		return
	}
	m.Node.Report.PodRangeOverlap = message
	m.PublishNode(m.Node)
	m.SaveReport()
}

// SaveReport writes this host's Report if it differs from the stored one.
func (m *Manager) SaveReport() {
	m.nextReport, m.ReportErr, m.Node.Report.Pods = time.Time{}, nil, m.extraPods()
	w, err := m.Node.Report.Write(m.Node.Name)
	if err == nil {
		if o, ok := m.Store.Get(w.Key); ok && o.Version.Hash == w.Hash && string(o.Body) == string(w.Body) {
			return
		}
		err = m.Commit([]cluster.Write{w})
	}
	if err != nil {
		m.ReportErr = fmt.Errorf("cannot save this host's Node: %w", err)
		m.ReportFailure(reasons.HostNotTold, m.ReportErr)
		m.nextReport = m.Now().Add(core.Tick)
	}
}

// UpdateRemoved updates whether this host is still in the fleet. Its pods stop when it is deleted, and are recreated when it is readmitted.
func (m *Manager) UpdateRemoved() {
	why := ""
	switch {
	case m.Leaving:
		why = "the host is leaving the fleet"
	case m.Fleet.IsDeleted():
		why = "the host was deleted from the fleet"
	}
	if why == m.RemovedReason {
		return
	}
	m.RemovedReason = why
	m.ChangeStatus(func(w *nodes.Status) { w.Deleted = why != "" && !m.Leaving })
	switch {
	case why == "":
		m.Log.Info("this host has rejoined the fleet")
	case m.Leaving:
		m.Warn(reasons.OutOfFleet, fmt.Errorf("%s: its pods stop, and then picketd exits. The host rejoins when you start picketd again", why))
	default:
		m.Warn(reasons.OutOfFleet, fmt.Errorf("%s, so its pods stop. To let it rejoin, run picket admit %s on a door, or give it a new certificate", why, m.Node.Name))
	}
	m.specs.PlanAll()
}

// ReportTask is the next comparison of this host's Report with the stored one.
func (m *Manager) ReportTask() core.Task { return core.Task{Due: &m.nextReport, Run: m.SaveReport} }

// BeginShutdown records that the host is shutting down, and reports it to the other hosts.
func (m *Manager) BeginShutdown() {
	m.Log.Warn("the host is shutting down; stopping its pods")
	m.Events.Record(m.Node.Reference(), corev1.EventTypeNormal, reasons.Shutdown, "Shutdown manager detected shutdown event")
	m.ChangeStatus(func(w *nodes.Status) { w.GoingDown = true })
}

// ReportProblem is SetProblem for callers outside the loop. It does nothing if the agent is stopping.
func (m *Manager) ReportProblem(ctx context.Context, row condition.Row, reason, message string, findings ...finding.Finding) {
	_ = m.Do(ctx, func() error { m.SetProblem(row, reason, message, findings...); return nil })
}
