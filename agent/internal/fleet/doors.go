package fleet

import (
	"slices"
	"strings"
	"time"

	"github.com/picketd/picket/cluster"
)

// Doors is a snapshot of doors, sorted by name. It is never modified.
type Doors []*cluster.Member

// Doors returns the doors that are members or were reaped. If this host is a door, it is included in any state, and is reachable. Doors
// checks the certificates of all hosts, so frequent callers use hosts.Manager.Doors.
func (f *Connection) Doors() Doors { return f.DoorsAmong(f.Members()) }

// DoorsAmong is Doors for a result of Members. Before Join, the other doors are those of the saved roster, and are unreachable.
func (f *Connection) DoorsAmong(s cluster.Snapshot) Doors {
	if len(s.Members) == 0 {
		_, saved := f.Standings()
		for _, standing := range saved {
			s.Members = append(s.Members, cluster.Member{Standing: standing, Listed: true})
		}
	}
	return selectDoors(s, f.IsDoor)
}

func selectDoors(s cluster.Snapshot, isDoor func(node string) bool) (doors Doors) {
	self := cluster.Member{Standing: cluster.Standing{Node: s.Self}}
	for i := range s.Members {
		if m := &s.Members[i]; m.Node == s.Self {
			self = *m
		} else if inFleet(m) && isDoor(m.Node) {
			door := *m // a copy, so that the list of all hosts can be freed
			doors = append(doors, &door)
		}
	}
	if !isDoor(s.Self) {
		return doors
	}
	self.Alive = true
	at, _ := doors.search(s.Self)
	return slices.Insert(doors, at, &self)
}

func inFleet(m *cluster.Member) bool { return m.Listed && m.State <= cluster.RosterReaped }

func (d Doors) search(name string) (int, bool) {
	return slices.BinarySearchFunc(d, name, func(m *cluster.Member, name string) int { return strings.Compare(m.Node, name) })
}

func (d Doors) filter(keep func(*cluster.Member) bool) Doors {
	return slices.DeleteFunc(slices.Clone(d), func(m *cluster.Member) bool { return !keep(m) })
}

// Has reports whether a host is one of the doors.
func (d Doors) Has(name string) bool {
	_, found := d.search(name)
	return found
}

// InFleet omits this host if it has left the fleet or was deleted.
func (d Doors) InFleet() Doors { return d.filter(inFleet) }

// Members is InFleet without the reaped doors.
func (d Doors) Members() Doors {
	return d.filter(func(m *cluster.Member) bool { return m.Listed && m.State == cluster.RosterMember })
}

// Reachable returns the doors that are alive.
func (d Doors) Reachable() Doors { return d.filter(func(m *cluster.Member) bool { return m.Alive }) }

// Except omits one host.
func (d Doors) Except(name string) Doors {
	return d.filter(func(m *cluster.Member) bool { return m.Node != name })
}

// Names returns the names of the doors. The result is never nil.
func (d Doors) Names() []string {
	names := make([]string, len(d))
	for i, m := range d {
		names[i] = m.Node
	}
	return names
}

// Rank returns how many reachable doors act before self on work that any door can do. The preferred door is first, and the others follow
// by name; "" prefers no door. Hosts may disagree on who is reachable, so the work must be safe if two doors do it.
func (d Doors) Rank(self, preferred string) (before int) {
	if self == preferred {
		return 0
	}
	for _, m := range d {
		if m.Alive && (m.Node == preferred || m.Node < self) {
			before++
		}
	}
	return before
}

// HeadStart is how long the other doors leave urgent work to the preferred door.
const HeadStart = 300 * time.Millisecond

// Delay returns how long self waits with urgent work, for which the doors do not take turns by Rank: HeadStart if the preferred door is
// another door and is reachable, and otherwise 0.
func (d Doors) Delay(self, preferred string) time.Duration {
	if i, found := d.search(preferred); found && d[i].Alive && preferred != self {
		return HeadStart
	}
	return 0
}
