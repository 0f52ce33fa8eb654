package daemonset

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/picketd/picket/internal/protocol/trial"
)

// This file decides what a host does before its wave opens, and when a door writes the next stage. See stage.go.

// isWaveClosed reports whether this host's wave is not open.
func (p *planner) isWaveClosed() bool {
	return p.placement.ShouldRun && !p.view.Common.Stage.isOpen(p.ownWave())
}

// isHeldByWave reports whether this host abstains under the current view because its wave is not open. A host that is already in its turn,
// or is updated and has soaked, does not.
func (p *planner) isHeldByWave() bool {
	if p.Memory.Updating || !p.isWaveClosed() {
		return false
	}
	pod, alone := p.attempt.soleAvailablePod()
	return !alone || !p.isCurrent(pod) || p.isSoaking(pod)
}

// isGated reports whether another wave has to end before this host's wave begins. Until then the host does not get the new revision,
// whatever happens to its pod.
func (p *planner) isGated() bool {
	if !p.placement.ShouldRun {
		return false
	}
	// The revision would remove the pod, which only the last wave may do.
	if p.retained != "" {
		return true
	}
	return p.view.Common.Stage.isGated(p.ownWave()) && !p.needsNoWaves() && !p.skipsWave()
}

// skipsWave reports whether a host whose pod is down gets the revision now, because the canaries have passed and nobody holds the update.
func (p *planner) skipsWave() bool {
	stage := p.view.Common.Stage
	if !p.attempt.needsUpdate() || !stage.HasEnded(1) || p.isWithheld() {
		return false
	}
	next, _ := stage.currentWave()
	own := p.ownWave()
	return next <= own && !slices.ContainsFunc(p.view.Waves[next-1:own-1], func(w Wave) bool { return w.Hold })
}

// isWithheld reports whether the update is halted or paused. keptForRecovery and revisionToCreate follow the window.
func (p *planner) isWithheld() bool {
	return p.isPaused() || p.view.Common.Stage.Failed || p.isHaltedByPeer()
}

func (p *planner) isHaltedByPeer() bool {
	return p.Memory.Halted != "" || p.anyOther(func(s *Status) bool { return isStuck(p.view.DaemonSet, s) })
}

// needsNoWaves reports whether the revision was available on all hosts before, or a rollback replaces only pods of the failed revision.
// Any other old pod would get a change that no wave has released, such as a new Secret.
func (p *planner) needsNoWaves() bool {
	if p.view.Ran {
		return true
	}
	if !p.isRollback() {
		return false
	}
	failed := p.view.Update.From
	found := false
	for _, pod := range p.placedPods() {
		if !p.isCurrent(pod) && pod.Revision != failed {
			return false
		}
		found = found || pod.Revision == failed
	}
	for _, w := range p.others {
		old := w.Peer(p.view.Revision).needsUpdate()
		if old && w.Status.Revision != failed {
			return false
		}
		found = found || old
	}
	return found
}

// awaitsWave reports whether an update is in progress and the host's wave has not begun.
func (p *planner) awaitsWave() bool {
	if p.isGated() {
		return true
	}
	isNext := p.placement.ShouldRun && p.view.Common.Stage.isAhead(p.ownWave())
	return isNext && p.hasPendingUpdate() && !p.skipsWave()
}

// keptForRecovery reports whether an unavailable pod is kept so that it may recover. until is zero if only an event ends that.
func (p *planner) keptForRecovery(old Pod) (until time.Time, ok bool) {
	if p.Memory.Halted != "" || p.awaitsWindow() {
		return until, true
	}
	if !p.awaitsWave() {
		return until, false
	}
	// An update has just created the pod, it is not ready, and the host would create another revision now.
	isStarting := p.Memory.Updating && !old.Ready
	if isStarting && old.Revision != p.revisionToCreate() {
		return until, false
	}
	if p.isGated() {
		return until, true
	}
	// The host's wave is next, so the pod has the progress deadline. But each eviction would begin that deadline again for a pod that has
	// never worked. A restored pod has no watch that would show that it is new.
	isNew := p.Memory.Watch.covers(old) || p.isProtected()
	if isStarting && isNew {
		return until, false
	}
	until = p.deadlineAfter(old.unavailableSince())
	return until, !p.hasPassed(until)
}

// endGatedTurn ends the turn of a gated host that has returned to an earlier revision, if that pod has failed too. Only the host's
// wave can repair it then, and no wave begins while a host is in its turn.
func (p *planner) endGatedTurn() {
	live := p.livePods()
	if !p.attempt.hasDeadline() || len(live) != 1 || !p.keepsOldPod() {
		return
	}
	old := live[0]
	if p.isCurrent(old) {
		return
	}
	// The host has yet to return from the revision that it tried in its turn.
	if p.Memory.Updating && old.Revision != p.gatedRevision() {
		return
	}
	p.attempt.onGated(old)
}

