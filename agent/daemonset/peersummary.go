package daemonset

import (
	"time"

	"github.com/picketd/picket/internal/protocol/trial"
)

// peerSummary is all that an attempt knows about the other hosts.
type peerSummary struct {
	// unknown: a reachable peer has no status here, as after a restart of the agent. The other fields may then be incomplete.
	unknown bool
	// updating: a host has yet to be updated. Hosts that the update skips do not count.
	updating bool
	// runsElsewhere: the current version is available on another host. mayRunElsewhere: a host may be about to report that.
	runsElsewhere, mayRunElsewhere bool
	// hasWitness: a host tries the revision, and its pod was stable before. witnessPassed: such a host has completed its soak time.
	hasWitness, witnessPassed bool
	// hasLaterWaves: some host is outside the first wave.
	hasLaterWaves bool
	// newPods have the current revision, and the update has not reached oldPods.
	newPods, oldPods podCount
	// oldPodIsDown: one of the failing oldPods is not ready now.
	oldPodIsDown bool
	// working counts the reachable hosts whose pod works. hasBystander: one of them takes no turn together with this host.
	working      int
	hasBystander bool
	// recheck is when the counts of oldPods change without a new status; zero if they do not.
	recheck time.Time
}

// podCount counts pods, and those among them that have failed or were disrupted. A new pod counts as disrupted from the second time.
type podCount struct{ all, failing, disrupted int }

// isShare reports whether n pods are one in failureShare.
func (c podCount) isShare(n int) bool { return n*failureShare >= c.all }

// oldPodsState is the state of the pods that the update has not reached.
type oldPodsState uint8

const (
	oldPodsWork    oldPodsState = iota // or there are none
	oldPodsMayFail                     // they were disrupted, or the first has failed
	oldPodsFail
)

// oldPodsState needs several failures: the status of a host without an agent looks healthy until the host is unreachable.
func (s *peerSummary) oldPodsState() oldPodsState {
	c := s.oldPods
	enough := func(n int) bool { return n > 0 && n >= min(c.all, 2) && c.isShare(n) }
	switch {
	case enough(c.failing):
		return oldPodsFail
	case enough(c.failing + c.disrupted), c.failing > 0 && c.isShare(c.failing):
		return oldPodsMayFail
	}
	return oldPodsWork
}

// isFailingShare reports whether one in failureShare of the new pods is failing. The arguments describe this host's pod.
func (s *peerSummary) isFailingShare(isNew, isFailing bool) bool {
	c := podCount{all: s.newPods.all + int(oneIf(isNew))}
	return c.isShare(s.newPods.failing + int(oneIf(isFailing)))
}

// summarizePeers reads the statuses on the first call. Most plans need no summary.
func (p *planner) summarizePeers() *peerSummary {
	if p.summary != nil {
		return p.summary
	}
	sum, v := &peerSummary{}, &p.view
	wave := p.ownWave()
	needsOwnWitness := wave == 1 || p.ownWaveSpec().isGate() // the wave delays the next wave
	for node, peer := range p.others {
		s := &peer.Status
		if v.Common.isCounted(node) {
			sum.unknown = sum.unknown || !peer.Told && !peer.Failed
			sum.updating = sum.updating || s.isPending()
			if s.isWitness() && (!needsOwnWitness || peer.Wave == wave) {
				sum.hasWitness = true
				sum.witnessPassed = sum.witnessPassed || v.isDone(s) && s.Code == CodeNone
			}
		}
		if !peer.Reaped {
			sum.hasLaterWaves = sum.hasLaterWaves || peer.Wave != 1
			sum.addNewPod(v, s)
		}
		if !peer.Failed {
			if s.works() {
				sum.working++
				sum.hasBystander = sum.hasBystander || s.Updated || peer.Wave != wave
			}
			sum.addProof(v, &peer)
			sum.addOldPod(v, s, p.now)
		}
	}
	p.summary = sum
	return sum
}

// addProof ignores a relabeled pod, which has not tried the revision.
func (s *peerSummary) addProof(v *View, peer *PeerStatus) {
	switch status := &peer.Status; {
	case !peer.Told:
		s.mayRunElsewhere = true
	case status.isAvailableWherePlaced() && !status.Kept:
		s.mayRunElsewhere = s.mayRunElsewhere || status.Revision == v.Revision
		s.runsElsewhere = s.runsElsewhere || v.isDone(status)
	}
}

func (s *peerSummary) addNewPod(v *View, status *Status) {
	if v.hasReached(status) && status.hasNewPod() {
		s.newPods.all++
		s.newPods.failing += int(oneIf(status.Verdict.isFailure()))
		s.newPods.disrupted += int(oneIf(status.Verdict != verdictNone && status.Trial.Disruptions > 1))
	}
}

func (s *peerSummary) addOldPod(v *View, status *Status, now time.Time) {
	if !v.isUnaffected(status) || !status.keepsPod() {
		return
	}
	hasPassed := func(t time.Time) bool {
		if now.Before(t) {
			s.recheck = earliest(s.recheck, t)
		}
		return !now.Before(t)
	}
	s.oldPods.all++
	switch {
	case status.crashes() || !status.Ready && hasPassed(status.Since.Add(probationTime)):
		s.oldPods.failing++
		s.oldPodIsDown = s.oldPodIsDown || !status.Ready
	case status.Trial.Health.Has(trial.Routine):
	case !status.Ready || !hasPassed(status.LastRestart.Add(minWatchTime)):
		s.oldPods.disrupted++
	}
}

// hasReached reports whether the host's pod has the current revision.
func (v *View) hasReached(s *Status) bool { return s.Updated && s.Revision == v.Revision }

// isDone reports whether the host has reported for the current version that its pod is updated and available.
func (v *View) isDone(s *Status) bool { return !isBehind(v.DaemonSet, s) && s.Updated && s.Available }

// isUnaffected reports whether neither this update nor an earlier one explains the state of the host's pod.
func (v *View) isUnaffected(s *Status) bool {
	return !s.Updating && !v.hasReached(s) && !v.failsOwnTrial(s)
}

// failsOwnTrial reports whether an earlier update broke an old pod: its revision has failed, or it is failing and has not been proven.
func (v *View) failsOwnTrial(s *Status) bool {
	return s.Verdict == verdictFailed || s.Verdict == verdictFailing && s.Revision != v.Fallback
}

// keepsPod reports whether the host has a pod that is meant to stay.
func (s *Status) keepsPod() bool { return s.hasPlacedPod() && !s.Terminating }

// isPending reports whether the host is in its turn, or will get one.
func (s *Status) isPending() bool { return s.Updating || s.isOld() && !s.cannotUpdate() }

// isWitness reports whether the host can show whether the revision works.
func (s *Status) isWitness() bool { return s.triesRevision() && !s.wasUnstable() }

func (s *Status) triesRevision() bool { return s.Placed && !s.Kept && !s.cannotUpdate() }

// wasUnstable reports whether the host's pod is or was unstable for another reason than an update.
func (s *Status) wasUnstable() bool {
	return s.Trial.WasUnstable || s.crashes() && !s.Verdict.isFailure()
}

// crashes reports whether the host's pod is unstable, other than by its routine.
func (s *Status) crashes() bool { return s.Unstable && !s.Trial.Health.Has(trial.Routine) }
