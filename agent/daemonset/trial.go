package daemonset

import (
	"math"
	"slices"
	"time"

	"github.com/picketd/picket/internal/protocol/trial"
)

// This file collects the evidence about the watched pod, decides whether the pod has passed or was disrupted too often, and reports the
// evidence to other hosts. See "The trial of a revision" in docs/design/rollouts.md.

// reportLevel is fleetlevel.Level9, from which a status has a trial.Report.
const reportLevel = 9

// recordEvidence adds the latest events of the watched pod to its record.
func (p *planner) recordEvidence() {
	w := &p.Memory.Watch
	if w.Revision == "" {
		return
	}
	var seen trial.Pod
	for _, pod := range p.pods { // the newest is the last
		replaced := !p.Memory.Since.IsZero() && w.Revision == p.view.Revision && !p.isCurrent(pod)
		if pod.Revision != w.Revision || replaced || pod.Terminating {
			continue
		}
		seen = trial.Pod{Ready: pod.Ready, Changed: pod.UnreadySince, Exit: pod.Exit}
		if pod.Ready {
			seen.Changed = pod.ReadySince
		}
		if !w.Started.IsZero() && pod.Created.After(w.Started) && !pod.Created.After(p.now) {
			w.Restart(p.now) // a new pod
		}
	}
	w.Record = w.Record.Observe(seen, w.phase(), p.now)
}

func (w *watch) phase() trial.Phase {
	switch {
	case w.Until.IsZero():
		return trial.Starting
	case w.Started.IsZero():
		return trial.Resuming
	}
	return trial.Running
}

// recordProof records that the revision is available on this host, and that the watched pod has completed its soak time.
func (p *planner) recordProof() {
	pod, alone := p.soleAvailablePod()
	if !alone || p.isRestoring() {
		return
	}
	p.Memory.Proven = pod.Revision
	w, soak := &p.Memory.Watch, p.ownWaveSpec().Soak
	if p.watchesCurrent() && w.Record.Soaked < soak && p.hasPassed(p.soakEnd(pod)) && !p.awaitsContactAfter(p.soakEnd(pod)) {
		w.Record.Soaked = soak
	}
}

// ownWaveSpec returns this host's wave; zero if there are no waves.
func (p *planner) ownWaveSpec() Wave {
	if len(p.view.Waves) == 0 {
		return Wave{}
	}
	return p.view.Waves[p.ownWave()-1]
}

// hasPassedTrial reports whether the watched pod has had one whole soak time without a disruption. With Hold, a user decides.
func (p *planner) hasPassedTrial() bool {
	w, wave := p.Memory.Watch, p.ownWaveSpec()
	if current, _ := p.view.Common.Stage.currentWave(); wave.Hold && current <= p.ownWave() {
		return false
	}
	return !w.Until.IsZero() && w.Record.Soaked >= wave.Soak
}

// countedDisruptions returns the number of the disruptions to which the limit applies.
func (p *planner) countedDisruptions() int {
	record := p.Memory.Watch.Record
	if _, set := MaxRestarts(p.view.DaemonSet); set {
		return record.Early + record.Late
	}
	return record.Late
}

// exceedsMaxRestarts reports whether the pod of the current revision was disrupted too often before it has passed.
func (p *planner) exceedsMaxRestarts() bool {
	limit, set := MaxRestarts(p.view.DaemonSet)
	applies := set || !p.ownWaveSpec().Hold
	return applies && p.countedDisruptions() > limit && p.watchesCurrent() && !p.hasPassedTrial()
}

// hasFailedTrial reports whether the record shows that the watched pod is failing, whatever its state is now.
func (p *planner) hasFailedTrial() bool {
	return !p.hasPassed(p.Memory.Watch.Record.UnstableUntil) || p.exceedsMaxRestarts()
}

