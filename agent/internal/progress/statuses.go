package progress

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/level12"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/statusof"
)

// StatusesChanged applies the statuses that have arrived from other hosts; if there are many, only a batch.
func (m *Manager) StatusesChanged() {
	for _, st := range m.Fleet.Statuses.TakeNews() {
		if st.Unit == nodes.StatusUnit {
			m.applyHostStatus(m.hosts.NodeEntry(st.Node))
			continue
		}
		if err := m.applyStatus(st); err != nil {
			m.Log.Warn("cannot read a status from another host", "host", st.Node, "daemonset", st.Unit, "error", err)
		}
	}
}

func (m *Manager) applyHostStatus(n *nodes.Node) {
	before := n.Ready().Status
	m.hosts.PublishNode(n)
	if n.Ready().Status != before {
		n.ReadyAt = m.Now()
		for _, d := range m.specs.Entries {
			d.StatusStale = d.StatusStale || d.Classes.Count[daemonset.ClassTroubled]+d.Classes.Count[daemonset.ClassPending] > 0
			if d.IsPending() {
				d.PlanSoon(m.Now())
			}
		}
	}
}

func (m *Manager) applyStatus(st cluster.Status) error {
	namespace, name, ok := strings.Cut(st.Unit, "/")
	if !ok {
		return fmt.Errorf("%q is not a DaemonSet name", st.Unit)
	}
	unit := types.NamespacedName{Namespace: namespace, Name: name}
	d, known := m.specs.Entries[unit]
	if known {
		d.Peers.InvalidateStatus(st.Node)
	}
	if len(st.Body) == 0 {
		if known {
			m.classifyHost(d, st.Node)
			m.OtherPods.StatusChanged(unit, st.Node)
		}
		return nil
	}
	s, err := daemonset.DecodeStatus(st.Body)
	if err != nil {
		return err
	}
	s.Node = st.Node
	d = m.specs.EntryOf(unit)
	endAwait(d, s)
	m.classifyAs(d, st.Node, s, true)
	if s.View == d.OwnStatus.View {
		d.ScheduleConfirmation(m.Now())
	}
	m.OtherPods.StatusChanged(unit, st.Node)
	return nil
}

// AggregateStatus computes the DaemonSet's status from the statuses of all hosts.
func (m *Manager) AggregateStatus(d *specs.Entry) {
	d.StatusStale = false
	if d.Object == nil {
		return
	}
	if d.Classes.Count[daemonset.ClassPending] > 0 {
		m.refreshPeers(d)
	} else {
		d.Peers.Clear()
	}
	statuses := m.appendNotable(d, m.aggregateBuffer[:0])
	m.aggregateBuffer = statuses
	if d.Peers.ByHost == nil {
		m.aggregateBuffer = nil
	}
	m.awaitLateHosts(d, statuses)
	m.addBlockers(d, statuses)
	d.Update = level12.Update(d.History.Update, statuses)

	course := m.CourseOf(d)
	rest := daemonset.Rest{
		Done: d.Classes.Count[daemonset.ClassDone], Away: d.Classes.Count[daemonset.ClassAway],
		Revision: specs.CurrentRevision(d.Revisions), Latest: d.Classes.Latest, Course: course,
	}
	status, tally := daemonset.Sum(d.Object, statuses, rest)
	m.WavePositions.Set(types.NamespacedName{Namespace: d.Object.Namespace, Name: d.Object.Name}, tally.Position, course.Check)
	m.completeTally(&tally, d, status, statuses, course)
	certificate := m.expiringCertificate(d, status, statuses)

	if failure.BothFail(status) != d.BothFail() {
		d.MarkDirty() // a door measures how long most pods fail
	}
	d.Tally.Latest = tally.Latest // it matters only if a condition changes
	if certificate != d.Certificate || !reflect.DeepEqual(tally, d.Tally) || !reflect.DeepEqual(status, d.Object.Status) {
		d.Object.Status, d.Tally, d.Certificate = status, tally, certificate
		m.specs.PublishDaemonSet(d)
	}
}

