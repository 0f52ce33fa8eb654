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

// isFailure reports whether the pod has failed, whatever that means for the update.
func (v verdict) isFailure() bool { return v >= verdictFailing }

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
func (a *attempt) haltsUpdate() bool { return a.m.Watch.Verdict.Halts() && a.watchesCurrent() }

// failedLate reports the same of the host that sent the status. A status without a pod has no verdict, only the code.
func (s *Status) failedLate() bool {
	return s.Placed && ((s.Verdict.Halts() && s.Updated) || s.Code == CodeFailedLate)
}

// allowsRollback reports whether a stuck host is known to blame the revision.
func (s *Status) allowsRollback() bool {
	return s.Verdict.allowsRollback() && (s.HasPod || !s.failedLate())
}

// judgeUpdate advances the verdict about a failed pod of the current revision.
func (a *attempt) judgeUpdate(pod Pod) {
	w := &a.m.Watch
	if w.Verdict == verdictFailing && a.enoughHaveFailed() {
		w.setVerdict(verdictHalted, a.now)
	}
	if !w.Verdict.Halts() || a.awaitsStatuses() {
		return
	}
	switch old := a.oldPods(); {
	case a.m.Outage.Expired:
		w.setVerdict(verdictFailed, a.now)
	case old == oldPodsFail:
		w.setVerdict(verdictOutage, a.now)
		w.OutageEnded = time.Time{}
		w.forgive()
	case w.Verdict == verdictOutage, w.Verdict == verdictHalted && a.m.Outage.Shared:
		w.setVerdict(verdictOutage, a.now)
		w.forgive()
		if w.OutageEnded.IsZero() {
			w.OutageEnded = a.now
		}
		if end := w.OutageEnded.Add(outageRecovery); a.hasPassed(end) && pod.failsAfter(end) {
			w.setVerdict(verdictFailed, a.now)
		}
	case old == oldPodsWork && a.hasPassed(w.Changed.Add(outageDelay)), a.hasPassed(w.Changed.Add(minWatchTime)):
		w.setVerdict(verdictFailed, a.now)
	}
}

// enoughHaveFailed reports whether the failed pods, including this host's pod, halt the update. In the first wave, one pod is enough.
func (a *attempt) enoughHaveFailed() bool {
	if a.view.Common.Stage.Waves > 1 && a.isCanary() {
		return true
	}
	return a.peers().isFailingShare(true, true) && !a.awaitsStatuses()
}

// setVerdictFields adds the verdict to a status. A pod that halts the update is not available, even while it is ready.
func (a *attempt) setVerdictFields(s *Status) {
	if !s.Placed {
		return
	}
	w := a.m.Watch
	if !s.HasPod && a.haltsUpdate() {
		s.OnlyConfig, s.Since = w.OnlyConfig, w.Changed
	}
	if s.Stuck && s.Updated && a.isStuckInOutage() {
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
