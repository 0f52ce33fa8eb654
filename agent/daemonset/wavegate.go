package daemonset

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/picketd/picket/internal/protocol/trial"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file decides what a host does before its wave opens, and until the soak time of its wave is over. See stage.go.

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

// isSoaking reports whether an available pod of the current revision is within its soak time, and an update still waits for that.
func (p *planner) isSoaking(pod Pod) bool {
	end := p.attempt.soakEnd(pod)
	if p.view.Common.Stage.Waves == 0 || p.view.Common.Stage.IsLast() || p.attempt.needsNoSoak() {
		return false
	}
	if !p.now.Before(end) {
		return p.attempt.awaitsContactAfter(end)
	}
	if !p.rule.needsSoak() {
		return false
	}
	p.wakeAt(end)
	return true
}

// Isolation measures how long a host has reached no other host during the soak time of its pod. The revision may be the cause, and the
// other hosts do not count the pod as available meanwhile.
type Isolation struct {
	Since time.Time     // when the present isolation began; zero if there is none
	Total time.Duration // of earlier isolations
}

// isolationStep is how far ahead the end of a soak time is moved while the host is isolated. It limits how often the status changes.
const isolationStep = 10 * time.Second

// totalAt returns the time in isolation so far. An isolation that continues is rounded up.
func (i Isolation) totalAt(now time.Time) time.Duration {
	if i.Since.IsZero() {
		return i.Total
	}
	return i.Total + max(now.Sub(i.Since), 0).Truncate(isolationStep) + isolationStep
}

// recordSoakState records the revision of the host's available pod and its time in isolation, for waves and windows.
func (p *planner) recordSoakState() {
	m, stage := &p.Memory, p.view.Common.Stage
	windowed, removed := hasWindow(p.view.DaemonSet), !p.placement.ShouldContinue && p.isProtected()
	if stage.Waves == 0 && !windowed || windowed && !p.placement.ShouldRun || removed {
		m.Last, m.Isolation = "", Isolation{}
		return
	}
	pod, alone := p.attempt.soleAvailablePod()
	if alone && !pod.Kept && !p.Memory.Cutoff.isRestoring() { // with other labels, the host could get a part of that revision that no host has tried
		m.Last = pod.Revision
	}
	switch i := &m.Isolation; {
	case !alone || !p.isCurrent(pod) || stage.IsLast() || stage.Waves == 0:
		*i = Isolation{}
	case p.rule.isIsolated():
		if i.Since.IsZero() && p.isSoaking(pod) {
			i.Since = p.now
		}
	case !i.Since.IsZero():
		*i = Isolation{Total: i.Total + max(p.now.Sub(i.Since), 0)}
	}
}