// isExcused reports whether the failures of the watched pod say nothing about the revision, because the pod before it was unstable too. If
// the update has a canary or a rollback, that requires another host that can show whether the revision works.
func (p *planner) isExcused() bool {
	switch {
	case !p.Memory.Watch.Ignored:
		return false
	case len(p.view.Waves) == 0 && !rollsBack(p.view.DaemonSet), !p.watchesCurrent():
		return true
	}
	return p.anyWitness(func(*Status) bool { return true }) || p.awaitsStatuses()
}

// anyWitness reports whether a host matches that tries the revision, and whose pod was stable before. A wave that delays the next wave
// needs a witness of its own.
func (p *planner) anyWitness(match func(*Status) bool) bool {
	wave, anyWave := p.ownWave(), !p.ownWaveSpec().isGate() && p.ownWave() != 1
	for node, peer := range p.view.Others {
		s := &peer.Status
		tries := p.view.Common.isCounted(node) && s.Placed && !s.Kept && !s.cannotUpdate() && (anyWave || peer.Wave == wave)
		wasStable := !s.Trial.WasUnstable && (!s.Unstable || s.Verdict >= verdictFailing)
		if tries && wasStable && match(s) {
			return true
		}
	}
	return false
}

// needsNoSoak reports whether this host has passed, or is excused and a witness has passed.
func (p *planner) needsNoSoak() bool {
	passed := func(s *Status) bool {
		return !isBehind(p.view.DaemonSet, s) && s.Updated && s.Available && s.Code == CodeNone
	}
	return p.watchesCurrent() && (p.hasPassedTrial() || p.Memory.Watch.Ignored && p.anyWitness(passed))
}

// trialReport returns the evidence for this host's status s.
func (p *planner) trialReport(s *Status) (r trial.Report) {
	if p.view.Common.Level < reportLevel || p.view.DaemonSet == nil || !s.Placed {
		return r
	}
	m, hasCurrent := p.Memory, slices.ContainsFunc(p.pods, p.isCurrent)
	proven := m.Proven == p.view.Revision && (s.Updated || !s.HasPod)
	r.Proven = proven && !s.Available
	r.WasDown = hasCurrent && !proven && (m.Broken || s.Kept && !m.Updating)
	if p.watchesCurrent() {
		r.WasUnstable = m.Watch.Ignored
		r.Disruptions, r.Cause = uint8(min(p.countedDisruptions(), math.MaxUint8)), m.Watch.Record.Cause
		r.Since = m.Watch.Record.First
	}
	if began := p.waitingSince(hasCurrent); !began.IsZero() {
		r.Since = earliest(r.Since, began)
		isHostsFault := r.WasDown && p.runsElsewhere()
		if !s.Stuck && m.Watch.Verdict < verdictFailing && !Paused(p.view.DaemonSet) && !isHostsFault {
			r.FailsAt = began.Add(progressDeadline(p.view.DaemonSet))
		}
	}
	return r
}

// waitingSince returns the start of the progress deadline that runs for a pod of the current revision that is not ready, or cannot be created.
func (p *planner) waitingSince(hasCurrent bool) (began time.Time) {
	m := p.Memory
	switch {
	case !hasCurrent && p.heldByWave:
		return began // it only pulls the images
	case !hasCurrent:
		return m.Unable
	case slices.ContainsFunc(p.pods, func(pod Pod) bool { return pod.Ready && p.isCurrent(pod) }):
		return began
	case !m.Since.IsZero():
		return p.deadlineStart()
	case p.watchesCurrent() && !p.isExcused():
		return m.Watch.Record.Down
	}
	return began
}

// staysBroken reports whether the host's pod was broken before the update, still is, and cannot fail the revision. Only a user ends that.
func (s *Status) staysBroken() bool {
	return s.Trial.WasDown && !s.Kept && !s.Available && !s.Stuck && s.Trial.FailsAt.IsZero()
}

// hasProof reports whether the current revision has ever been available on the host, as far as the status shows.
func (s *Status) hasProof() bool { return s.Updated && s.Available || s.Trial.Proven }
