package agent

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/nodes"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
)

// nodeEntry returns the loop's entry for a host, and creates it if there is none.
func (l *loop) nodeEntry(name string) *nodes.Node {
	n, ok := l.nodes[name]
	if !ok {
		n = &nodes.Node{Name: name, Guarded: l.fleet.isProtected()}
		l.nodes[name] = n
	}
	return n
}

// member is what the loop keeps of a cluster.Member.
type member struct {
	State         cluster.RosterState
	Listed, Alive bool
	Since         time.Time
}

// inFleet reports whether a host is shown and counted: members, including those that were reaped.
func (l *loop) inFleet(name string) bool {
	m, ok := l.members[name]
	return name == l.node.Name || ok && m.Listed && m.State <= cluster.RosterReaped
}

// hasLeft reports whether a host left the fleet by itself. It is not shown, and comes back when it is started.
func (l *loop) hasLeft(name string) bool {
	s, ok := l.fleet.roster.Standing(name)
	return ok && s.State == cluster.RosterLeft
}

// publishNode puts the current Node into the cache. If this host's labels or taints have changed, every DaemonSet is planned again.
func (l *loop) publishNode(n *nodes.Node) {
	for _, d := range l.entries {
		d.peers.invalidate(n.Name)
	}
	if !l.inFleet(n.Name) {
		l.cache.Delete(nodes.Resource, "", n.Name)
		return
	}
	n.Health, n.Conflict = l.healthOf(n.Name), nil
	if door := l.fleet.isDoor(n.Name); door != n.Door {
		n.Door, n.DoorSince = door, l.now()
	}
	if c, twice := l.nameConflicts[n.Name]; twice {
		n.Conflict = &c
	}
	if n != l.node {
		l.cache.SetRecipe(nodes.Resource, l.nodeRecipe(n))
		return
	}
	before := n.Current
	n.Current = n.Compose()
	l.cache.Set(nodes.Resource, n.Current.DeepCopy())
	if !nodes.SameForPlacement(before, n.Current) {
		l.listener.PlacementChanged()
	}
}

// nodeRecipe returns what another host's Node is made of.
func (l *loop) nodeRecipe(n *nodes.Node) *nodes.Recipe {
	o, _ := l.store.Get(nodes.Key(n.Name))
	return n.Recipe(o.Body)
}

// fullNode returns a host's entry with all of its Report.
func (l *loop) fullNode(name string) *nodes.Node {
	if name == l.node.Name {
		return l.node
	}
	return l.nodeRecipe(l.nodeEntry(name)).Node()
}

// healthOf returns the status that a host reports. It is Unknown if the host is not alive.
func (l *loop) healthOf(name string) nodes.Health {
	if name == l.node.Name {
		return l.status
	}
	m := l.members[name]
	unknown := nodes.Unknown{Since: m.Since, Tainted: l.fleet.level.Load() >= fleetlevel.Waves}
	if !m.Alive {
		reason, message := whyUnreachable(l.fleet.statuses, name, m)
		unknown.Reason, unknown.Message = reason, name+": "+message
		return unknown
	}
	if st, ok := l.fleet.statuses.Get(name, nodes.StatusUnit); ok {
		if w, err := nodes.DecodeStatus(st.Body); err == nil {
			return w
		}
	}
	unknown.Reason, unknown.Message = "NodeStatusNeverUpdated", "the host is heard, but has not said yet how it stands"
	return unknown
}

// unreachableSince returns a message that says since when a host has been unreachable.
func unreachableSince(m member) string {
	return "unreachable since " + m.Since.UTC().Format(time.RFC3339)
}

// applyReport notes a host's new Report. If it is this host's own, it may date from before a restart; saveReport then corrects it.
func (l *loop) applyReport(name string) {
	if name == l.node.Name {
		l.nextReport = l.now().Add(reportAfter)
		return
	}
	l.nodeEntry(name)
	l.pendingChangeOf(name).reported = true
}

// setProblem publishes a condition about this host's files to all hosts. An empty message removes the condition.
func (l *loop) setProblem(kind corev1.NodeConditionType, reason, message string) {
	all := l.node.Report.Problems
	c := all[kind]
	if c.Message == message {
		return
	}
	if c.Message == "" {
		c.Since = metav1.NewTime(l.now())
	}
	c.Reason, c.Message = reason, message
	all[kind] = c
	if message == "" {
		delete(all, kind)
	}
	l.publishNode(l.node)
	l.saveReport()
}

// reportAfter is a pause: two hosts with the same name would otherwise overwrite each other's Report all the time.
const reportAfter = 2 * time.Second