// isGated reports whether another wave has to end before this host's wave begins. Until then the host does not get the new revision,
// whatever happens to its pod.
func (p *planner) isGated() bool {
	return p.placement.ShouldRun && (p.retained != "" || p.view.Common.Stage.isGated(p.ownWave()) && !p.needsNoWaves() && !p.skipsWave())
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

// isWithheld reports whether the update is halted or paused. awaitsRecovery and revisionToCreate follow the window.
func (p *planner) isWithheld() bool {
	return p.isPaused() || p.view.Common.Stage.Failed || p.isHaltedByPeer()
}

func (p *planner) isHaltedByPeer() bool {
	return p.Memory.Halted != "" || p.anyOther(func(s *Status) bool { return isStuck(p.view.DaemonSet, s) })
}

// needsNoWaves reports whether the revision was available on all hosts before, or a rollback replaces only pods of the failed revision.
// Any other old pod would get a change that no wave has released, such as a new Secret.
func (p *planner) needsNoWaves() bool {
	failed := p.view.RolledBackFrom
	if p.view.Ran || failed == "" || p.view.Common.Level < watchLevel {
		return p.view.Ran
	}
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
	return p.isGated() || p.hasPendingUpdate() && p.placement.ShouldRun && p.view.Common.Stage.isAhead(p.ownWave()) && !p.skipsWave()
}

// revisionToCreate returns the revision for a new pod. If the host's wave is next, an old pod that did not recover is replaced by the new
// revision: see replacePod.
func (p *planner) revisionToCreate() string {
	switch held := p.windowRevision(); {
	case p.Memory.Cutoff.isRestoring():
		return p.Memory.Last
	case p.isGated():
		return p.gatedRevision()
	case p.isNewlyPlaced():
		return p.view.Revision
	case held != "":
		return held
	case p.Memory.Halted != "":
		return cmp.Or(p.mostCommonRevision(0), p.view.Fallback, p.view.Revision)
	case p.awaitsWave() && !p.Memory.Anew:
		return cmp.Or(p.mostCommonRevision(0), p.view.Revision)
	}
	return p.view.Revision
}

// gatedRevision returns the revision for a gated host. That is the current revision only if the host or the fleet already runs it, or if
// there is no other revision.
func (p *planner) gatedRevision() string {
	if p.retained != "" {
		return cmp.Or(p.earlierRevisionHere(), p.retained)
	}
	last := p.Memory.Last
	if last == p.view.Revision {
		return last
	}
	if !slices.Contains(p.view.sinceLastGood(), last) {
		last = ""
	}
	return cmp.Or(p.mostCommonRevision(p.ownWave()), last, p.steadyRevision(), p.view.Fallback, p.view.Revision)
}

// steadyRevision returns the current revision if the statuses of other hosts show that the template is not being updated; otherwise "".
func (p *planner) steadyRevision() (revision string) {
	for _, w := range p.others {
		switch s := w.Status; {
		case !s.hasPlacedPod() || w.Reaped:
		case s.Revision != p.view.Revision:
			return ""
		case s.Kept: // the revision may change only this host
		case s.OnlyConfig || p.view.Common.Stage.Number == 0:
			revision = s.Revision
		}
	}
	return revision
}

// mostCommonRevision returns the earlier revision that is available on most other hosts of this and later waves, or "". It is never
// older than the last good revision, although a host that has missed an update may still run such a revision.
func (p *planner) mostCommonRevision(wave uint) (most string) {
	count := map[string]int{}
	for _, w := range p.others {
		if w.Status.isAvailableWherePlaced() && w.Wave >= wave && !w.Reaped {
			count[w.Status.Revision]++
		}
	}
	for _, revision := range p.view.sinceLastGood() { // the newest is the last
		if count[revision] > 0 && count[revision] >= count[most] {
			most = revision
		}
	}
	return most
}

// sinceLastGood returns Earlier from the newest revision that was available on all hosts; all of Earlier if there is no such revision.
func (v *View) sinceLastGood() []string {
	for i, hash := range slices.Backward(v.Earlier) {
		if r := v.revisionNamed(hash); r != nil && revisionmeta.WasAvailable(r) {
			return v.Earlier[i:]
		}
	}
	return v.Earlier
}

// awaitsRecovery reports whether an unavailable pod is kept so that it may recover: while the host is gated, the update is halted or the
// window is closed, or for the progress deadline if the host's wave is next.
// A pod that an update has just created and that is not ready is not kept.
func (p *planner) awaitsRecovery(old Pod) bool {
	if p.Memory.Halted != "" || p.awaitsWindow() {
		return true
	}
	starting := p.Memory.Updating && !old.Ready
	if !p.awaitsWave() || starting && old.Revision != p.revisionToCreate() {
		return false
	}
	// Each eviction would begin the deadline of such a pod again. A restored pod has no watch that would show that it is new.
	neverWorked := starting && (p.Memory.Watch.covers(old) || p.checksVerdict())
	return p.isGated() || !neverWorked && !p.hasExpired(old.unavailableSince())
}

// endGatedTurn ends the turn of a gated host that has returned to an earlier revision, if that pod has failed too. Only the host's
// wave can repair it then, and no wave begins while a host is in its turn.
func (p *planner) endGatedTurn() {
	live := p.livePods()
	if !p.attempt.hasDeadline() || len(live) != 1 || !p.keepsOldPod() {
		return
	}
	if old := live[0]; !p.isCurrent(old) && (old.Revision == p.gatedRevision() || !p.Memory.Updating) && p.attempt.hasGivenUpOn(old) {
		p.attempt.onTurnOver()
	}
}

// keepsOldPod reports whether the host may not try the current revision yet, so that no deadline may fail it.
func (p *planner) keepsOldPod() bool { return p.isGated() || p.checksVerdict() && p.awaitsWindow() }

// isOverdue implements Turn.Overdue.
func (p *planner) isOverdue(node string) bool {
	s := p.others[node].Status
	return s.HasPod && !s.Ready && p.hasExpired(s.Since) || s.isLeftBehind(p.hasSparePod())
}

// hasSparePod reports whether a pod would still work if this host and its wave used the whole budget.
func (p *planner) hasSparePod() bool {
	peers := p.summarizePeers()
	return peers.hasBystander || peers.working >= p.rule.Budget(len(p.others)+1)
}

// isLeftBehind reports whether the waves before the host's own wave do not wait for its pod, because the update cannot have broken it.
// hasSpare: a pod would still work after the next turn has begun.
func (s *Status) isLeftBehind(hasSpare bool) bool {
	return s.isLeftBroken() || hasSpare && s.Trial.Health.Has(trial.FailedBefore)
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
	if p.view.TooOld != "" {
		return cause{code: CodeNoWaves, detail: p.view.TooOld}
	}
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
	if reported := w.Status.reportedWave(); reported > 0 || !w.Failed || !w.Status.isHeldByWave() {
		return reported
	}
	return w.Wave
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
	if s.Waves == 0 || p.view.TooOld != "" || p.isPaused() {
		return
	}
	self := PeerStatus{Status: p.Status, Told: true, Wave: p.ownWave()}.Peer(p.view.Revision)
	p.rule.fewFail = s.Number > 1 && !p.summarizePeers().isFailingShare(p.Status.hasNewPod(), self.failing)
	p.Stage, _ = p.rule.nextStage(self, p.view.Waves, p.needsNoWaves())
	if p.mayHaveSkippedWaves() && p.rule.isFinished(self) && p.rule.othersFinished() {
		p.Stage = stageOpening(s.Waves) // without old pods, no host acknowledges the present stage
	}
	isCutOff := !p.Memory.Cutoff.Since.IsZero() // a door must not end its own trial then
	if isCutOff || p.Stage == 2*s.Waves-1 && p.placementAwaitsWindow() {
		p.Stage = 0
	}
	p.Untried = p.rule.isStuck(self, p.view.Waves)
}

// mayHaveSkippedWaves reports whether all hosts may be updated before their waves have begun: see skipsWave.
func (p *planner) mayHaveSkippedWaves() bool {
	s := p.view.Common.Stage
	isUnderWay := !s.IsLast() && !s.Failed
	return p.checksVerdict() && s.HasEnded(1) && isUnderWay
}
