package progress

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/cluster"
)

// PeersOf returns the statuses of the other members of the fleet, and the part of them that the update rule reads. With waves and for a Job,
// it includes reaped hosts.
func (m *Manager) PeersOf(d *specs.Entry) (map[string]daemonset.PeerStatus, map[string]daemonset.Peer) {
	m.refreshPeers(d)
	all, peers := d.Peers.ByHost, d.Peers.Peers
	if d.Classes.Count[daemonset.ClassPending] == 0 {
		d.Peers.Clear()
	}
	return all, peers
}

func (m *Manager) refreshPeers(d *specs.Entry) {
	w := &d.Peers
	if w.ByHost == nil {
		w.ByHost, w.Peers, w.Stale = make(map[string]daemonset.PeerStatus, len(m.hosts.Roster)), make(map[string]daemonset.Peer, len(m.hosts.Roster)), map[string]bool{}
		w.Waves = map[string]uint{}
		for node := range m.hosts.Roster {
			m.refreshPeer(d, node)
		}
		return
	}
	stale := w.Stale
	w.Stale = map[string]bool{}
	for node := range stale {
		m.refreshPeer(d, node)
	}
}

func (m *Manager) refreshPeer(d *specs.Entry, node string) {
	e, listed := m.hosts.Roster[node]
	reaped := e.Out && (len(d.Waves) > 0 || d.Job != nil) && m.hosts.Members[node].State <= cluster.RosterReaped
	if !listed || e.Out && !reaped || node == m.Node.Name {
		delete(d.Peers.ByHost, node)
		delete(d.Peers.Peers, node)
		return
	}
	status, reported := m.peerStatus(d, node)
	peer := daemonset.PeerStatus{Status: status, Told: reported, Failed: reaped || !m.hosts.Members[node].Alive, Reaped: reaped}
	peer.Failed = peer.Failed || m.IsUnresponsive(d, node) || status.Unheard && m.isLongNotReady(node, d)
	if len(d.Waves) > 0 {
		if d.Peers.Waves[node] == 0 {
			d.Peers.Waves[node] = m.WaveOf(d, node)
		}
		peer.Wave = d.Peers.Waves[node]
	}
	d.Peers.ByHost[node], d.Peers.Peers[node] = peer, peer.Peer(specs.CurrentRevision(d.Revisions))
}

// isLongNotReady reports whether a host has not been ready for LateAfter, usually because its containerd is unreachable. Such a host plans
// nothing until it has listed its containers.
func (m *Manager) isLongNotReady(node string, d *specs.Entry) bool {
	n, ok := m.hosts.Nodes[node]
	if !ok || n.Ready().Status != corev1.ConditionFalse {
		return false
	}
	since := n.ReadyAt.Add(LateAfter)
	if m.Now().Before(since) {
		d.WakeUpBy(since)
		d.Peers.Invalidate(node)
		return false
	}
	return true
}
