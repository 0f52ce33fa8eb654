package hosts

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/instant"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// Member is the part of a cluster.Member that the loop needs.
type Member struct {
	State         cluster.RosterState
	Listed, Alive bool
	Since         time.Time
}

// InFleet reports whether a host is shown and counted: members, including those that were reaped.
func (m *Manager) InFleet(name string) bool {
	member, ok := m.Members[name]
	return name == m.Node.Name || (ok && member.Listed && member.State <= cluster.RosterReaped)
}

// StorageErrorOf returns why another host cannot save, according to its last status; "" if it can.
func (m *Manager) StorageErrorOf(name string) string {
	st, _ := m.Fleet.Statuses.Get(name, nodes.StatusUnit)
	status, _ := nodes.DecodeStatus(st.Body) // a missing or unreadable status reports no error
	return status.StorageError
}

// HasLeft reports whether a host has run picket leave, or is ephemeral and gone. Such a host is not shown, and rejoins when it is started.
func (m *Manager) HasLeft(name string) bool {
	s, ok := m.Fleet.Roster.Standing(name)
	return ok && s.State == cluster.RosterLeft
}

func (m *Manager) refreshMembersBy(t time.Time) {
	m.nextMemberRefresh = instant.Sooner(m.nextMemberRefresh, t)
}

// RefreshMembers processes changes of the roster and of which hosts are alive.
func (m *Manager) RefreshMembers() {
	began := m.Now()
	defer func() { m.refreshPace = m.PaceSince(began) }()
	m.nextMemberRefresh = time.Time{}
	before, entries := m.Members, m.Roster
	if m.ReadRoster() {
		m.specs.InvalidateViews(entries[m.Node.Name] != m.Roster[m.Node.Name])
	}
	snapshot := m.Fleet.Members()
	m.Doors = m.Fleet.DoorsAmong(snapshot)
	m.Members = make(map[string]Member, len(snapshot.Members))
	for _, member := range snapshot.Members {
		m.Members[member.Node] = Member{State: member.State, Listed: member.Listed, Alive: member.Alive, Since: member.Since}
		m.EverAlive[member.Node] = m.EverAlive[member.Node] || (member.Alive && member.Listed)
		m.NodeEntry(member.Node)
	}
	for _, d := range m.specs.Entries {
		d.Peers.Clear()
	}
	for name, n := range m.Nodes {
		was, is := before[name], m.Members[name]
		if was.Alive == is.Alive && was.State == is.State && was.Listed == is.Listed {
			if entries[name] != m.Roster[name] { // a new certificate may have made it a door, or a plain host
				m.PublishNode(n)
			}
			continue
		}
		if change := m.PendingChangeOf(name); !change.Moved {
			change.Moved, change.Was = true, was
		}
	}
	m.PublishChanges()
	m.PublishNameConflicts(snapshot.Conflicts)
	m.Fleet.ReportHealth(m.SetProblem)
	m.UpdateRemoved()
	m.listener.MembersChanged()
}

// PublishNameConflicts adds a condition to Nodes whose name two hosts use. No event marks the end of a conflict, so it schedules a refresh.
//
// In a large fleet, few other hosts observe both machines. So a conflict about this host also becomes a problem in its Report.
func (m *Manager) PublishNameConflicts(conflicts []cluster.Conflict) {
	before := m.nameConflicts
	m.nameConflicts = map[string]corev1.NodeCondition{}
	for _, c := range conflicts {
		if !c.Lasts() {
			continue
		}
		m.refreshMembersBy(m.Now().Add(core.Tick))
		at := slices.SortedFunc(slices.Values(c.Addresses[:]), netip.AddrPort.Compare) // both machines write the same message
		err := fmt.Errorf("two hosts are named %s, at %s and %s, and both keep running: on the copy, change the hostname or node.name, "+
			"and run picket reset", c.Node, at[0], at[1])
		m.nameConflicts[c.Node] = nodes.ProblemCondition(condition.NameTakenTwice.Type, reasons.NodeNameTakenTwice, err.Error(), c.Since)
		if _, reported := before[c.Node]; !reported {
			m.Warn(reasons.NodeNameTakenTwice, err)
			m.PublishNode(m.NodeEntry(c.Node))
		}
	}
	for name := range before {
		if _, lasts := m.nameConflicts[name]; !lasts {
			m.PublishNode(m.NodeEntry(name))
		}
	}

	m.SetProblem(condition.NameTakenTwice, reasons.NodeNameTakenTwice, m.nameConflicts[m.Node.Name].Message)
}

