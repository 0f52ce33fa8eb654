package agent

import (
	"github.com/picketd/picket/agent/internal/nodes"
	"github.com/picketd/picket/agent/internal/others"
)

// publishHost publishes a host's Node and pods again when its standing has changed: whether it is alive, whether it is in the fleet, or
// what it reports about itself.
func (l *loop) publishHost(n *nodes.Node) {
	l.publishNode(n)
	if n == l.node {
		return
	}
	l.publishBarePods(n)
	if !l.inFleet(n.Name) {
		l.otherPods.RemoveHost(n.Name)
		return
	}
	host := &others.Host{Name: n.Name, Address: n.Address(), Reported: n.Report.Pods}
	if m := l.members[n.Name]; !m.Alive {
		host.Silent, host.Since = unreachableSince(m), m.Since
	}
	l.otherPods.SetHost(host)
}
