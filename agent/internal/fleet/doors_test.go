package fleet

import (
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/cluster"
)

// doorsSeenBy returns the doors of a fleet that has a host in every state.
func doorsSeenBy(self string) Doors {
	host := func(name string, state cluster.RosterState, alive bool) cluster.Member {
		return cluster.Member{Standing: cluster.Standing{Node: name, State: state}, Listed: true, Alive: alive}
	}
	return selectDoors(cluster.Snapshot{Self: self, Members: []cluster.Member{
		host("a", cluster.RosterMember, true),
		host("b", cluster.RosterMember, true),
		host("deleted", cluster.RosterDeleted, true),
		host("down", cluster.RosterMember, false),
		host("left", cluster.RosterLeft, false),
		host("plain", cluster.RosterMember, true),
		host("reaped", cluster.RosterReaped, false),
		{Standing: cluster.Standing{Node: "unlisted"}, Alive: true},
		host("z", cluster.RosterMember, true),
	}}, func(node string) bool { return node != "plain" })
}

func TestWhichDoorsAreListed(t *testing.T) {
	all := doorsSeenBy("b")
	for _, c := range []struct {
		what  string
		doors Doors
		want  string
	}{
		{"all", all, "a b down reaped z"},
		{"members", all.Members(), "a b down z"},
		{"reachable", all.Reachable(), "a b z"},
		{"others", all.Except("b"), "a down reaped z"},
		{"on a plain host", doorsSeenBy("plain"), "a b down reaped z"},
		{"on a deleted door", doorsSeenBy("deleted"), "a b deleted down reaped z"},
		{"in the fleet, on a deleted door", doorsSeenBy("deleted").InFleet(), "a b down reaped z"},
		{"reachable, on a door that is not in the roster yet", doorsSeenBy("new").Reachable(), "a b new z"},
	} {
		if got := strings.Join(c.doors.Names(), " "); got != c.want {
			t.Errorf("%s: got %q, want %q", c.what, got, c.want)
		}
	}
}

func TestWhichDoorActs(t *testing.T) {
	for _, c := range []struct {
		self, preferred string
		rank            int
		delay           time.Duration
	}{
		{"a", "", 0, 0},
		{"b", "", 1, 0},
		{"z", "", 2, 0},
		{"z", "z", 0, 0},
		{"a", "z", 1, HeadStart},
		{"b", "z", 2, HeadStart},
		{"b", "a", 1, HeadStart},
		{"b", "down", 1, 0},
		{"a", "plain", 0, 0},
		{"a", "deleted", 0, 0},
	} {
		doors := doorsSeenBy(c.self)
		if rank, delay := doors.Rank(c.self, c.preferred), doors.Delay(c.self, c.preferred); rank != c.rank || delay != c.delay {
			t.Errorf("%s, if %q is preferred: rank %d, delay %s; want %d, %s", c.self, c.preferred, rank, delay, c.rank, c.delay)
		}
	}
}
