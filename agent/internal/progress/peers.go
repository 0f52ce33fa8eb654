package progress

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// PeersOf returns the statuses of the other members of the fleet, and the part of them that the update rule reads. With waves and for a Job,
// it includes reaped hosts. It first refreshes the cached statuses, which requests a plan for when a host that is not ready counts as failed.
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
	includesReaped := len(d.Waves) > 0 || d.Job != nil
	reaped := e.Out && includesReaped && m.hosts.Members[node].State <= cluster.RosterReaped
	hasLeft := e.Out && !reaped
	if !listed || hasLeft || node == m.Node.Name {
		delete(d.Peers.ByHost, node)
		delete(d.Peers.Peers, node)
		return
	}
	status, reported := m.peerStatus(d, node)
	peer := daemonset.PeerStatus{Status: status, Told: reported, Failed: reaped || !m.hosts.Members[node].Alive, Reaped: reaped}
	peer.Failed = peer.Failed || m.IsUnresponsive(d, node)
	// A host without containerd plans nothing, so its status for the current version may never come.
	if !peer.Failed && status.Unheard {
		if m.isLongNotReady(node) {
			peer.Failed = true
		} else {
			m.awaitLongNotReady(d, node)
		}
	}
	if len(d.Waves) > 0 {
		if d.Peers.Waves[node] == 0 {
			d.Peers.Waves[node] = m.WaveOf(d, node)
		}
		peer.Wave = d.Peers.Waves[node]
	}
	d.Peers.ByHost[node], d.Peers.Peers[node] = peer, peer.Peer(specs.CurrentRevision(d.Revisions))
}

// isLongNotReady reports whether a host has not been ready for LateAfter, usually because its containerd is unreachable.
func (m *Manager) isLongNotReady(node string) bool {
	at, notReady := m.longNotReadyAt(node)
	return notReady && !m.Now().Before(at)
}

// awaitLongNotReady requests a plan for when isLongNotReady becomes true. The cached status of the host stays stale until then.
func (m *Manager) awaitLongNotReady(d *specs.Entry, node string) {
	at, notReady := m.longNotReadyAt(node)
	if notReady {
		d.WakeUpBy(at)
		d.Peers.Invalidate(node)
	}
}

// longNotReadyAt returns when a host has not been ready for LateAfter, or false unless the host reports that it is not ready.
func (m *Manager) longNotReadyAt(node string) (at time.Time, notReady bool) {
	n, ok := m.hosts.Nodes[node]
	if !ok || n.Ready().Status != corev1.ConditionFalse {
		return time.Time{}, false
	}
	return n.ReadyAt.Add(LateAfter), true
}
