package daemonset

// A pod is misscheduled if the DaemonSet no longer selects its host. With a NoSchedule taint, such a pod keeps running and is never updated.
// It is no evidence for or against any revision, and no update waits to replace it. See "Misscheduled pods" in docs/design/rollouts.md.

// hasPlacedPod reports whether the host has a pod that is not misscheduled.
func (s *Status) hasPlacedPod() bool { return s.Placed && s.HasPod }

func (s *Status) isAvailableWherePlaced() bool { return s.Placed && s.Available }

// hasNewPod reports whether the host's pod was created from the current revision, and counts as a trial of it.
func (s *Status) hasNewPod() bool { return s.Placed && s.Updated && !s.Kept }

// haltsUpdate reports whether the host is stuck in a way that counts.
func (s *Status) haltsUpdate() bool { return s.Placed && s.Stuck }

// placedPods returns this host's pods, unless they are misscheduled.
func (s *situation) placedPods() []Pod {
	if !s.placement.ShouldRun {
		return nil
	}
	return s.pods
}

// needsUpdate reports whether the update has yet to give the host its pod.
func (p Peer) needsUpdate() bool { return p.Placed && p.Old }

// othersNeedUpdate reports whether the update has yet to reach another host.
func (t Turn) othersNeedUpdate() bool {
	for _, p := range t.Peers {
		if p.needsUpdate() {
			return true
		}
	}
	return false
}

// hasPendingUpdate is Ruling.Pending without the misscheduled pods. Ruling.Pending itself includes them, because it decides when hosts
// acknowledge a view, on which all releases must agree.
func (p *planner) hasPendingUpdate() bool {
	if !p.ruling.Pending {
		return false
	}
	needsUpdate := p.own.Placed && p.own.Old
	return needsUpdate || p.rule.othersNeedUpdate()
}
