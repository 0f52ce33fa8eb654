package agent

import (
	"slices"
	"time"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/cluster"
)

// This file keeps the class of every other host's status, one byte each. The statuses themselves stay encoded in package cluster. So
// a status that concerns no update costs the same in a fleet of any size.

// classes has the other hosts' classes for one DaemonSet, by the host's number.
type classes struct {
	byNumber []daemonset.Class
	count    [daemonset.Classes]int32
	latest   time.Time // the latest Status.Since
}

// set notes a host's class, and since when its status holds.
func (c *classes) set(number int, now daemonset.Class, since time.Time) (before daemonset.Class) {
	if since.After(c.latest) {
		c.latest = since
	}
	for len(c.byNumber) <= number {
		c.byNumber = append(c.byNumber, daemonset.ClassNone)
		c.count[daemonset.ClassNone]++
	}
	before, c.byNumber[number] = c.byNumber[number], now
	c.count[before]--
	c.count[now]++
	return before
}

// numberOf returns a host's number, which it keeps while the agent runs.
func (l *loop) numberOf(node string) int {
	n, ok := l.hostNumbers[node]
	if !ok {
		n = len(l.hostNames)
		l.hostNumbers[node], l.hostNames = n, append(l.hostNames, node)
	}
	return n
}

// reportedStatus returns the last status of another host for a DaemonSet, or false if there is none that this release can read.
func (l *loop) reportedStatus(d *entry, node string) (daemonset.Status, bool) {
	st, ok := l.fleet.statuses.Get(node, d.statusUnit)
	if !ok {
		return daemonset.Status{}, false
	}
	s, err := daemonset.DecodeStatus(st.Body)
	s.Node = node
	return s, err == nil
}

// classOf returns the class of another host's status, and since when that holds. s and told are those of reportedStatus. Of a deleted DaemonSet
// only the hosts that still tell of it have one: those that are alive are troubled, the others away.
func (l *loop) classOf(d *entry, node string, s daemonset.Status, told bool) (class daemonset.Class, since time.Time) {
	m := l.members[node]
	switch {
	case d.object == nil && !told:
		return daemonset.ClassNone, since
	case d.object == nil && m.Alive:
		return daemonset.ClassTroubled, since
	case d.object == nil:
		return daemonset.ClassAway, since
	case !m.Listed, m.State != cluster.RosterMember:
		return daemonset.ClassNone, since
	}
	s = l.withLiveness(s, node)
	s.Unheard = !told || s.Generation < d.object.Generation
	return s.Class(d.object, currentRevision(d.revisions)), s.Since
}

// classifyHost updates the class of another host after the host has changed.
func (l *loop) classifyHost(d *entry, node string) {
	if !d.classesStale {
		s, told := l.reportedStatus(d, node)
		l.classifyAs(d, node, s, told)
	}
}

// classifyAs updates the class of another host. s and told are those of reportedStatus. If the change can matter, the DaemonSet is summed or
// planned again.
func (l *loop) classifyAs(d *entry, node string, s daemonset.Status, told bool) {
	if d.classesStale || node == l.node.Name {
		return
	}
	now, since := l.classOf(d, node, s, told)
	before := d.classes.set(l.numberOf(node), now, since)
	if before != now || now >= daemonset.ClassTroubled {
		d.statusStale = true
	}
	if daemonset.Concerns(d.isSettled(), before, now) {
		d.planSoon(l.now())
	}
}

// refreshClasses computes all classes again if the DaemonSet itself has changed.
func (l *loop) refreshClasses(d *entry) {
	if !d.classesStale {
		return
	}
	d.classes, d.peers, d.classesStale, d.statusStale = classes{}, peerCache{}, false, true
	for node := range l.nodes {
		if node != l.node.Name {
			s, told := l.reportedStatus(d, node)
			class, since := l.classOf(d, node, s, told)
			d.classes.set(l.numberOf(node), class, since)
		}
	}
}

// isSettled reports whether no update concerns this host: see daemonset.Concerns.
func (d *entry) isSettled() bool {
	return d.object != nil && d.ownStatus.Class(d.object, currentRevision(d.revisions)) != daemonset.ClassPending && !d.memory.Rollout.Stuck && len(d.common.Exclusions) == 0 &&
		(len(d.waves) == 0 || d.classes.count[daemonset.ClassPending] == 0) // any door may have to begin the next wave
}

// isPending reports whether an update concerns any host, as far as this one knows.
func (d *entry) isPending() bool {
	return !d.isSettled() || d.classes.count[daemonset.ClassPending] > 0
}

// runsElsewhere reports whether another host that is alive has a pod of the DaemonSet. It reads the statuses of all hosts if none has.
func (l *loop) runsElsewhere(d *entry) bool {
	return slices.ContainsFunc(l.rosterNames, func(node string) bool {
		s, _ := l.reportedStatus(d, node)
		return s.HasPod && node != l.node.Name && l.members[node].Alive
	})
}

// reportedElsewhere reports whether another host still tells of a deleted DaemonSet.
func (l *loop) reportedElsewhere(d *entry) bool {
	l.refreshClasses(d)
	return d.classes.count[daemonset.ClassTroubled]+d.classes.count[daemonset.ClassAway] > 0
}

// reclassifyHost updates what follows for the DaemonSets when another host is lost or returns. An update may now go on
// without it, or has to wait for it again.
func (l *loop) reclassifyHost(node string) {
	for _, d := range l.entries {
		if l.classifyHost(d, node); d.isPending() {
			d.planSoon(l.now())
		}
	}
}

// pace limits the part of the time that work takes which grows with the fleet. It was last done at a time, and took some.
type pace struct {
	at   time.Time
	took time.Duration
}

// paceShare is that part: one in so many.
const paceShare = 10

// maxPause limits the pause: on a host without processor time even little work takes long.
const maxPause = time.Second

// paceSince returns the pace of work that began at a time and has just ended.
func (l *loop) paceSince(began time.Time) pace {
	now := l.now()
	return pace{now, max(now.Sub(began), l.leastWork)}
}

// nextRun returns when the work may be done again: now, unless it took long and was done a short time ago.
func (p pace) nextRun(now time.Time) time.Time {
	if soon := p.at.Add(min((paceShare-1)*p.took, maxPause)); soon.After(now) {
		return soon
	}
	return now
}

// planSoon plans the DaemonSet because of other hosts' news.
func (d *entry) planSoon(now time.Time) {
	if soon := d.planPace.nextRun(now); soon.After(now) {
		d.wakeUpBy(soon)
		return
	}
	d.dirty = true
}
