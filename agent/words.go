package agent

import (
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/cluster"
)

// words is what this host knows of the others for one DaemonSet. While that is updated, each plan and each sum reads it all: then it is kept,
// and only what has changed is made again. In a large fleet it takes megabytes.
type words struct {
	of    map[string]daemonset.Word // by host; nil if it is not kept
	peers map[string]daemonset.Peer // what the rule of updates reads of them
	stale map[string]bool           // the hosts whose word has to be made again
	quiet map[string]bool
}

// changed notes that something about a host has changed.
func (w *words) changed(node string) {
	if w.of != nil {
		w.stale[node] = true
	}
}

// othersOf returns the words of the other hosts that are members of the fleet, and what the rule of updates reads of them. With
// waves, it includes reaped hosts.
func (l *loop) othersOf(d *daemonSet) (map[string]daemonset.Word, map[string]daemonset.Peer) {
	quiet := l.fleet.quiet()
	for _, changed := range []map[string]bool{d.words.quiet, quiet} {
		for node := range changed {
			d.words.changed(node)
		}
	}
	d.words.quiet = quiet
	l.renewWords(d)
	all, peers := d.words.of, d.words.peers
	if d.classes.count[daemonset.ClassPending] == 0 {
		d.words = words{}
	}
	return all, peers
}

// renewWords makes the words again that are out of date.
func (l *loop) renewWords(d *daemonSet) {
	w := &d.words
	if w.of == nil {
		w.of, w.peers, w.stale = make(map[string]daemonset.Word, len(l.roster)), make(map[string]daemonset.Peer, len(l.roster)), map[string]bool{}
		for node := range l.roster {
			l.renewWord(d, node)
		}
		return
	}
	stale := w.stale
	w.stale = map[string]bool{}
	for node := range stale {
		l.renewWord(d, node)
	}
}

func (l *loop) renewWord(d *daemonSet, node string) {
	e, listed := l.roster[node]
	reaped := e.Out && len(d.waves) > 0 && l.members[node].State <= cluster.RosterReaped
	if !listed || e.Out && !reaped || node == l.node.Name {
		delete(d.words.of, node)
		delete(d.words.peers, node)
		return
	}
	status, told := l.heardOf(d, node)
	word := daemonset.Word{Status: status, Told: told, Failed: reaped || !l.members[node].Alive, Quiet: d.words.quiet[node], Reaped: reaped}
	word.Failed = word.Failed || status.Unheard && l.notReady(node, d)
	if len(d.waves) > 0 {
		word.Wave = l.waveOf(d, node)
	}
	d.words.of[node], d.words.peers[node] = word, word.Peer(currentRevision(d.revisions))
}
