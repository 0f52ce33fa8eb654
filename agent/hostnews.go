package agent

import (
	"fmt"

	"github.com/picketd/picket/agent/internal/decodelimit"
	"github.com/picketd/picket/agent/internal/nodes"
)

// pendingChange is what is new about another host and not published yet. After a start, and when a network fails, many hosts have news at
// once: the loop handles requests in between.
type pendingChange struct {
	moved, reported bool   // its standing has changed, its Report
	was             member // its standing as last published, if it has changed
}

func (l *loop) pendingChangeOf(host string) *pendingChange {
	news, ok := l.pendingChanges[host]
	if !ok {
		news = &pendingChange{}
		l.pendingChanges[host] = news
	}
	return news
}

// publishChanges publishes other hosts' news, for half of a round at most: the DaemonSets get the other half.
func (l *loop) publishChanges() {
	if len(l.pendingChanges) == 0 {
		return
	}
	began := l.now()
	for name, news := range l.pendingChanges {
		delete(l.pendingChanges, name)
		n := l.nodeEntry(name)
		if news.reported {
			l.readReport(n)
		}
		if news.moved {
			l.memberChanged(n, news.was, l.members[name])
		} else {
			l.listener.HostChanged(n, false) // its pods contain its IP and what it reports about them
		}
		if len(l.pendingChanges) > 0 && l.now().Sub(began) > maxRound/2 {
			return
		}
	}
	l.listener.HostsPublished()
}

// readReport reads a host's stored Report. If it cannot be read, the last one stays.
func (l *loop) readReport(n *nodes.Node) {
	var report nodes.Report
	if o, ok := l.store.Get(nodes.Key(n.Name)); ok && !o.Deleted {
		if err := decodelimit.Collection.Unmarshal(o.Body, &report); err != nil {
			l.warn("UnreadableObject", fmt.Errorf("cannot read what %s says of itself: %w", n.Name, err))
			return
		}
	}
	n.Report = report.Brief()
}

// hasUnpublished reports whether publishChanges has left changes for the next round.
func (l *loop) hasUnpublished() bool { return len(l.pendingChanges) > 0 }
