package daemonset

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/picketd/picket/internal/protocol/reasons"
)

// prepareNextPod creates the next pod ahead of the host's turn, and discards preparations that are no longer needed.
func (p *planner) prepareNextPod() {
	hasPodToReplace := p.hasPodToReplace()
	// The version may have changed since the old pod was stopped, so the host prepares the next pod while it waits for the exit.
	awaitsExit := p.awaitsExitOfOldPod()
	if awaitsExit {
		p.turnIsNear = true
	}
	// A pause keeps a warm pod, and a closed window does not.
	mayGetTurn := hasPodToReplace && !p.awaitsWindow()
	p.discardWarm(mayGetTurn || awaitsExit || p.Memory.Updating)

	waitsForTurn := hasPodToReplace && !p.Memory.Updating && !p.isPaused()
	prepares := waitsForTurn || awaitsExit
	kind := p.missingPreparation()
	if prepares && kind != "" {
		message := fmt.Sprintf("preparing revision %s before this host is updated", p.title(p.view.Revision))
		p.Actions = append(p.Actions, Action{Kind: kind, Revision: p.view.Revision, Reason: reasons.Preparing, Message: message})
	}
	p.discardImages(prepares) // last, so that a pull of an image that both need continues
}

// hasPodToReplace reports whether the update will replace the host's only live pod.
func (p *planner) hasPodToReplace() bool {
	keepsAPod := p.placement.ShouldRun && p.retained == ""
	if !p.own.Old || !keepsAPod || isOnDelete(p.view.DaemonSet) {
		return false
	}
	live := p.livePods()
	return len(live) == 1 && !live[0].Undecided
}

// awaitsExitOfOldPod reports whether the host creates a pod of the current revision as soon as its old pod has exited.
func (p *planner) awaitsExitOfOldPod() bool {
	replacesPod := p.attempt.hasDeadline() && p.placement.ShouldRun && !usesSurge(p.view.DaemonSet)
	allPodsAreEnding := len(p.pods) > 0 && len(p.livePods()) == 0
	return replacesPod && allPodsAreEnding && p.revisionToCreate() == p.view.Revision
}

// missingPreparation returns which preparation of the next pod is still missing; "" for none.
func (p *planner) missingPreparation() ActionKind {
	kind := Prefetch
	if p.turnIsNear {
		kind = Prepare
	}
	for _, w := range p.warm {
		isEnough := kind == Prefetch || !w.ImagesOnly
		if isEnough && p.isCurrentWarm(w) {
			return ""
		}
	}
	return kind
}

// discardWarm drops the warm pods of other revisions or, if none is needed, all.
func (p *planner) discardWarm(needed bool) {
	for _, w := range p.warm {
		isKept := needed && p.isCurrentWarm(w)
		if !w.ImagesOnly && !isKept {
			p.addDiscard(w, fmt.Sprintf("the prepared pod of revision %s is no longer needed", p.title(w.Revision)))
		}
	}
}

// discardImages cancels the prefetch of images for another revision, for a turn that will not come, or for an existing warm pod.
func (p *planner) discardImages(needed bool) {
	hasWarmPod := slices.ContainsFunc(p.warm, func(w Warm) bool { return !w.ImagesOnly && p.isCurrentWarm(w) })
	for _, w := range p.warm {
		isKept := needed && !hasWarmPod && p.isCurrentWarm(w)
		if w.ImagesOnly && !isKept {
			p.addDiscard(w, fmt.Sprintf("prefetching the images of revision %s is no longer needed", p.title(w.Revision)))
		}
	}
}

func (p *planner) addDiscard(w Warm, message string) {
	p.Actions = append(p.Actions, Action{Kind: Discard, UID: w.UID, Reason: reasons.Preparing, Message: message})
}

func (p *planner) isCurrentWarm(w Warm) bool {
	hasContents := p.view.Config == "" || w.Config == p.view.Config
	return w.Revision == p.view.Revision && (hasContents || w.ImagesOnly)
}

// isPrepared reports whether every step of the next pod that can fail is done. No pod is stopped before.
func (p *planner) isPrepared() bool {
	return slices.ContainsFunc(p.warm, func(w Warm) bool { return p.isCurrentWarm(w) && w.Prepared && !w.ImagesOnly })
}

// isPreparing reports whether a preparation is for the current revision, and has not ended.
func (p *planner) isPreparing(w Warm) bool { return p.isCurrentWarm(w) && !w.Prepared }

// preparationLimit returns when a preparation counts as failed. Without an error it has the progress deadline, because it may be hanging.
func (p *planner) preparationLimit(w Warm) time.Time {
	if w.Trouble == "" {
		return p.deadlineAfter(w.Since)
	}
	return w.TroubleSince.Add(min(progressDeadline(p.view.DaemonSet), abstainAfter))
}

// awaitPreparation requests a plan for when prepareFailure finds another failure.
func (p *planner) awaitPreparation() {
	for _, w := range p.warm {
		if !p.isPreparing(w) {
			continue
		}
		limit := p.preparationLimit(w)
		if p.hasPassed(limit) {
			return // only the first failure is reported
		}
		p.wakeAt(limit)
	}
}

func (p *planner) failsToPrepare() bool { return p.prepareFailure().code != CodeNone }

// prepareFailure returns why the next pod cannot be created; zero if there is no error.
func (p *planner) prepareFailure() cause {
	for _, w := range p.warm {
		if !p.isPreparing(w) || !p.hasPassed(p.preparationLimit(w)) {
			continue
		}
		if w.Trouble == "" {
			return cause{code: CodeAside, detail: reasons.DeadlineExceeded, localDetail: "still being prepared since " + formatTime(w.Since)}
		}
		name, message, _ := strings.Cut(w.Trouble, ": ")
		return cause{code: CodeAside, detail: name, localDetail: message}
	}
	return cause{}
}