// completeTally adds the facts that need this host's clock, its Nodes, or the statuses of all hosts.
func (m *Manager) completeTally(t *daemonset.Tally, d *specs.Entry, sum appsv1.DaemonSetStatus, notable []daemonset.Status, course daemonset.WaveProgress) {
	t.HoldStays = d.FollowHold(sum, m.Now())
	t.Away = m.hostsAway(d, sum, notable)
	for i := range notable {
		t.ConfigUnobserved = t.ConfigUnobserved || d.LacksConfig(&notable[i])
	}

	var recheck time.Time
	t.Outlook, recheck = daemonset.OutlookOf(d.Object, d.Revisions, notable, course, m.Now())
	if !recheck.IsZero() {
		d.WakeUpBy(recheck)
	}

	if statusof.IsHalted(sum) && protect.RollsBack(d.Object.Annotations) {
		all := m.StatusesOf(d)
		d.Update = level12.Update(d.History.Update, all)
		target, _ := daemonset.RollbackTarget(d.Object, d.Revisions, d.Update, all)
		t.RollbackFollows = target != nil
	}
}

// appendNotable appends this host's status, and the statuses of troubled and pending hosts.
func (m *Manager) appendNotable(d *specs.Entry, to []daemonset.Status) []daemonset.Status {
	to = append(slices.Grow(to, 2+int(d.Classes.Count[daemonset.ClassTroubled]+d.Classes.Count[daemonset.ClassPending])), m.statusOf(d, m.Node.Name))
	for number, class := range d.Classes.ByNumber {
		if class >= daemonset.ClassTroubled {
			to = append(to, m.statusOf(d, m.hostNames[number]))
		}
	}
	return to
}

// DecisiveStatuses returns the statuses that decide whether an update has succeeded: all notable statuses, and at most as many others.
// It requests a plan for when one of these hosts becomes late.
func (m *Manager) DecisiveStatuses(d *specs.Entry) []daemonset.Status {
	m.RefreshClasses(d)
	decisive := m.appendNotable(d, nil)
	enough := 2 * len(decisive)
	for _, wanted := range []daemonset.Class{daemonset.ClassDone, daemonset.ClassAway} {
		for number, class := range d.Classes.ByNumber {
			if class == wanted && len(decisive) < enough {
				decisive = append(decisive, m.statusOf(d, m.hostNames[number]))
			}
		}
	}
	m.awaitLateHosts(d, decisive)
	return decisive
}

// StatusesOf returns the statuses of all hosts for a DaemonSet, sorted by host. It requests a plan for when a host becomes late.
func (m *Manager) StatusesOf(d *specs.Entry) []daemonset.Status {
	names := m.hosts.MemberNames()
	statuses := make([]daemonset.Status, 0, len(names))
	for _, name := range names {
		statuses = append(statuses, m.statusOf(d, name))
	}
	m.awaitLateHosts(d, statuses)
	m.addBlockers(d, statuses)
	return statuses
}

// statusOf returns a host's status for a DaemonSet, with what this host knows about that host.
func (m *Manager) statusOf(d *specs.Entry, name string) daemonset.Status {
	status := m.lastStatus(d, name)
	if n, ok := m.hosts.Nodes[name]; ok {
		status.HostRebooting = n.IsRebooting()
	}
	return status
}

func (m *Manager) lastStatus(d *specs.Entry, name string) daemonset.Status {
	if name == m.Node.Name {
		if !m.localPods.Adopted {
			return daemonset.Status{Node: name, Unheard: true, Silent: "containerd does not answer on this host", SilentSince: m.hosts.Status.Since}
		}
		own := d.OwnStatus
		own.Node = name // it is empty until this host has planned
		own.Late = m.isLate(d, own)
		return own
	}
	kept, ok := d.Peers.ByHost[name]
	if !ok || d.Peers.Stale[name] {
		kept.Status, _ = m.peerStatus(d, name)
	}
	kept.Status.Late = m.isLate(d, kept.Status)
	return kept.Status
}

