package cluster

import (
	"slices"
	"time"

	"github.com/picketd/picket/cluster/internal/overlay"
)

// fleetSize counts the other hosts that gossip, and how many of them are in the roster.
type fleetSize struct{ alive, listed int }

// neighbours returns this host's current neighbours, and schedules a comparison with new ones.
func (s *scheduler) neighbours() []string {
	epoch := s.config.Membership.epoch.Load()
	s.mu.Lock()
	near, computedEpoch, until, known := s.neighbourNames, s.neighboursEpoch, s.neighboursUntil, s.rosterVersion
	s.mu.Unlock()
	if computedEpoch == epoch+1 || time.Now().Before(until) {
		return near
	}
	roster := s.roster.Version()
	if roster != known {
		s.refreshSets(false)
	}
	members := s.liveMembers()
	otherHosts := max(s.config.Membership.members.aliveCount()-1, len(members)) // with those whose notices have not arrived yet
	near, inTree := overlay.Neighbours(s.config.Node, members)
	s.mu.Lock()
	defer s.mu.Unlock()
	if size := (fleetSize{alive: otherHosts, listed: len(members)}); size != s.size {
		s.size, s.resizedAt = size, time.Now()
	}
	s.resetFailures()
	s.pace, s.rosterVersion = paceOf(otherHosts), roster
	s.neighboursUntil = time.Now().Add(s.pace.neighbours)
	if slices.Equal(near, s.neighbourNames) || s.allowNewNeighbours(otherHosts) {
		s.setNeighbours(near, inTree)
		s.neighboursEpoch = epoch + 1 // 0 means never computed
	}
	return s.neighbourNames
}

// allowNewNeighbours reports whether the neighbours may change now. Each host that joins or fails changes the neighbours of many hosts, and
// each new neighbour costs a handshake and a comparison. So in a large fleet the pause after a change doubles while changes continue. Under
// overload the neighbours change only when the membership has settled. The caller holds mu.
func (s *scheduler) allowNewNeighbours(otherHosts int) bool {
	since := time.Since(s.changedAt)
	switch {
	case len(s.neighbourNames) == 0 && s.roster.IsDoor(s.config.Node): // users' writes wait for its first comparison
	case s.config.Membership.joins.isGathering():
		return false
	case s.isUnsettled() && since < maxChangePause+settleTime+s.config.Membership.overload.patience():
		return false
	case otherHosts <= smallFleet || len(s.neighbourNames) == 0:
		s.changePause = 0
	case since < s.changePause:
		return false
	case since < 2*(s.changePause+s.pace.neighbours):
		s.changePause = min(2*s.changePause+s.pace.neighbours, maxChangePause)
	default:
		s.changePause = 0
	}
	s.changedAt = time.Now()
	return true
}

// isUnsettled reports whether hosts of a large fleet have just joined or failed, and there is overload or the notices of many hosts are
// still missing. The caller holds mu.
func (s *scheduler) isUnsettled() bool {
	wait := s.config.Membership.joins.pause()
	if unlisted := s.size.alive - s.size.listed; unlisted > smallFleet/2 {
		wait = settleTime
	}
	return (s.size.alive > smallFleet && time.Since(s.resizedAt) < wait) || s.config.Membership.joins.isGathering()
}

// setNeighbours schedules a comparison with each new neighbour. The caller holds mu.
func (s *scheduler) setNeighbours(near []string, inTree int) {
	for _, node := range near {
		if !slices.Contains(s.neighbourNames, node) {
			s.stateOf(node).reset(time.Now())
			s.wake()
		}
	}
	next, _ := overlay.Ring(s.config.Node, near)
	s.ringNext.Store(&next)
	s.config.Peers.pools.setNeighbours(near)
	s.neighbourNames, s.treeNeighbours = near, inTree
}

// ringNeighbours returns the neighbours that are not neighbours in the tree. The caller holds mu.
func (s *scheduler) ringNeighbours() []string { return s.neighbourNames[s.treeNeighbours:] }

func (s *scheduler) isOnlyOnRing(node string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Contains(s.ringNeighbours(), node)
}

// neighboursDue reports whether the Membership has changed since the neighbours were computed, and when they are computed again.
func (s *scheduler) neighboursDue() (at time.Time, stale bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.neighboursUntil, s.neighboursEpoch != s.config.Membership.epoch.Load()+1
}