// saveReport writes this host's Report if it differs from the stored one.
func (l *loop) saveReport() {
	l.nextReport, l.reportErr, l.node.Report.Pods = time.Time{}, nil, l.extraPods()
	w, err := l.node.Report.Write(l.node.Name)
	if err == nil {
		if o, ok := l.store.Get(w.Key); ok && o.Version.Hash == w.Hash && string(o.Body) == string(w.Body) {
			return
		}
		err = l.commit([]cluster.Write{w})
	}
	if err != nil {
		l.reportErr = fmt.Errorf("cannot save this host's Node: %w", err)
		l.reportFailure("HostNotTold", l.reportErr)
		l.nextReport = l.now().Add(tick)
	}
}

// refreshMembersBy has refreshMembers called at t at the latest.
func (l *loop) refreshMembersBy(t time.Time) {
	if l.nextMemberRefresh.IsZero() || t.Before(l.nextMemberRefresh) {
		l.nextMemberRefresh = t
	}
}

// refreshMembers processes changes of the roster and of which hosts are alive.
func (l *loop) refreshMembers() {
	began := l.now()
	defer func() { l.refreshPace = l.paceSince(began) }()
	l.nextMemberRefresh = time.Time{}
	before, entries := l.members, l.roster
	if l.readRoster() {
		l.invalidateViews(entries[l.node.Name] != l.roster[l.node.Name])
	}
	snapshot := l.fleet.members()
	l.members = make(map[string]member, len(snapshot.Members))
	for _, m := range snapshot.Members {
		l.members[m.Node] = member{State: m.State, Listed: m.Listed, Alive: m.Alive, Since: m.Since}
		l.everAlive[m.Node] = l.everAlive[m.Node] || m.Alive && m.Listed
		l.nodeEntry(m.Node)
	}
	for _, d := range l.entries {
		d.peers = peerCache{}
	}
	for name, n := range l.nodes {
		was, is := before[name], l.members[name]
		if was.Alive == is.Alive && was.State == is.State && was.Listed == is.Listed {
			if entries[name] != l.roster[name] { // a new certificate may have made it a door, or a plain host
				l.publishNode(n)
			}
			continue
		}
		if news := l.pendingChangeOf(name); !news.moved {
			news.moved, news.was = true, was
		}
	}
	l.publishChanges()
	l.publishNameConflicts(snapshot.Conflicts)
	l.fleet.reportHealth(l.setProblem)
	l.updateRemoved()
	l.listener.MembersChanged()
}

// publishNameConflicts adds a condition to Nodes whose name two hosts use. Nothing reports the end of a conflict, so refreshMembers runs again
// later.
func (l *loop) publishNameConflicts(conflicts []cluster.Conflict) {
	before := l.nameConflicts
	l.nameConflicts = map[string]corev1.NodeCondition{}
	for _, c := range conflicts {
		if !c.Lasts() {
			continue
		}
		l.refreshMembersBy(l.now().Add(tick))
		err := fmt.Errorf("two hosts are called %s, at %s and %s: give one of them another node.name; both go on running", c.Node, c.Addresses[0], c.Addresses[1])
		l.nameConflicts[c.Node] = nodes.ProblemCondition(nodes.ConditionNameTwice, "NodeNameTakenTwice", err.Error(), c.Since)
		if _, told := before[c.Node]; !told {
			l.warn("NodeNameTakenTwice", err)
			l.publishNode(l.nodeEntry(c.Node))
		}
	}
	for name := range before {
		if _, lasts := l.nameConflicts[name]; !lasts {
			l.publishNode(l.nodeEntry(name))
		}
	}
}

// memberChanged publishes the new state of a host, and reports it in an event.
func (l *loop) memberChanged(n *nodes.Node, was, is member) {
	if n != l.node && l.inFleet(n.Name) {
		switch {
		case was.Alive && !is.Alive:
			l.log.Warn("a host is not heard any more", "host", n.Name)
			_, why := whyUnreachable(l.fleet.statuses, n.Name, is)
			l.events.Record(n.Reference(), corev1.EventTypeWarning, "NodeNotReady", fmt.Sprintf("%s cannot reach %s: %s", l.node.Name, n.Name, why))
		case !was.Alive && is.Alive && was.Listed:
			l.log.Info("a host is heard again", "host", n.Name)
			l.events.Record(n.Reference(), corev1.EventTypeNormal, "NodeReady", fmt.Sprintf("%s can reach %s again", l.node.Name, n.Name))
		}
	}
	if now, _ := l.fleet.roster.Standing(n.Name); now.State >= cluster.RosterLeft && n != l.node { // it may have come back since
		l.fleet.statuses.Forget(n.Name)
	}
	l.listener.HostChanged(n, true)
}