// peerStatus returns the last status of another host for a DaemonSet, with that host's reachability. reported is false if there is no
// readable status.
func (m *Manager) peerStatus(d *specs.Entry, name string) (status daemonset.Status, reported bool) {
	status, reported = m.ReportedStatus(d, name)
	status = m.withLiveness(d, status, name)
	status.Unheard = status.Generation < d.Object.Generation
	if n, ok := m.hosts.Nodes[name]; ok && status.Unheard && status.Silent == "" && n.Ready().Status == corev1.ConditionFalse {
		status.Silent, status.SilentSince = n.Ready().Message, n.Ready().LastTransitionTime.Time // it plans nothing until it has listed its containers
	}
	return status, reported
}

// isLate reports whether a host is behind although it has had enough time.
func (m *Manager) isLate(d *specs.Entry, status daemonset.Status) bool {
	return isBehind(&status) && !m.Now().Before(m.hostLateAt(d, status.Node))
}

// isBehind reports whether a host that is alive has not acknowledged the current version, or has no available pod.
func isBehind(s *daemonset.Status) bool {
	if s.Silent != "" {
		return false
	}
	lacksPod := s.Placed && !s.Available && !s.Updating
	return s.Unheard || lacksPod
}

// lateAt returns when all hosts have had enough time to report on the DaemonSet's last change.
func lateAt(d *specs.Entry) time.Time { return d.ChangedAt.Add(LateAfter) }

// hostLateAt is lateAt for one host, which may have joined or returned since that change.
func (m *Manager) hostLateAt(d *specs.Entry, name string) time.Time {
	if since := m.hosts.Members[name].Since; name != m.Node.Name && since.After(d.ChangedAt) {
		return since.Add(LateAfter)
	}
	return lateAt(d)
}

// awaitLateHosts requests a plan for when the hosts that are behind become late. statuses are results of statusOf.
func (m *Manager) awaitLateHosts(d *specs.Entry, statuses []daemonset.Status) {
	for i := range statuses {
		s := &statuses[i]
		if isBehind(s) && !s.Late {
			d.WakeUpBy(m.hostLateAt(d, s.Node))
		}
	}
}

// withLiveness adds to a status since when its host has been unreachable or unresponsive, if it is.
func (m *Manager) withLiveness(d *specs.Entry, status daemonset.Status, name string) daemonset.Status {
	status.Node = name
	if member := m.hosts.Members[name]; !member.Alive {
		status.Silent, status.SilentSince = hosts.UnreachableSince(member), member.Since
	} else if since := d.Awaited[name].Since; m.IsUnresponsive(d, name) {
		status.Silent, status.SilentSince = m.describeUnresponsive(name, since), since
	}
	return status
}

// RevisionsOf returns the revisions of a DaemonSet's pods on all hosts, as far as this host knows. The history must keep them.
func (m *Manager) RevisionsOf(unit types.NamespacedName) []string {
	running := m.localPods.Pods.ByOwner.RevisionsOf(unit)
	if d, ok := m.specs.Entries[unit]; ok {
		for _, node := range m.hosts.RosterNames {
			if node == m.Node.Name {
				continue // added above, from its pods
			}
			if status, reported := m.ReportedStatus(d, node); reported && !slices.Contains(running, status.Revision) {
				running = append(running, status.Revision)
			}
		}
	}
	return running
}

// AggregateStale recomputes stale DaemonSet statuses, for at most half of a round and limited by core.Pace. It returns how long the loop
// may sleep.
func (m *Manager) AggregateStale(now time.Time) (sleep time.Duration) {
	if soon := m.aggregatePace.NextRun(now); now.Before(soon) {
		for _, d := range m.specs.Entries {
			if d.StatusStale && d.Job == nil {
				return soon.Sub(now)
			}
		}
		return core.Tick
	}
	began := m.Now()
	for _, d := range m.specs.Entries {
		if !d.StatusStale || d.ClassesStale || d.Job != nil {
			continue
		}
		if m.Now().Sub(began) > core.MaxRound/2 {
			return m.aggregatePace.NextRun(now).Sub(now)
		}
		m.AggregateStatus(d)
		m.aggregatePace = m.PaceSince(began).AtLeast(core.BatchPause(len(m.hosts.Roster)))
	}
	return core.Tick
}
