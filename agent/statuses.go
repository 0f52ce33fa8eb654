package agent

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/nodes"
	"github.com/picketd/picket/cluster"
)

// This file handles the statuses that other hosts report for DaemonSets. The DaemonSets' own status is made from them.

// statusesChanged handles the statuses that have arrived, or a part of them if there are many.
func (l *loop) statusesChanged() {
	for _, st := range l.fleet.statuses.TakeNews() {
		if st.Unit == nodes.StatusUnit {
			l.applyHostStatus(l.nodeEntry(st.Node))
			continue
		}
		if err := l.applyStatus(st); err != nil {
			l.log.Warn("what another host says is not understood", "host", st.Node, "daemonset", st.Unit, "error", err)
		}
	}
}

// applyHostStatus handles what a host reports about itself.
func (l *loop) applyHostStatus(n *nodes.Node) {
	before := n.Ready().Status
	l.publishNode(n)
	if n.Ready().Status != before {
		n.ReadyAt = l.now()
		for _, d := range l.entries {
			d.statusStale = d.statusStale || d.classes.count[daemonset.ClassTroubled]+d.classes.count[daemonset.ClassPending] > 0
			if d.isPending() {
				d.planSoon(l.now())
			}
		}
	}
}

func (l *loop) applyStatus(st cluster.Status) error {
	namespace, name, ok := strings.Cut(st.Unit, "/")
	if !ok {
		return fmt.Errorf("%q is no DaemonSet", st.Unit)
	}
	unit := types.NamespacedName{Namespace: namespace, Name: name}
	d, known := l.entries[unit]
	if known {
		d.peers.invalidate(st.Node)
	}
	if len(st.Body) == 0 {
		if known {
			l.classifyHost(d, st.Node)
			l.otherPods.StatusChanged(unit, st.Node)
		}
		return nil
	}
	s, err := daemonset.DecodeStatus(st.Body)
	if err != nil {
		return err
	}
	s.Node = st.Node
	d = l.entryOf(unit)
	l.classifyAs(d, st.Node, s, true)
	l.otherPods.StatusChanged(unit, st.Node)
	return nil
}

// aggregateStatus computes the DaemonSet's status from the statuses of all hosts.
func (l *loop) aggregateStatus(d *entry) {
	d.statusStale = false
	if d.object == nil {
		return
	}
	if d.classes.count[daemonset.ClassPending] > 0 {
		l.refreshPeers(d)
	} else {
		d.peers = peerCache{}
	}
	words := l.appendNotable(d, l.aggregateBuffer[:0])
	if l.aggregateBuffer = words; d.peers.byHost == nil {
		l.aggregateBuffer = nil
	}
	rest := daemonset.Rest{
		Done: d.classes.count[daemonset.ClassDone], Away: d.classes.count[daemonset.ClassAway],
		Revision: currentRevision(d.revisions), Latest: d.classes.latest, Course: l.courseOf(d),
	}
	status, at := daemonset.SumWith(d.object, words, rest)
	l.wavesAt.set(types.NamespacedName{Namespace: d.object.Namespace, Name: d.object.Name}, at)
	if !reflect.DeepEqual(status, d.object.Status) {
		d.object.Status = status
		l.publishDaemonSet(d)
	}
}

// appendNotable appends the statuses that need attention, after this host's own.
func (l *loop) appendNotable(d *entry, to []daemonset.Status) []daemonset.Status {
	own := l.statusOf(d, l.node.Name)
	own.Node = l.node.Name // it is empty until this host has planned
	to = append(slices.Grow(to, 2+int(d.classes.count[daemonset.ClassTroubled]+d.classes.count[daemonset.ClassPending])), own)
	for number, class := range d.classes.byNumber {
		if class >= daemonset.ClassTroubled {
			to = append(to, l.statusOf(d, l.hostNames[number]))
		}
	}
	return to
}

// decisiveStatuses returns the statuses that show how an update has gone. Of the hosts that need no attention it returns only enough to
// outnumber all others.
func (l *loop) decisiveStatuses(d *entry) []daemonset.Status {
	l.refreshClasses(d)
	telling := l.appendNotable(d, nil)
	enough := 2 * len(telling)
	for _, wanted := range []daemonset.Class{daemonset.ClassDone, daemonset.ClassAway} {
		for number, class := range d.classes.byNumber {
			if class == wanted && len(telling) < enough {
				telling = append(telling, l.statusOf(d, l.hostNames[number]))
			}
		}
	}
	return telling
}

// statusesOf returns the statuses of all hosts for a DaemonSet, sorted by host.
func (l *loop) statusesOf(d *entry) []daemonset.Status {
	names := l.memberNames()
	words := make([]daemonset.Status, 0, len(names))
	for _, name := range names {
		word := l.statusOf(d, name)
		word.Node = name // this host's own is empty until it has planned
		words = append(words, word)
	}
	return words
}

// statusOf returns a host's status for a DaemonSet, with what this host knows about that host.
func (l *loop) statusOf(d *entry, name string) daemonset.Status {
	if name == l.node.Name {
		if !l.adopted {
			return daemonset.Status{Node: name, Unheard: true, Silent: "containerd does not answer here", SilentSince: l.status.Since}
		}
		own := d.ownStatus
		own.Late = l.isLate(d, own)
		return own
	}
	kept, ok := d.peers.byHost[name]
	if !ok || d.peers.stale[name] {
		kept.Status, _ = l.peerStatus(d, name)
	}
	kept.Status.Late = l.isLate(d, kept.Status)
	return kept.Status
}

// peerStatus returns the last status of another host for a DaemonSet, with what is known about that host. told is false if there is none that this
// release can read.
func (l *loop) peerStatus(d *entry, name string) (status daemonset.Status, told bool) {
	status, told = l.reportedStatus(d, name)
	status = l.withLiveness(status, name)
	status.Unheard = status.Generation < d.object.Generation
	if n, ok := l.nodes[name]; ok && status.Unheard && status.Silent == "" && n.Ready().Status == corev1.ConditionFalse {
		status.Silent, status.SilentSince = n.Ready().Message, n.Ready().LastTransitionTime.Time // until it knows what runs there, it decides nothing
	}
	return status, told
}

// isLate reports whether a host that is alive has had enough time, but has not acknowledged the current version or has no available
// pod.
func (l *loop) isLate(d *entry, word daemonset.Status) bool {
	at := d.changedAt.Add(lateAfter)
	switch {
	case word.Silent != "", !word.Unheard && (word.Available || word.Updating || !word.Placed):
		return false
	case l.now().Before(at):
		d.wakeUpBy(at)
		return false
	}
	return true
}

// withLiveness returns a host's status. If the host is not alive, withLiveness adds since when.
func (l *loop) withLiveness(word daemonset.Status, name string) daemonset.Status {
	word.Node = name
	if m := l.members[name]; !m.Alive {
		word.Silent, word.SilentSince = unreachableSince(m), m.Since
	}
	return word
}

// revisionsOf returns the revisions of a DaemonSet's pods on all hosts, as far as this host knows. The history must keep them.
func (l *loop) revisionsOf(unit types.NamespacedName) []string {
	running := l.pods.RevisionsOf(unit)
	if d, ok := l.entries[unit]; ok {
		for _, node := range l.rosterNames {
			if node == l.node.Name {
				continue // its own are those of its pods
			}
			if word, told := l.reportedStatus(d, node); told && !slices.Contains(running, word.Revision) {
				running = append(running, word.Revision)
			}
		}
	}
	return running
}
