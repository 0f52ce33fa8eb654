package daemonset

import (
	"fmt"
	"slices"
	"time"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// manyChanges is how many revisions a host must have missed before that is a delay. A user who corrects a change twice causes none.
const manyChanges = 3

// describeDelay completes the description of an update in waves that keeps waiting or beginning again, or that leaves old pods down.
func (b whyBuilder) describeDelay(r whyinfo.Rollout) whyinfo.Rollout {
	isUnderway := r.State == reasons.Progressing || r.State == reasons.Blocked
	if b.course.Stage.IsReleased() || !isUnderway {
		return r
	}
	soaksAgain := func(s *Status) bool { return s.Code == CodeSoaking && s.Trial.Disruptions > 1 }
	delaysWave := func(s *Status) bool { return s.Updating && s.isOldAndDown() }
	switch overtaken := b.overtakenHosts(); {
	case r.State == reasons.Blocked:
		// What blocks the update is more important than a delay.
	case len(overtaken) > 0:
		r.State = reasons.Delayed
		r.Message += fmt.Sprintf("; %s changes faster than the waves end, so no change reaches %s", b.describeLastChange(), Named(overtaken))
		r.Command = promoteCommand(b.ds) + " --all  # skips the waves once; or make fewer changes, or shorten " + protect.WaveSoak
	case anyStatus(b.statuses, soaksAgain):
		r.State = reasons.Delayed
		r.Message += "; the soak time has begun again several times on " + Named(b.matchingHosts(soaksAgain))
		r.Command = promoteCommand(b.ds) + "  # if the new pod is not the cause"
	case anyStatus(b.statuses, delaysWave):
		r.State = reasons.Delayed
	}
	down := b.matchingHosts((*Status).isOldAndDown)
	promoteAll := promoteCommand(b.ds) + " --all"
	switch {
	case len(down) == 0:
		// No host needs the change urgently.
	case b.course.Stage.Failed, anyStatus(b.statuses, (*Status).hasBadNewPod):
		// The change is no fix, so skipping the waves would not help.
	case r.Command == "":
		r.Message += "; the old pod is down on " + Named(down)
		r.Command = promoteAll + "  # if the change is the fix; it skips the remaining waves"
	default:
		r.Message += "; the old pod is down on " + Named(down) + " (to skip the remaining waves, run: " + promoteAll + ")"
	}
	return r
}

// overtakenHosts returns the hosts that have missed manyChanges revisions, because each change has begun the waves again.
func (b whyBuilder) overtakenHosts() []string {
	if !b.replacesQuickly() {
		return nil
	}
	_, current := b.currentRevision()
	var lastFailed int64 // its successor is a correction
	for _, r := range b.history {
		if revisionmeta.IsFailedRevision(b.ds, r) {
			lastFailed = r.Revision
		}
	}
	return b.matchingHosts(func(s *Status) bool {
		own := b.revisionNumber(s.Revision)
		missed := current - max(own, lastFailed) - 1
		isWaiting := s.isOld() && s.Silent == ""
		return isWaiting && own > 0 && missed >= manyChanges
	})
}

// replacesQuickly reports whether the current revision has replaced an unfinished one that had too little time for its waves. Revisions
// also pile up while an update waits for a user or for its window.
func (b whyBuilder) replacesQuickly() bool {
	if len(b.history) < 2 || slices.ContainsFunc(b.course.Waves, func(w Wave) bool { return w.Hold }) {
		return false
	}
	var needed time.Duration
	for _, w := range b.course.Waves {
		needed += 2 * w.Soak // the pods must also start
	}
	replaced, current := b.history[len(b.history)-2], b.history[len(b.history)-1]
	return !revisionmeta.WasAvailable(replaced) && current.CreationTimestamp.Sub(replaced.CreationTimestamp.Time) < needed
}

// describeLastChange returns what distinguishes the last two revisions, such as "ConfigMap conf".
func (b whyBuilder) describeLastChange() string {
	replaced, current := b.history[len(b.history)-2], b.history[len(b.history)-1]
	entries := revisionmeta.ContentsOf(current).Differing(revisionmeta.ContentsOf(replaced))
	if len(entries) > 0 {
		return revisionmeta.Describe(entries)
	}
	return "the pod template"
}

func (s *Status) isOldAndDown() bool {
	keepsOldPod := s.keepsPod() && !s.Updated
	return keepsOldPod && s.Code != CodeNone && s.isDown()
}

func (s *Status) isDown() bool { return s.Silent == "" && !s.HostRebooting && !s.Ready }

// hasBadNewPod reports whether the host shows that the change is no fix.
func (s *Status) hasBadNewPod() bool {
	if !s.Placed {
		return false
	}
	if s.Stuck {
		return true
	}
	podFails := s.crashes() || s.isFailing()
	return s.Updated && podFails
}
