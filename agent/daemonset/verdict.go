package daemonset

import "time"

// This file decides whether the failure of a watched pod halts the update or fails the revision.

// verdict is what a host has concluded about its watched pod. The numbers are sent and stored.
type verdict uint8

const (
	verdictNone      verdict = iota
	verdictDisrupted         // the pod has recently restarted or become unready, once
	verdictFailing           // the pod has failed, but too few other pods have
	verdictHalted            // the update halts, and the host waits to see whether old pods fail too
	verdictOutage            // old pods fail too, so the update halts without a rollback
	verdictFailed            // the revision has failed
)

// Halts reports whether the pod has failed in a way that halts the update to its revision.
func (v verdict) Halts() bool { return v >= verdictHalted }

// allowsRollback reports whether a stuck host with this verdict blames the revision.
func (v verdict) allowsRollback() bool { return v != verdictHalted && v != verdictOutage }

const (
	// failureShare: one in this many pods has to fail. In a large fleet, some pod always fails for reasons of its own.
	failureShare = 10
	// outageDelay is how long a host waits for the statuses of old pods that failed together with its own pod.
	outageDelay = 5 * time.Second
	// outageRecovery is how long a pod may still fail after the old pods have recovered. It may be in a long back-off.
	outageRecovery = repeatTime + minWatchTime
)

// haltsUpdate reports whether this host's pod has the current revision, and has failed in a way that halts the update.
func (p *planner) haltsUpdate() bool { return p.Memory.Watch.Verdict.Halts() && p.watchesCurrent() }

// failedLate reports the same of the host that sent the status. A status without a pod has no verdict, only the code.
func (s *Status) failedLate() bool { return s.Verdict.Halts() && s.Updated || s.Code == CodeFailedLate }

// allowsRollback reports whether a stuck host is known to blame the revision.
func (s *Status) allowsRollback() bool {
	return s.Verdict.allowsRollback() && (s.HasPod || !s.failedLate())
}

// judgeUpdate advances the verdict about a failed pod of the current revision.
func (p *planner) judgeUpdate(pod Pod) {
	w := &p.Memory.Watch
	if w.Verdict == verdictFailing && p.enoughHaveFailed() {
		w.setVerdict(verdictHalted, p.now)
	}
	if !w.Verdict.Halts() || p.awaitsStatuses() {
		return
	}
	switch failing, disrupted := p.oldPodsFail(); {
	case failing:
		w.setVerdict(verdictOutage, p.now)
		w.OutageEnded, w.Record = time.Time{}, w.Record.Forgive()
	case w.Verdict == verdictOutage, w.Verdict == verdictHalted && p.Memory.Outage.Shared:
		w.setVerdict(verdictOutage, p.now)
		w.Record = w.Record.Forgive()
		if w.OutageEnded.IsZero() {
			w.OutageEnded = p.now
		}
		if end := w.OutageEnded.Add(outageRecovery); p.hasPassed(end) && (!pod.Ready || pod.lastDisruption().After(end)) {
			w.setVerdict(verdictFailed, p.now)
		}
	case !disrupted && p.hasPassed(w.Changed.Add(outageDelay)), p.hasPassed(w.Changed.Add(minWatchTime)):
		w.setVerdict(verdictFailed, p.now)
	}
}

// enoughHaveFailed reports whether the failed pods, including this host's pod, halt the update. In the first wave, one pod is enough.
func (p *planner) enoughHaveFailed() bool {
	if stage := p.view.Common.Stage; stage.Waves > 1 && stage.OpenWave() == 1 && p.ownWave() == 1 {
		return true
	}
	return p.isFailingShare(true, true) && !p.awaitsStatuses()
}

// isFailingShare reports whether one in failureShare of the updated pods is failing. The arguments describe this host's pod.
func (p *planner) isFailingShare(isUpdated, isFailing bool) bool {
	updated, failed := int(oneIf(isUpdated)), int(oneIf(isFailing))
	for _, w := range p.view.Others {
		if s := &w.Status; !w.Reaped && s.Updated && !s.Kept && s.Revision == p.view.Revision {
			updated++
			failed += int(oneIf(s.Verdict >= verdictFailing))
		}
	}
	return failed*failureShare >= updated
}

// oldPodsFail reports whether the pods that the update has not reached fail too, or have been disrupted and may be about to fail. One pod
// among several is not enough, but it may be the first: the status of a host without an agent looks healthy until the host is unreachable.
func (p *planner) oldPodsFail() (failing, disrupted bool) {
	var old, failures, disruptions int
	for _, w := range p.view.Others {
		s := &w.Status
		if w.Failed || !s.Placed || !s.HasPod || s.Terminating || s.Updating || s.Updated && s.Revision == p.view.Revision || p.failsOwnTrial(s) {
			continue
		}
		old++
		switch {
		case s.Unstable || !s.Ready && p.hasPassed(s.Since.Add(probationTime)):
			failures++
		case !s.Ready || !p.hasPassed(s.LastRestart.Add(minWatchTime)):
			disruptions++
		}
	}
	enough := func(n int) bool { return n > 0 && n >= min(old, 2) && n*failureShare >= old }
	return enough(failures), enough(failures+disruptions) || failures > 0 && failures*failureShare >= old
}

// failsOwnTrial reports whether an earlier update broke an old pod: its revision has failed, or it is failing and has not been proven.
func (p *planner) failsOwnTrial(s *Status) bool {
	return s.Verdict == verdictFailed || s.Verdict == verdictFailing && s.Revision != p.view.Fallback
}

// setVerdictFields adds the verdict to a status. A pod that halts the update is not available, even while it is ready.
func (p *planner) setVerdictFields(s *Status) {
	w := p.Memory.Watch
	if !s.HasPod && p.haltsUpdate() {
		s.OnlyConfig, s.Since = w.OnlyConfig, w.Changed
	}
	if s.Stuck && s.Updated && p.isStuckInOutage() {
		s.Verdict = verdictOutage
		return
	}
	if w.Verdict == verdictNone || w.Revision != s.Revision {
		return
	}
	s.Verdict, s.OnlyConfig = w.Verdict, s.OnlyConfig || s.Updated && w.OnlyConfig
	if s.failedLate() && !s.Terminating {
		s.Available, s.Since = false, w.Changed
	}
}
