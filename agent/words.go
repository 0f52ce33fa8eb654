package agent

import (
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/cluster"
)

// peerCache is what this host knows of the others for one DaemonSet. While that is updated, each plan and each sum reads it all: then it is kept,
// and only what has changed is made again. In a large fleet it takes megabytes.
type peerCache struct {
	byHost map[string]daemonset.Word // by host; nil if it is not kept
	peers  map[string]daemonset.Peer // what the rule of updates reads of them
	stale  map[string]bool           // the hosts whose word has to be made again
	quiet  map[string]bool
}

// invalidate notes that something about a host has changed.
func (w *peerCache) invalidate(node string) {
	if w.byHost != nil {
		w.stale[node] = true
	}
}

// peersOf returns the words of the other hosts that are members of the fleet, and what the rule of updates reads of them. With
// waves, it includes reaped hosts.
func (l *loop) peersOf(d *entry) (map[string]daemonset.Word, map[string]daemonset.Peer) {
	quiet := l.fleet.quietHosts()
	for _, changed := range []map[string]bool{d.peers.quiet, quiet} {
		for node := range changed {
			d.peers.invalidate(node)
		}
	}
	d.peers.quiet = quiet
	l.refreshPeers(d)
	all, peers := d.peers.byHost, d.peers.peers
	if d.classes.count[daemonset.ClassPending] == 0 {
		d.peers = peerCache{}
	}
	return all, peers
}

// refreshPeers makes the words again that are out of date.
func (l *loop) refreshPeers(d *entry) {
	w := &d.peers
	if w.byHost == nil {
		w.byHost, w.peers, w.stale = make(map[string]daemonset.Word, len(l.roster)), make(map[string]daemonset.Peer, len(l.roster)), map[string]bool{}
		for node := range l.roster {
			l.refreshPeer(d, node)
		}
		return
	}
	stale := w.stale
	w.stale = map[string]bool{}
	for node := range stale {
		l.refreshPeer(d, node)
	}
}

func (l *loop) refreshPeer(d *entry, node string) {
	e, listed := l.roster[node]
	reaped := e.Out && len(d.waves) > 0 && l.members[node].State <= cluster.RosterReaped
	if !listed || e.Out && !reaped || node == l.node.Name {
		delete(d.peers.byHost, node)
		delete(d.peers.peers, node)
		return
	}
	status, told := l.peerStatus(d, node)
	word := daemonset.Word{Status: status, Told: told, Failed: reaped || !l.members[node].Alive, Quiet: d.peers.quiet[node], Reaped: reaped}
	word.Failed = word.Failed || status.Unheard && l.isLongNotReady(node, d)
	if len(d.waves) > 0 {
		word.Wave = l.waveOf(d, node)
	}
	d.peers.byHost[node], d.peers.peers[node] = word, word.Peer(currentRevision(d.revisions))
}
