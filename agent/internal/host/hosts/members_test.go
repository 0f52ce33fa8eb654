package hosts

import (
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/cluster"
)

// A host drops unused Secrets only when another door has been reachable for some time.
func TestSinceWhenAnotherDoorIsReachable(t *testing.T) {
	type door struct {
		name                  string
		alive                 bool
		aliveSince, doorSince time.Duration
	}
	at := time.Time{}.Add
	for _, c := range []struct {
		what  string
		doors []door
		want  time.Duration
	}{
		{"only this host", []door{{"self", true, 1, 1}}, 0},
		{"an unreachable door", []door{{"a", false, 1, 1}}, 0},
		{"a door that has returned", []door{{"a", true, 5, 1}}, 5},
		{"a host that has become a door", []door{{"a", true, 1, 5}}, 5},
		{"a door that is not published yet", []door{{"a", true, 1, 0}}, 0},
		{"several doors", []door{{"a", true, 5, 1}, {"b", true, 3, 1}, {"c", true, 4, 1}}, 3},
	} {
		m := &Manager{Env: &core.Env{Node: &nodes.Node{Name: "self"}}, Nodes: map[string]*nodes.Node{}}
		for _, d := range c.doors {
			m.Doors = append(m.Doors, &cluster.Member{Standing: cluster.Standing{Node: d.name}, Alive: d.alive, Since: at(d.aliveSince)})
			m.Nodes[d.name] = &nodes.Node{Name: d.name, Door: d.doorSince > 0, DoorSince: at(d.doorSince)}
		}
		if got := m.OtherDoorSince(); !got.Equal(at(c.want)) {
			t.Errorf("%s: got %s, want %s", c.what, got, at(c.want))
		}
	}
}
