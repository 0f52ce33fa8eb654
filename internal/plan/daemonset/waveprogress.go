package daemonset

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/spec/wavecheck"
	"github.com/picketd/picket/internal/spec/window"
)

// WaveProgress is the state of an update in waves and of its gates, for messages to users.
type WaveProgress struct {
	Waves   []Wave
	Empty   []bool // for each wave, whether it has no hosts; nil if that is unknown
	Stage   Stage
	Untried bool // see Decision
	Recent  bool // this host has just started or received the version, so it may still lack statuses
	Window  window.State
	Check   *wavecheck.Round // this host's last round; nil unless the open wave has a check
	Failure *failure.Failure // the failure that stands, if any; only NewWhy reads it
	Update  revisionmeta.Update
}

// HasCanary reports whether an update must pass a canary, and clients wait for the verdict. A DaemonSet that replaces a deleted one has
// none, although the terminating pods of its predecessor may open the first wave.
func HasCanary(ds *appsv1.DaemonSet, update revisionmeta.Update) bool {
	isFirst := update.Kind == revisionmeta.Create || update.Kind == revisionmeta.Replace
	return protect.IsOn(ds.Annotations) && (!isFirst || protect.PlacementOf(ds.Annotations).New)
}

// isSkipped reports whether an update passes over a wave. It waits in an empty first wave.
func (c WaveProgress) isSkipped(wave uint) bool {
	return wave > 1 && wave <= uint(len(c.Empty)) && c.Empty[wave-1]
}

// shownNumber returns the number of a wave and of all waves for messages, which count no other wave that is skipped.
func (c WaveProgress) shownNumber(wave uint) (number, all uint) {
	for w := uint(1); w <= uint(len(c.Waves)); w++ {
		if w == wave || !c.isSkipped(w) {
			all++
		}
		if w == wave {
			number = all
		}
	}
	return number, all
}

// nextWithHosts returns the first wave from the given one that is not skipped, or else the last wave.
func (c WaveProgress) nextWithHosts(wave uint) uint {
	for wave < uint(len(c.Waves)) && c.isSkipped(wave) {
		wave++
	}
	return wave
}

// waveTitle returns a text such as "wave 1 of 4 (canary=true)".
func (c WaveProgress) waveTitle(wave uint) string {
	selector := cmp.Or(c.Waves[wave-1].Selector, "all other hosts")
	number, all := c.shownNumber(wave)
	if all == 1 {
		return "the only wave (" + selector + ")"
	}
	return fmt.Sprintf("wave %d of %d (%s)", number, all, selector)
}

// Entered returns the message for the start of a stage, including how the stage ends.
func (c WaveProgress) Entered(stage uint) string {
	wave, open := Stage{Number: stage}.currentWave()
	isLast := wave == c.Stage.Waves
	switch {
	case isLast && open && c.Stage.OpenWave() > 0:
		return "all waves are finished"
	case isLast && !open && stage > c.Stage.Number+1:
		return "the last wave is next"
	case isLast && !open:
		return c.waveTitle(wave-1) + " is finished; the last wave is next"
	case !open:
		return c.waveTitle(wave-1) + " is finished"
	}
	switch w := c.Waves[wave-1]; {
	case w.Hold:
		return c.waveTitle(wave) + " begins (it lasts until you run picket rollout promote)"
	case w.Soak > 0:
		return c.waveTitle(wave) + " begins (it lasts until its pods have been available for " + w.Soak.String() + ")"
	}
	return c.waveTitle(wave) + " begins"
}

// Refusal returns why no wave can be promoted, or "". pending is whether any host has an older revision.
func (c WaveProgress) Refusal(all, pending bool) string {
	_, ok := c.Stage.Promoted(all)
	switch {
	case len(c.Waves) == 0:
		return "the DaemonSet has no waves; define them with the annotation " + protect.Waves
	case !pending:
		return "all hosts already run the current revision"
	case c.Stage.IsLast() || c.Stage.Number == stageAwaiting(c.Stage.Waves):
		return "the last wave has begun or is about to begin"
	case !ok:
		wave, _ := c.Stage.currentWave()
		return c.waveTitle(wave) + " has not begun yet; it begins as soon as no host is updating"
	}
	return ""
}

