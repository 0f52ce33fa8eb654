package daemonset

import (
	"time"

	"github.com/picketd/picket/internal/protocol/trial"
	"github.com/picketd/picket/internal/spec/protect"
)

// This file decides whether the failure of a watched pod halts the update or fails the revision.

// verdict is what a host has concluded about its watched pod. The numbers are sent and stored.
type podVerdict uint8

const (
	verdictNone      podVerdict = iota
	verdictDisrupted            // the pod has recently restarted or become unready, once
	verdictFailing              // the pod has failed, but too few other pods have
	verdictHalted               // the update halts, and the host waits to see whether old pods fail too
	verdictOutage               // old pods fail too, so the update halts without a rollback
	verdictFailed               // the revision has failed
)

// isFailure reports whether the pod has failed, whatever that means for the update.
func (v podVerdict) isFailure() bool { return v >= verdictFailing }

// Halts reports whether the pod has failed in a way that halts the update to its revision.
func (v podVerdict) Halts() bool { return v >= verdictHalted }

// allowsRollback reports whether a stuck host with this verdict blames the revision.
func (v podVerdict) allowsRollback() bool { return v != verdictHalted && v != verdictOutage }

const (
	// outageDelay is how long a host waits for the statuses of old pods that failed together with its own pod.
	outageDelay = 5 * time.Second
	// outageRecovery is how long a pod may still fail after the old pods have recovered. It may be in a long back-off.
	outageRecovery = trial.RepeatTime + protect.MinWatchTime
)

// haltsUpdate reports whether this host's pod has the current revision, and has failed in a way that halts the update.
func (a *attempt) haltsUpdate() bool { return a.m.Watch.Verdict.Halts() && a.watchesCurrent() }

// failedLate reports the same of the host that sent the status. A status without a pod has no verdict, only the code.
func (s *Status) failedLate() bool {
	hasVerdict := s.Updated && s.Verdict.Halts()
	return s.Placed && (hasVerdict || s.Code == CodeFailedLate)
}

// allowsRollback reports whether a stuck host is known to blame the revision.
func (s *Status) allowsRollback() bool {
	lacksVerdict := !s.HasPod && s.failedLate()
	return !lacksVerdict && s.Verdict.allowsRollback()
}

// judgeUpdate advances the verdict about a failed pod of the current revision.
func (a *attempt) judgeUpdate(pod Pod) {
	w := &a.m.Watch
	if w.Verdict == verdictFailing {
		a.haltIfEnoughHaveFailed()
	}
	if !w.Verdict.Halts() {
		return
	}
	// The old pods show whether the revision is the cause, so all of their statuses are needed.
	if a.peers().unknown {
		a.awaitStatuses()
		return
	}
	a.awaitOldPods()
	oldPods := a.peers().oldPodsState()
	haltedInOutage := w.Verdict == verdictHalted && a.m.Outage.Shared
	switch {
	case a.m.Outage.Expired: // the new pod may be what breaks the old pods
		w.setVerdict(verdictFailed, a.now)
	case oldPods == oldPodsFail:
		w.setVerdict(verdictOutage, a.now)
		w.OutageEnded = time.Time{}
		w.forgive()
	case w.Verdict == verdictOutage, haltedInOutage:
		a.judgeAfterOutage(pod)
	case oldPods == oldPodsWork:
		a.failRevisionAfter(outageDelay)
	case oldPods == oldPodsMayFail:
		a.failRevisionAfter(protect.MinWatchTime)
	}
}

// haltIfEnoughHaveFailed halts the update if enough pods have failed, including this host's pod. In the first wave, one pod is enough.
func (a *attempt) haltIfEnoughHaveFailed() {
	w := &a.m.Watch
	switch {
	case a.view.Common.Stage.Waves > 1 && a.isCanary():
		w.setVerdict(verdictHalted, a.now)
	case !a.peers().isFailingShare(true, true): // the status of the next host that fails causes a plan
	case a.peers().unknown: // the pods without a status may work
		a.awaitStatuses()
	default:
		w.setVerdict(verdictHalted, a.now)
	}
}

// judgeAfterOutage gives the pod outageRecovery after the old pods have recovered. If it still fails then, the revision has failed.
func (a *attempt) judgeAfterOutage(pod Pod) {
	w := &a.m.Watch
	w.setVerdict(verdictOutage, a.now)
	w.forgive()
	if w.OutageEnded.IsZero() {
		w.OutageEnded = a.now
	}
	end := w.OutageEnded.Add(outageRecovery)
	a.wakeAt(end)
	if a.hasPassed(end) && pod.failsAfter(end) {
		w.setVerdict(verdictFailed, a.now)
	}
}

// failRevisionAfter blames the revision if the old pods have not failed within some time after the halt.
func (a *attempt) failRevisionAfter(patience time.Duration) {
	w := &a.m.Watch
	end := w.Changed.Add(patience)
	a.wakeAt(end)
	if a.hasPassed(end) {
		w.setVerdict(verdictFailed, a.now)
	}
}

// setVerdictFields adds the verdict to a status. A pod that halts the update is not available, even while it is ready.
func (a *attempt) setVerdictFields(s *Status) {
	if !s.Placed {
		return
	}
	w := a.m.Watch
	if !s.HasPod && a.haltsUpdate() {
		s.Since = w.Changed
	}
	if s.Stuck && s.Updated && a.isStuckInOutage() {
		s.Verdict = verdictOutage
		return
	}
	if w.Verdict == verdictNone || w.Revision != s.Revision {
		return
	}
	s.Verdict = w.Verdict
	if s.failedLate() && !s.Terminating {
		s.Available, s.Since = false, w.Changed
	}
}
