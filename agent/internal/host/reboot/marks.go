package reboot

import (
	"maps"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/protocol/instant"
)

// maxJobName is the longest namespace/name of a Job.
const maxJobName = 63 + 1 + 253

// markLinger is how long a mark outlasts its turn. The end of the turn may arrive before the news that the host and its daemons are back.
// It is shorter than RequestDelay, so the mark is gone before the next host goes down.
const markLinger = 1500 * time.Millisecond

// marks decides which announced turns count. A mark suppresses problems and alerts, so a host's own announcement is not sufficient: a door
// must have created the Job, and each host gets the Job's deadline only once.
type marks struct {
	announcing map[string]bool       // the hosts that announce a turn, or still have a mark
	firstSeen  map[turnKey]time.Time // until the Job has ended
	lingering  map[string]time.Time  // until when the hosts whose turn has ended keep their marks
}

type turnKey struct {
	host string
	job  types.UID
}

func newMarks() marks {
	return marks{announcing: map[string]bool{}, firstSeen: map[turnKey]time.Time{}, lingering: map[string]time.Time{}}
}

// HostChanged must be called when a host's Report has changed.
func (m *Manager) HostChanged(n *nodes.Node) {
	if n.Report.Reboot.Turn.UID != "" {
		m.marks.announcing[n.Name] = true
	}
}

// updateMarks publishes the Nodes whose mark has changed. It returns the time until the next deadline.
func (m *Manager) updateMarks(now time.Time) time.Duration {
	sleep := core.Tick
	maps.DeleteFunc(m.marks.firstSeen, func(k turnKey, _ time.Time) bool { _, unfinished := m.job(k.job); return !unfinished })
	if own := m.Node.Report.Reboot.Turn; own.UID != "" && now.After(own.Deadline) {
		if _, unfinished := m.job(own.UID); !unfinished { // it was restored, and its Job is gone
			m.announce(nodes.RebootTurn{})
		}
	}
	for name := range m.marks.announcing {
		n, known := m.hosts.Nodes[name]
		if left := m.marks.linger(name, known && n.IsRebooting() && n.Report.Reboot.Turn.UID == "", now); left > 0 {
			sleep = min(sleep, left)
			continue
		}
		if !known || n.Report.Reboot.Turn.UID == "" {
			delete(m.marks.announcing, name)
		}
		if !known {
			continue
		}
		mark := m.markOf(n, now)
		if mark.Job != "" && !mark.Overdue {
			sleep = min(sleep, mark.Deadline.Sub(now))
		}
		if mark != n.Rebooting {
			n.Rebooting = mark
			m.hosts.PublishNode(n)
		}
	}
	return sleep
}

// markOf returns the mark of a host; zero for none.
func (m *Manager) markOf(n *nodes.Node, now time.Time) fleetinfo.Reboot {
	turn := n.Report.Reboot.Turn
	mark := fleetinfo.Reboot{Job: turn.Job, Since: turn.Since, Deadline: turn.Deadline}
	j, unfinished := m.job(turn.UID)
	switch {
	case turn.UID == "" || len(turn.Job) > maxJobName:
		return fleetinfo.Reboot{}
	case unfinished:
		mark.Job, mark.Since = j.Name, m.marks.since(n.Name, turn, now)
		mark.Deadline = mark.Since.Add(j.Deadline)
	case n == m.Node: // restored; SetJobs has not been called yet
	case n.Rebooting.Job != "" && n.Rebooting.Job == turn.Job: // the Job has ended meanwhile, but the host still has its time
		mark = n.Rebooting
	case now.Before(turn.Deadline):
		return fleetinfo.Reboot{}
	}
	mark.Overdue = !now.Before(mark.Deadline)
	return mark
}

// linger returns how much longer a host keeps its mark. ended is whether it still has the mark of a turn that has ended.
func (s marks) linger(host string, ended bool, now time.Time) time.Duration {
	until, ok := s.lingering[host]
	if !ok {
		until = now.Add(markLinger)
	}
	if !ended || !now.Before(until) {
		delete(s.lingering, host)
		return 0
	}
	s.lingering[host] = until
	return until.Sub(now)
}

// since returns when a turn began: at the announced time, but not after this agent first saw the host announce a turn for that Job.
func (s marks) since(host string, turn nodes.RebootTurn, now time.Time) time.Time {
	key := turnKey{host, turn.UID}
	first, seen := s.firstSeen[key]
	if !seen {
		first = now.Truncate(time.Second).UTC()
	}
	first = instant.Min(first, turn.Since)
	s.firstSeen[key] = first
	return first
}