// Position is the current wave of an update and its state. It is zero if no host has an older revision or is a canary, while the last wave is open, and if
// the last wave is next and only unreachable hosts are left.
type Position struct {
	Wave     uint      // the open or next wave, counted from 1
	State    string    // one of the Wave constants
	Until    time.Time // the earliest end of a wave that is soaking
	WaitsFor []string  // the hosts that the wave cannot begin or end without
}

// currentPosition returns the position of the update. statuses must be normalized. tried is whether any other host has an available pod of
// the current revision.
func (c WaveProgress) currentPosition(ds *appsv1.DaemonSet, statuses []Status, tried bool) Position {
	if len(c.Waves) == 0 || c.Stage.IsLast() {
		return Position{}
	}
	wave, open := c.Stage.currentWave()
	p := Position{Wave: wave}
	pending := c.judgesCanary(ds, statuses) // or a host that is reachable or awaited has an older revision
	var unreachable []string                // hosts with an older revision that the update continues without
	for i := range statuses {
		s := &statuses[i]
		awaited := c.waitsFor(ds, s)
		if awaited {
			p.WaitsFor = append(p.WaitsFor, s.Node)
		} else if s.Code == CodeSoaking && s.Verdict < verdictFailing {
			end := s.waitEnd()
			if end.After(p.Until) {
				p.Until = end
			}
		}
		if s.isOld() {
			if awaited || s.Silent == "" {
				pending = true
			} else if !c.Stage.IsReleased() {
				unreachable = append(unreachable, s.Node)
			}
		}
		if s.Placed && s.Updated && s.Available {
			tried = true
		}
	}

	// A stage ends only while a host that counts has an older revision. If only unreachable hosts have one, the stage waits for them.
	waitsForNothing := len(p.WaitsFor) == 0 && p.Until.IsZero()
	if !pending && waitsForNothing {
		isHeld := open && c.Waves[wave-1].Hold
		if !isHeld {
			p.WaitsFor = unreachable
		}
	}
	switch {
	case !pending && len(unreachable) == 0:
		return Position{}
	case c.Stage.Failed:
		p.State, p.WaitsFor = whyinfo.WaveStuck, nil
	case !open:
		p.State = whyinfo.WaveWaiting
	case len(p.WaitsFor) > 0:
		p.State = whyinfo.WaveOpen
	case !p.Until.IsZero():
		p.State = reasons.Soaking
	case c.Untried, wave == 1 && !tried:
		p.State, p.WaitsFor = c.untriedWave(ds, statuses)
	case c.Waves[wave-1].Hold:
		p.State = reasons.Held
	default:
		p.State = whyinfo.WaveOpen // a door is about to end it
	}
	return p
}

// judgesCanary reports whether a protected update still waits for the verdict about its canaries, even if they are the only hosts.
func (c WaveProgress) judgesCanary(ds *appsv1.DaemonSet, statuses []Status) bool {
	hasCanary := c.Stage.Waves > 0 && HasCanary(ds, c.Update)
	if !hasCanary || c.Stage.HasEnded(1) {
		return false
	}
	if c.Stage.Number == 0 { // a broken pod is replaced before its wave begins
		return anyStatus(statuses, func(s *Status) bool { return s.Code == CodeSoaking && s.Silent == "" })
	}
	isOnTrial := func(s *Status) bool {
		hasTrouble := s.Placed && s.Updated && !s.Available && s.Silent == ""
		return s.Code.isSoak() || hasTrouble
	}
	return c.Check != nil || c.Stage.Failed || anyStatus(statuses, isOnTrial)
}

// untriedWave returns the state of an open wave in which no host has tried the new revision. A host that began to reboot before the update
// may belong to the wave, and may still try it. So may a host whose status has not arrived, or whose unavailable pod hides its wave.
func (c WaveProgress) untriedWave(ds *appsv1.DaemonSet, statuses []Status) (state string, waitsFor []string) {
	if c.Stage.OpenWave() == 1 && getsOtherCanaries(ds, statuses) {
		return whyinfo.WaveOpen, protect.CopyOf(ds.Annotations).Canaries
	}
	state = whyinfo.WaveStuck
	for i := range statuses {
		s := &statuses[i]
		podHidesWave := s.isHeldByWave() && !s.Available && s.Silent == ""
		waveUnknown := s.Generation == 0 || podHidesWave
		mayStillReport := c.Recent && waveUnknown
		rebootsBeforeUpdate := s.HostRebooting && isBehind(ds, s)
		if rebootsBeforeUpdate || mayStillReport {
			state = whyinfo.WaveOpen
			waitsFor = append(waitsFor, s.Node)
		}
	}
	return state, waitsFor
}

