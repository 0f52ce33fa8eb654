package daemonset

import (
	"time"

	"github.com/picketd/picket/internal/protocol/trial"
	"github.com/picketd/picket/internal/spec/failureshare"
	"github.com/picketd/picket/internal/spec/protect"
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
	// hasLaterWaves: some host is outside the first wave. reachesLaterWaves: such a host is reachable.
	hasLaterWaves, reachesLaterWaves bool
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
	switch {
	case failureshare.IsOutage(c.failing, c.all):
		return oldPodsFail
	case failureshare.IsOutage(c.failing+c.disrupted, c.all), failureshare.MayBeOutage(c.failing, c.all):
		return oldPodsMayFail
	}
	return oldPodsWork
}

// isFailingShare reports whether so many new pods are failing that the update halts. The arguments describe this host's pod.
func (s *peerSummary) isFailingShare(isNew, isFailing bool) bool {
	failing := s.newPods.failing + int(oneIf(isFailing))
	all := s.newPods.all + int(oneIf(isNew))
	return failureshare.HaltsUpdate(failing, all)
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
		isInOwnWave := peer.Wave == wave
		if v.Common.isCounted(node) {
			sum.addProgress(&peer)
			if isInOwnWave || !needsOwnWitness {
				sum.addWitness(v, s)
			}
		}
		if !peer.Reaped {
			sum.hasLaterWaves = sum.hasLaterWaves || peer.Wave != 1
			sum.addNewPod(v, s)
		}
		if !peer.Failed {
			sum.reachesLaterWaves = sum.reachesLaterWaves || peer.Wave != 1
			sum.addWorkingPod(s, isInOwnWave)
			sum.addProof(v, &peer)
			sum.addOldPod(v, s, p.now)
		}
	}
	p.summary = sum
	return sum
}

func (s *peerSummary) addProgress(peer *PeerStatus) {
	if !peer.Told && !peer.Failed {
		s.unknown = true
	}
	if peer.Status.isPending() {
		s.updating = true
	}
}

func (s *peerSummary) addWitness(v *View, status *Status) {
	if !status.isWitness() {
		return
	}
	s.hasWitness = true
	if v.isDone(status) && status.Code == CodeNone {
		s.witnessPassed = true
	}
}

func (s *peerSummary) addWorkingPod(status *Status, isInOwnWave bool) {
	if !status.works() {
		return
	}
	s.working++
	if status.Updated || !isInOwnWave {
		s.hasBystander = true
	}
}

// addProof ignores a relabeled pod, which has not tried the revision.
func (s *peerSummary) addProof(v *View, peer *PeerStatus) {
	status := &peer.Status
	switch {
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
	s.oldPods.all++
	// A pod that is not ready has failed after probationTime.
	failsAt := status.Since.Add(probationTime)
	staysDown := !status.Ready && !now.Before(failsAt)
	if status.crashes() || staysDown {
		s.oldPods.failing++
		s.oldPodIsDown = s.oldPodIsDown || !status.Ready
		return
	}
	if !status.Ready {
		s.recheck = earliest(s.recheck, failsAt)
	}
	// A restart counts as a disruption for protect.MinWatchTime.
	quietAt := status.LastRestart.Add(protect.MinWatchTime)
	switch {
	case status.Trial.Health.Has(trial.Routine): // its restarts are no disruptions
	case !status.Ready:
		s.oldPods.disrupted++
	case now.Before(quietAt):
		s.oldPods.disrupted++
		s.recheck = earliest(s.recheck, quietAt)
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
	failsUnproven := s.Verdict == verdictFailing && s.Revision != v.Fallback
	return s.Verdict == verdictFailed || failsUnproven
}

// keepsPod reports whether the host has a pod that is meant to stay.
func (s *Status) keepsPod() bool { return s.hasPlacedPod() && !s.Terminating }

// isPending reports whether the host is in its turn, or will get one.
func (s *Status) isPending() bool {
	if s.Updating {
		return true
	}
	return s.isOld() && !s.cannotUpdate()
}

// isWitness reports whether the host can show whether the revision works.
func (s *Status) isWitness() bool { return s.triesRevision() && !s.wasUnstable() }

func (s *Status) triesRevision() bool { return s.Placed && !s.Kept && !s.cannotUpdate() }

// wasUnstable reports whether the host's pod is or was unstable for another reason than an update.
func (s *Status) wasUnstable() bool {
	crashesOnItsOwn := s.crashes() && !s.Verdict.isFailure()
	return s.Trial.WasUnstable || crashesOnItsOwn
}

// crashes reports whether the host's pod is unstable, other than by its routine.
func (s *Status) crashes() bool { return s.Unstable && !s.Trial.Health.Has(trial.Routine) }