// keepsOldPod reports whether the host may not try the current revision yet, so that no deadline may fail it.
func (p *planner) keepsOldPod() bool {
	if p.isGated() {
		return true
	}
	return p.isProtected() && p.awaitsWindow()
}

// isOverdue implements Turn.Overdue.
func (p *planner) isOverdue(node string) bool {
	s := p.others[node].Status
	return p.view.isDownForDeadline(&s, p.now) || s.isLeftBehind(p.hasSparePod())
}

// isDownForDeadline reports whether another host's pod has not been ready for the progress deadline.
func (v *View) isDownForDeadline(s *Status, now time.Time) bool {
	return s.hasUnreadyPod() && !now.Before(s.Since.Add(progressDeadline(v.DaemonSet)))
}

func (s *Status) hasUnreadyPod() bool { return s.HasPod && !s.Ready }

// hasSparePod reports whether a pod would still work if this host and its wave used the whole budget.
func (p *planner) hasSparePod() bool {
	peers := p.summarizePeers()
	return peers.hasBystander || peers.working >= p.rule.Budget(len(p.others)+1)
}

// isLeftBehind reports whether the waves before the host's own wave do not wait for its pod, because the update cannot have broken it.
// hasSpare: a pod would still work after the next turn has begun.
func (s *Status) isLeftBehind(hasSpare bool) bool {
	if s.isLeftBroken() {
		return true
	}
	return hasSpare && s.Trial.Health.Has(trial.FailedBefore)
}

// isLeftBroken reports whether an earlier update has left the host with a failed pod, which may be ready from time to time.
func (s *Status) isLeftBroken() bool { return s.Verdict >= verdictFailing && !s.Updated }

func (pod Pod) unavailableSince() time.Time {
	if pod.UnreadySince.After(pod.Created) {
		return pod.UnreadySince
	}
	return pod.Created
}

// waveReason returns the cause for a host that waits for its wave. A host that missed its wave is updated in the last wave.
func (p *planner) waveReason() cause {
	s, wave := p.view.Common.Stage, p.ownWave()
	if !s.isAhead(wave) {
		wave = s.Waves
	}
	why := cause{code: CodeWave, detail: fmt.Sprintf("%d/%d", wave, s.Waves)}
	if p.retained != "" {
		why.code = CodeRemoval
	}
	return why
}

// awaitedWave returns the wave that the host last reported waiting for, or 0. A host with an unavailable pod reports that reason instead,
// so if such a host is unreachable, its labels determine the wave.
func (w PeerStatus) awaitedWave() uint {
	reported := w.Status.reportedWave()
	if reported == 0 && w.Failed && w.Status.isHeldByWave() {
		return w.Wave
	}
	return reported
}

// reportedWave returns the wave in a status whose code names one, and 0 in others.
func (s *Status) reportedWave() uint {
	if !s.Code.namesWave() {
		return 0
	}
	number, _, _ := strings.Cut(s.Detail, "/")
	wave, _ := strconv.ParseUint(number, 10, 16)
	return uint(wave)
}

// advanceStage sets Decision.Stage if the current stage is complete, and Decision.Untried.
func (p *planner) advanceStage() {
	s := p.view.Common.Stage
	if s.Waves == 0 || p.isPaused() {
		return
	}
	self := PeerStatus{Status: p.Status, Told: true, Wave: p.ownWave()}.Peer(p.view.Revision)
	p.rule.fewFail = s.Number > 1 && !p.summarizePeers().isFailingShare(p.Status.hasNewPod(), self.failing)
	p.rule.onlyCanaries = p.isProtected() && !s.HasEnded(1) && !p.ruling.Pending
	p.Stage, _ = p.rule.nextStage(self, p.view.Waves, p.needsNoWaves())
	if p.mayHaveSkippedWaves() && p.rule.isFinished(self) && p.rule.othersFinished() {
		p.Stage = stageOpening(s.Waves) // without old pods, no host acknowledges the present stage
	}
	// A door without contact must not end its own trial.
	if !p.Memory.Cutoff.Since.IsZero() {
		p.Stage = 0
	}
	if p.Stage == stageOpening(s.Waves) && p.placementAwaitsWindow() {
		p.Stage = 0
	}
	p.Untried = p.rule.isStuck(self, p.view.Waves)
}

// mayHaveSkippedWaves reports whether all hosts may be updated before their waves have begun: see skipsWave.
func (p *planner) mayHaveSkippedWaves() bool {
	s := p.view.Common.Stage
	isUnderWay := !s.IsLast() && !s.Failed
	return p.isProtected() && s.HasEnded(1) && isUnderWay
}