// getsOtherCanaries reports whether a door is about to replace the canaries that it has chosen. None of them has begun the update or can
// do so, but another host can.
func getsOtherCanaries(ds *appsv1.DaemonSet, statuses []Status) bool {
	if protect.CanaryCount(ds.Annotations) == 0 {
		return false
	}
	canaries := protect.CopyOf(ds.Annotations).Canaries
	hasCandidate := false
	for i := range statuses {
		s := &statuses[i]
		isCandidate := s.Placed && s.Silent == ""
		hasBegun := s.Placed && (s.Updating || (s.HasPod && s.Updated))
		if slices.Contains(canaries, s.Node) && (isCandidate || hasBegun) {
			return false
		}
		hasCandidate = hasCandidate || isCandidate
	}
	return hasCandidate
}

// waitsFor reports whether a host keeps the current stage from ending. It mirrors Turn.allowsStageEnd as far as statuses allow.
func (c WaveProgress) waitsFor(ds *appsv1.DaemonSet, s *Status) bool {
	wave, open := c.Stage.currentWave()
	switch {
	case s.Updating:
		return true
	case isBehind(ds, s):
		return s.Silent == "" // an unreachable host is excluded
	case !s.Placed || !open:
		return false
	case s.Code.prolongsSoak():
		return true
	case s.Code.namesWave(): // the host may not have received the new stage yet
		return s.Silent == "" && s.reportedWave() == wave
	case s.Silent != "":
		return !s.Updated || s.Code != CodeNone // its last status counts
	}
	isDone := s.Updated && s.Available
	return !s.Aside && !isDone
}

// describePosition returns a position as text, or "" for the zero Position.
func (c WaveProgress) describePosition(p Position) string {
	switch {
	case p.Wave == 0:
		return ""
	case !c.hasCheckResult():
		return c.describeWave(p)
	case c.Stage.Failed && c.Check.Outcome != wavecheck.Failed:
		// This host's last round does not explain the failure.
		return c.describeWave(p)
	}
	return c.describeWave(p) + "; " + c.Check.Message
}

// hasCheckResult reports whether this host has completed a round of the open wave's check.
func (c WaveProgress) hasCheckResult() bool { return c.Check != nil && !c.Check.At.IsZero() }

// awaitsCheck reports whether only its check keeps the open wave from ending.
func (c WaveProgress) awaitsCheck(p Position) bool {
	return c.Check != nil && p.State == whyinfo.WaveOpen && len(p.WaitsFor) == 0
}

// isCheckBlocking reports whether this door knows that the check keeps the open wave from ending.
func (c WaveProgress) isCheckBlocking(p Position) bool {
	return c.awaitsCheck(p) && !c.Check.At.IsZero() && c.Check.Outcome != wavecheck.Passed
}

// isCheckInDoubt reports whether the check has had the time for a result, and has not passed.
func (c WaveProgress) isCheckInDoubt() bool {
	return c.hasCheckResult() && !c.Check.Early && c.Check.Outcome != wavecheck.Passed
}

func (c WaveProgress) describeWave(p Position) string {
	title := c.waveTitle(p.Wave)
	if p.State == whyinfo.WaveWaiting {
		title = c.waveTitle(c.nextWithHosts(p.Wave))
	}

	switch {
	case c.Stage.Failed:
		return title + " has failed its check"
	case c.awaitsCheck(p):
		return title + " ends when its check passes on a door"
	case p.State == whyinfo.WaveWaiting && len(p.WaitsFor) > 0:
		return title + " begins when " + hostsHave(p.WaitsFor) + " acknowledged it"
	case p.State == whyinfo.WaveWaiting:
		return title + " is about to begin"
	case p.State == reasons.Soaking:
		return title + " ends at " + formatTime(p.Until) + " if its pods stay available"
	case p.State == reasons.Held:
		return title + " is updated and awaits promotion"
	case p.State == whyinfo.WaveStuck:
		return "no host in " + title + " has run the new revision"
	case len(p.WaitsFor) > 0:
		return title + " is in progress, waiting for " + Named(p.WaitsFor)
	}
	return title + " is about to end"
}