// resignWithin spreads over time when doors sign the objects of a deleted door anew. They also check for such objects if no host came
// or went, because an authority may have been removed: after resignEvery and that delay.
const (
	resignWithin = 30 * time.Second
	resignEvery  = time.Minute
)

// resignOrphans signs objects anew that other hosts no longer accept: the door that signed them was deleted, or its certificate was
// replaced, has expired or belongs to an authority that the fleet no longer trusts. Only the host itself signs its Report.
func (l *loop) resignOrphans() {
	l.nextOrphanCheck = l.now().Add(resignEvery + l.resignDelay())
	if err := l.store.Forget(); err != nil {
		l.reportFailure("NotForgotten", fmt.Errorf("exclusions of updates that are over stay on the disk: %w", err))
	}
	if !l.ensureHashKey() || !l.resignObjects(l.keysToResign()) {
		l.nextOrphanCheck = l.now().Add(tick)
	}
}

// updateRemoved updates whether this host is still in the fleet. If it was deleted, its pods stop; if it is admitted again, they come back.
func (l *loop) updateRemoved() {
	why := ""
	switch {
	case l.leaving:
		why = "the host leaves the fleet"
	case l.fleet.isDeleted():
		why = "the host was deleted from the fleet"
	}
	if why == l.removedReason {
		return
	}
	l.removedReason = why
	l.changeStatus(func(w *nodes.Status) { w.Deleted = why != "" && !l.leaving })
	switch {
	case why == "":
		l.log.Info("this host is in the fleet again")
	case l.leaving:
		l.warn("OutOfFleet", fmt.Errorf("%s: its pods stop, then picketd ends; it comes back when picketd is started", why))
	default:
		l.warn("OutOfFleet", fmt.Errorf("%s: its pods stop. picket admit %s, on another host, or a new certificate takes it back", why, l.node.Name))
	}
	l.planAll()
}

// writeNode executes a client's write of a Node. The Node's host may be down: it applies the change when it returns.
func (l *loop) writeNode(w api.Write) error {
	if w.Object == nil {
		return l.deleteNode(w)
	}
	if _, known := l.nodes[w.Name]; !known || !l.inFleet(w.Name) {
		return apierrors.NewNotFound(nodes.Resource, w.Name)
	}
	written, ok := w.Object.(*corev1.Node)
	if !ok {
		return apierrors.NewMethodNotSupported(nodes.Resource, "write")
	}
	section, err := l.fullNode(w.Name).Split(written)
	if err != nil || w.DryRun {
		return err
	}
	return l.putObjects(w.Author, &section)
}

// deleteNode deletes another host from the fleet, even if it is down or has left. It also deletes what users have set on its Node.
func (l *loop) deleteNode(w api.Write) error {
	if w.Name == l.node.Name {
		return apierrors.NewForbidden(nodes.Resource, w.Name, fmt.Errorf("a host does not delete itself: ask another host, or use picket leave on %s", w.Name))
	}
	if err := l.checkWritable(anyKey); err != nil {
		return apierrors.NewForbidden(nodes.Resource, w.Name, err)
	}
	if w.DryRun {
		return nil
	}
	if err := l.fleet.deleteHost(w.Name); err != nil {
		return err
	}
	key := objects.Key(manifest.Ref{Kind: manifest.KindNode, Name: w.Name})
	if o, ok := l.store.Get(key); ok && !o.Deleted {
		if err := l.commit([]cluster.Write{{Key: key, Deleted: true, Author: w.Author}}); err != nil {
			return err
		}
	}
	l.refreshMembers()
	return nil
}

// anyKey is the key of no object. It stands for all those that any door may write.
const anyKey = ""

// checkWritable returns an error if this host may not write an object now.
func (l *loop) checkWritable(key string) error {
	why := cmp.Or(l.removedReason, l.outdatedReason)
	if _, own := nodes.OfKey(key); !own && why != "" {
		return &cluster.NotPermittedError{Reason: "nothing can be written here: " + why}
	}
	return checkPermitted(cluster.Signer{Node: l.node.Name, Door: l.fleet.selfIsDoor()}, key)
}

// memberNames returns the sorted names of the hosts that count, including this one.
func (l *loop) memberNames() []string {
	names := []string{l.node.Name}
	for name, m := range l.members {
		if name != l.node.Name && m.Listed && m.State == cluster.RosterMember {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// reportTask is the next comparison of this host's Report with the stored one.
func (l *loop) reportTask() task { return task{l.nextReport, l.saveReport} }

// membersTask is the next reading of the list of members.
func (l *loop) membersTask() task { return task{l.nextMemberRefresh, l.refreshMembers} }

// gossipChanged schedules a reading of the list of members.
func (l *loop) gossipChanged() { l.refreshMembersBy(l.refreshPace.nextRun(l.now())) }
