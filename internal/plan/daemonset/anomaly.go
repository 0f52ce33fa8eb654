package daemonset

import (
	"cmp"

	"github.com/picketd/picket/internal/protocol/anomaly"
	"github.com/picketd/picket/internal/protocol/trial"
	"github.com/picketd/picket/internal/spec/protect"
)

// This file lets the comparison of a new pod with the old pod, and new pressure on the host, prolong the soak time. Neither
// fails a revision.

// anomalyShare: a wave after the first is held if one in so many of its hosts has an anomaly. Among hundreds, some host always has one.
const anomalyShare = 4

// isCompared reports whether a pod is on trial, and its wave is open and delays the next wave.
func (p *planner) isCompared(pod Pod) bool {
	if p.comparison == anomaly.Ignored || !p.isCurrent(pod) {
		return false
	}
	return p.view.Common.Stage.OpenWave() == p.ownWave() && p.ownWaveSpec().isGate()
}

func (p *planner) hasAnomaly(pod Pod) bool {
	isAnomalous := p.comparison == anomaly.Anomalous || p.pressure.HasBegun
	return isAnomalous && p.isCurrent(pod)
}

// comparisonReport returns the facts of the comparison for this host's status. An anomaly stays there after its wave has ended.
func (p *planner) comparisonReport(pod Pod) (facts trial.Health) {
	if p.isCompared(pod) {
		facts |= trial.Compared
	}
	if p.hasAnomaly(pod) {
		facts |= trial.Anomalous
	}
	return facts
}

// soakCause returns the cause of a pod that keeps its wave open for a known time: its soak time, or the comparison if that takes longer.
func (p *planner) soakCause(pod Pod) cause {
	end := p.attempt.earliestSoakEnd(pod)
	if p.awaitsComparison(pod) {
		end = latestOf(end, p.comparisonEnd)
	}
	return cause{code: CodeSoaking, detail: formatTime(end)}
}

// comparisonCause returns why a pod that has had its soak time still keeps its wave open; zero if it does not. It sets MeasurePressure.
func (p *planner) comparisonCause(pod Pod) cause {
	pressureMayHold := p.pressure.HasBegun || p.awaitsPressure(pod)
	mayHold := p.signalsMayHold() || pressureMayHold
	if !mayHold || !p.guardsLaterWaves(pod) {
		return cause{}
	}

	// Pressure harms all daemons of a host. So it also holds a fix, and a wave that follows a promotion.
	_, isShare := p.weighAnomalies()
	isEnough := p.ownWave() == 1 || isShare
	switch {
	case p.pressure.HasBegun && isEnough:
		return cause{code: codeAnomaly}
	case p.awaitsPressure(pod):
		p.MeasurePressure = true
		return p.soakCause(pod) // as before, so no status is sent
	case !p.signalsCount():
		// The comparison with the old pod cannot hold this wave.
	case p.comparison == anomaly.Pending && !p.hasPassed(p.comparisonEnd):
		return p.soakCause(pod)
	case p.comparison == anomaly.Pending:
		return cause{code: codeComparing}
	case isEnough:
		return cause{code: codeAnomaly}
	}
	return cause{}
}

// awaitsComparison reports whether the wave cannot end before the comparison of the pod has a result.
func (p *planner) awaitsComparison(pod Pod) bool {
	return p.comparison == anomaly.Pending && p.signalsCount() && p.guardsLaterWaves(pod)
}

// guardsLaterWaves reports whether the pod is compared, and other hosts or a client need to be protected from its revision.
func (p *planner) guardsLaterWaves(pod Pod) bool {
	if !p.isCompared(pod) {
		return false
	}
	isLastWithHosts := p.rule.othersFinished() && !p.isProtectedCanary()
	return !isLastWithHosts && !p.needsNoWaves()
}

func (p *planner) signalsMayHold() bool {
	holds := protect.AnomalyPolicy(p.view.DaemonSet.Annotations) == protect.AnomalyHold
	return holds && p.comparison != anomaly.Unnoticed
}

// signalsCount is signalsMayHold, except for a fix, and after a user has accepted an anomaly.
func (p *planner) signalsCount() bool {
	if !p.signalsMayHold() {
		return false
	}
	isAccepted, _ := p.weighAnomalies()
	return !isAccepted && !p.isFix()
}

// awaitsPressure reports whether the last measurement of the host's resources is too old to let the wave end.
func (p *planner) awaitsPressure(pod Pod) bool {
	if !p.pressure.IsWatched {
		return false
	}
	end := p.attempt.soakEnd(pod)
	precedesEnd := p.hasPassed(end) && p.pressure.Measured.Before(end)
	return precedesEnd || p.pressure.Measured.IsZero()
}

// isFix reports whether most old pods were failing before the update began, and still are.
func (p *planner) isFix() bool {
	lead := 0
	for _, peer := range p.others {
		s := &peer.Status
		switch {
		case s.Updated || !s.hasPlacedPod(): // it has no old pod
		case s.Trial.Health.Has(trial.FailedBefore):
			lead++
		default:
			lead--
		}
	}
	return lead > 0
}

// weighAnomalies reports whether an earlier wave has ended with anomalies that would have held it, which takes a promotion, and whether
// this host's wave has such anomalies if this host has one.
func (p *planner) weighAnomalies() (isAccepted, isShare bool) {
	own := p.ownWave()
	hosts, anomalous := map[uint]int{own: 1}, map[uint]int{own: 1}
	for _, peer := range p.others {
		s := &peer.Status
		takesPart := s.triesRevision() || s.isAnomalous()
		if takesPart && !peer.Reaped {
			hosts[peer.Wave]++
			anomalous[peer.Wave] += int(oneIf(p.view.hasReached(s) && s.isAnomalous()))
		}
	}
	holds := func(wave uint) bool {
		isEnough := wave == 1 || anomalous[wave]*anomalyShare >= hosts[wave]
		return anomalous[wave] > 0 && isEnough
	}
	for wave := uint(1); wave < own; wave++ {
		isAccepted = isAccepted || holds(wave)
	}
	return isAccepted, holds(own)
}

func (s *Status) isAnomalous() bool { return s.Trial.Health.Has(trial.Anomalous) }

func (s *Status) holdsWave() bool { return s.Code == codeAnomaly && s.Silent == "" }

// prolongsSoak reports whether the comparison keeps the host's wave open.
func (c Code) prolongsSoak() bool { return c == codeComparing || c == codeAnomaly }

// isSoak reports whether the host's pod is updated and available, but has not passed yet.
func (c Code) isSoak() bool { return c == CodeSoaking || c.prolongsSoak() }

const anomalyHoldMessage = "an anomaly holds the wave, and the hold ends by itself if the anomaly ends"

// anomalyText is the message of codeAnomaly. The agent adds the detail to the planner's status.
func anomalyText(w messageArgs) string {
	return "the new pod runs, but " + cmp.Or(w.detail, "has an anomaly")
}

// describeAnomalyHold explains a wave that an anomaly holds.
func (b whyBuilder) describeAnomalyHold() (why, command string) {
	why = anomalyHoldMessage + describeHosts(b.statuses, (*Status).holdsWave, func(s *Status) string { return s.Explain(b.ds.Name) })
	if _, undo := b.undoAdvice(); undo != "" {
		return why, undo + "  # if the new pod is the cause; to accept the anomaly, run: " + promoteCommand(b.ds)
	}
	return why, promoteCommand(b.ds) + "  # accepts the anomaly; or apply a corrected version"
}