func (m *Manager) memberChanged(n *nodes.Node, was, is Member) {
	if n != m.Node && m.InFleet(n.Name) {
		switch {
		case !was.Listed: // gossip's verdicts about a host are not checked before the roster has it
		case was.Alive && !is.Alive && n.IsRebooting():
			m.Log.Info("host is rebooting", "host", n.Name)
			m.Events.Record(n.Reference(), corev1.EventTypeNormal, reasons.Rebooting, fmt.Sprintf("%s has gone down for its reboot, as seen from %s", n.Name, m.Node.Name))
		case was.Alive && !is.Alive:
			m.Log.Warn("host is unreachable", "host", n.Name)
			_, why := whyUnreachable(is, shutdownOf(m.Fleet.Statuses, n.Name))
			m.Events.Record(n.Reference(), corev1.EventTypeWarning, reasons.NodeNotReady, fmt.Sprintf("%s cannot reach %s: %s", m.Node.Name, n.Name, why))
		case !was.Alive && is.Alive:
			m.Log.Info("host is reachable again", "host", n.Name)
			m.Events.Record(n.Reference(), corev1.EventTypeNormal, reasons.NodeReady, fmt.Sprintf("%s can reach %s again", m.Node.Name, n.Name))
		}
	}
	if now, _ := m.Fleet.Roster.Standing(n.Name); now.State >= cluster.RosterLeft && n != m.Node { // it may have rejoined since
		m.Fleet.Statuses.Forget(n.Name)
	}
	m.listener.HostChanged(n, true)
}

// MemberNames returns the sorted names of the current members, including this host.
func (m *Manager) MemberNames() []string {
	names := []string{m.Node.Name}
	for name, member := range m.Members {
		if name != m.Node.Name && member.Listed && member.State == cluster.RosterMember {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// MembersTask is the next reading of the list of members.
func (m *Manager) MembersTask() core.Task {
	return core.Task{Due: &m.nextMemberRefresh, Run: m.RefreshMembers, Punctual: true}
}

// GossipChanged schedules a reading of the list of members.
func (m *Manager) GossipChanged() { m.refreshMembersBy(m.refreshPace.NextRun(m.Now())) }

// AllReachable reports whether every member of the fleet is alive.
func (m *Manager) AllReachable() bool {
	for node, e := range m.Roster {
		if node != m.Node.Name && !e.Out && !m.Members[node].Alive {
			return false
		}
	}
	return true
}

// ReadRoster reads the entries and states of all hosts from the roster. It reports whether the roster has changed.
func (m *Manager) ReadRoster() bool {
	version, roster := m.Fleet.Standings()
	if m.Roster != nil && version == m.rosterVersion {
		return false
	}
	m.rosterVersion, m.Roster, m.RosterNames = version, make(map[string]daemonset.Entry, len(roster)), make([]string, 0, len(roster))
	for _, s := range roster { // sorted
		m.RosterNames = append(m.RosterNames, s.Node)
		m.Roster[s.Node] = daemonset.Entry{Number: s.Entry, Out: s.State != cluster.RosterMember}
	}
	return true
}

// OtherDoorSince returns since when another host has been a door and alive; zero if there is none.
func (m *Manager) OtherDoorSince() (since time.Time) {
	for _, member := range m.OtherReachableDoors() {
		n := m.Nodes[member.Node]
		if n == nil || !n.Door { // it is not published yet
			continue
		}
		at := n.DoorSince
		at = instant.Max(at, member.Since)
		since = instant.Sooner(since, at)
	}
	return since
}

// OtherReachableDoors returns the doors that are alive, except this host.
func (m *Manager) OtherReachableDoors() fleet.Doors { return m.Doors.Reachable().Except(m.Node.Name) }
