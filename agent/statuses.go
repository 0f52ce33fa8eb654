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
			l.hearHost(l.nodeNamed(st.Node))
			continue
		}
		if err := l.hearStatus(st); err != nil {
			l.log.Warn("what another host says is not understood", "host", st.Node, "daemonset", st.Unit, "error", err)
		}
	}
}

// hearHost handles what a host reports about itself.
func (l *loop) hearHost(n *nodes.Node) {
	before := n.Ready().Status
	l.publishNode(n)
	if n.Ready().Status != before {
		n.ReadyAt = l.now()
		for _, d := range l.daemonSets {
			d.statusStale = d.statusStale || d.classes.count[daemonset.ClassTroubled]+d.classes.count[daemonset.ClassPending] > 0
			if d.isPending() {
				d.planSoon(l.now())
			}
		}
	}
}

func (l *loop) hearStatus(st cluster.Status) error {
	namespace, name, ok := strings.Cut(st.Unit, "/")
	if !ok {
		return fmt.Errorf("%q is no DaemonSet", st.Unit)
	}
	unit := types.NamespacedName{Namespace: namespace, Name: name}
	d, known := l.daemonSets[unit]
	if known {
		d.words.changed(st.Node)
	}
	if len(st.Body) == 0 {
		if known {
			l.classify(d, st.Node)
			l.otherPods.StatusChanged(unit, st.Node)
		}
		return nil
	}
	s, err := daemonset.DecodeStatus(st.Body)
	if err != nil {
		return err
	}
	s.Node = st.Node
	d = l.daemonSet(unit)
	l.classifyAs(d, st.Node, s, true)
	l.otherPods.StatusChanged(unit, st.Node)
	return nil
}

// sum computes the DaemonSet's status from the statuses of all hosts.
func (l *loop) sum(d *daemonSet) {
	d.statusStale = false
	if d.object == nil {
		return
	}
	if d.classes.count[daemonset.ClassPending] > 0 {
		l.renewWords(d)
	} else {
		d.words = words{}
	}
	words := l.notable(d, l.toSum[:0])
	if l.toSum = words; d.words.of == nil {
		l.toSum = nil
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

// notable appends the statuses that need attention, after this host's own.
func (l *loop) notable(d *daemonSet, to []daemonset.Status) []daemonset.Status {
	own := l.statusOf(d, l.node.Name)
	own.Node = l.node.Name // it is empty until this host has planned
	to = append(slices.Grow(to, 2+int(d.classes.count[daemonset.ClassTroubled]+d.classes.count[daemonset.ClassPending])), own)
	for number, class := range d.classes.of {
		if class >= daemonset.ClassTroubled {
			to = append(to, l.statusOf(d, l.names[number]))
		}
	}
	return to
}

// tellingStatuses returns the statuses that show how an update has gone. Of the hosts that need no attention it returns only enough to
// outnumber all others.
func (l *loop) tellingStatuses(d *daemonSet) []daemonset.Status {
	l.freshen(d)
	telling := l.notable(d, nil)
	enough := 2 * len(telling)
	for _, wanted := range []daemonset.Class{daemonset.ClassDone, daemonset.ClassAway} {
		for number, class := range d.classes.of {
			if class == wanted && len(telling) < enough {
				telling = append(telling, l.statusOf(d, l.names[number]))
			}
		}
	}
	return telling
}

// statusesOf returns the statuses of all hosts for a DaemonSet, sorted by host.
func (l *loop) statusesOf(d *daemonSet) []daemonset.Status {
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
func (l *loop) statusOf(d *daemonSet, name string) daemonset.Status {
	if name == l.node.Name {
		if !l.adopted {
			return daemonset.Status{Node: name, Unheard: true, Silent: "containerd does not answer here", SilentSince: l.status.Since}
		}
		own := d.own
		own.Late = l.isLate(d, own)
		return own
	}
	kept, ok := d.words.of[name]
	if !ok || d.words.stale[name] {
		kept.Status, _ = l.heardOf(d, name)
	}
	kept.Status.Late = l.isLate(d, kept.Status)
	return kept.Status
}

// heardOf returns the last status of another host for a DaemonSet, with what is known about that host. told is false if there is none that this
// release can read.
func (l *loop) heardOf(d *daemonSet, name string) (status daemonset.Status, told bool) {
	status, told = l.toldBy(d, name)
	status = l.asHeard(status, name)
	status.Unheard = status.Generation < d.object.Generation
	if n, ok := l.nodes[name]; ok && status.Unheard && status.Silent == "" && n.Ready().Status == corev1.ConditionFalse {
		status.Silent, status.SilentSince = n.Ready().Message, n.Ready().LastTransitionTime.Time // until it knows what runs there, it decides nothing
	}
	return status, told
}

// isLate reports whether a host that is alive has had enough time, but has not acknowledged the current version or has no available
// pod.
func (l *loop) isLate(d *daemonSet, word daemonset.Status) bool {
	at := d.changed.Add(meetWithin)
	switch {
	case word.Silent != "", !word.Unheard && (word.Available || word.Updating || !word.Placed):
		return false
	case l.now().Before(at):
		d.wakeUpBy(at)
		return false
	}
	return true
}

// asHeard returns a host's status. If the host is not alive, asHeard adds since when.
func (l *loop) asHeard(word daemonset.Status, name string) daemonset.Status {
	word.Node = name
	if m := l.members[name]; !m.Alive {
		word.Silent, word.SilentSince = silence(m), m.Since
	}
	return word
}

// revisionsOf returns the revisions of a DaemonSet's pods on all hosts, as far as this host knows. The history must keep them.
func (l *loop) revisionsOf(unit types.NamespacedName) []string {
	running := l.pods.RevisionsOf(unit)
	if d, ok := l.daemonSets[unit]; ok {
		for _, node := range l.rosterNames {
			if node == l.node.Name {
				continue // its own are those of its pods
			}
			if word, told := l.toldBy(d, node); told && !slices.Contains(running, word.Revision) {
				running = append(running, word.Revision)
			}
		}
	}
	return running
}
