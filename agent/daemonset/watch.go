package daemonset

import (
	"time"

	"github.com/picketd/picket/internal/protocol/trial"
	"github.com/picketd/picket/internal/spec/protect"
)

// This file watches a new pod after its host's turn, and decides whether the pod has failed. verdict.go decides what that means for the
// update. See "Late failures" in docs/design/rollouts.md.

// watchLevel is fleetlevel.Level8. Older hosts cannot read a verdict.
const watchLevel = 8

const (
	minWatchTime = protect.MinWatchTime
	// repeatTime is how long the watch lasts after a single failure. A second failure within this time makes a pod unstable.
	repeatTime = trial.RepeatTime
	// recoveryTime is how long a failed pod has to stay ready. Pod.Unstable alone is not enough, because a recreated pod starts as stable.
	recoveryTime = 2 * time.Minute
)

// watch is a host's memory of the pod that an update gave it; zero if no pod is watched. It also covers a pod that is recreated.
type watch struct {
	Revision string
	Config   string `json:",omitempty"`
	// Ignored: the replaced pod was unstable, and no update was the cause. OnlyConfig: it had the same template, and had not failed.
	Ignored, OnlyConfig bool `json:",omitempty"`
	// Since is when the host began to wait for the pod to start. Started is when the pod had started; only later failures count.
	Since, Started time.Time `json:",omitzero"`
	// Until is the earliest end of the watch; zero until the pod has been available.
	Until time.Time `json:",omitzero"`
	// Verdict has had its value since Changed.
	Verdict verdict   `json:",omitempty"`
	Changed time.Time `json:",omitzero"`
	// OutageEnded is when the old pods recovered, with verdictOutage.
	OutageEnded time.Time `json:",omitzero"`
	// Record is the evidence from which the verdict follows.
	Record trial.Record `json:",omitzero"`
	// Trouble is recorded only for protected DaemonSets.
	Trouble trouble `json:",omitzero"`
}

func (w *watch) exists() bool { return w.Revision != "" }

func (w *watch) covers(pod Pod) bool { return w.Revision == pod.Revision }

// wasAvailable reports whether the pod has ever been available. hasStarted is false again while it resumes.
func (w *watch) wasAvailable() bool { return !w.Until.IsZero() }

func (w *watch) hasStarted() bool { return !w.Started.IsZero() }

// resumedInTime reports whether the pod last began to start before the end of the watch.
func (w *watch) resumedInTime() bool { return w.Since.Before(w.Until) }

// doubtsTemplate reports whether the pod has a new template, and has failed or has never worked.
func (w *watch) doubtsTemplate() bool {
	return !w.OnlyConfig && (w.Verdict.isFailure() || !w.wasAvailable())
}

// Restart makes the watch wait for the pod to start again, after a reboot or with a new pod. The record stays.
func (w *watch) Restart(now time.Time) {
	if w.exists() {
		w.Since, w.Started = now, time.Time{}
	}
}

func (w *watch) setVerdict(v verdict, now time.Time) {
	if w.Verdict != v {
		w.Verdict, w.Changed, w.OutageEnded = v, now, time.Time{}
	}
}

// forgive drops the disruptions, because they had a cause elsewhere.
func (w *watch) forgive() { w.Record, w.Trouble = w.Record.Forgive(), trouble{} }

func (w *watch) extendTo(t time.Time) { w.Until = latestOf(w.Until, t) }

func (a *attempt) watchesUpdates() bool {
	return a.view.Common.Level >= watchLevel && !isOnDelete(a.view.DaemonSet)
}

// beginWatch watches the pod of the current revision, unless a rollback restores it.
func (a *attempt) beginWatch(ignored, onlyConfig bool) {
	a.m.Watch = watch{}
	if a.watchesUpdates() && (!a.isRollback() || onlyConfig) {
		a.m.Watch = watch{Revision: a.view.Revision, Config: a.view.Config, Ignored: ignored, OnlyConfig: onlyConfig, Since: a.now}
		a.m.Watch.Record.Seen = a.now
	}
}

// watchSuccessor watches the pod that replaces old.
func (a *attempt) watchSuccessor(old Pod) {
	w := a.m.Watch
	watched := w.covers(old) && !w.Ignored
	templateFailed := watched && w.doubtsTemplate()
	a.beginWatch(a.crashes(old) && !watched, old.Revision == a.view.Revision && !templateFailed)
}

// watchCreated watches a pod of the current revision that an attempt creates, unless the watch already covers it.
func (a *attempt) watchCreated() {
	if w := a.m.Watch; a.hasDeadline() && (w.Revision != a.view.Revision || w.Config != a.view.Config) {
		a.beginWatch(w.Ignored, a.m.OnlyConfig && w.Revision == a.view.Revision)
	}
}

// followPod keeps the watch on the host's only live pod, or ends it.
func (a *attempt) followPod(pod Pod) {
	w := &a.m.Watch
	switch {
	case a.isRollback() && a.isCurrent(pod) && !w.OnlyConfig:
		*w = watch{} // the failed update has not reached this pod
	case w.covers(pod):
	case pod.Kept && w.Verdict.Halts():
		w.Revision = pod.Revision // this revision retains the change that failed
	case a.view.isNew(pod) && a.leadsOtherWaves():
		a.beginWatch(pod.Unstable, false) // the pod is from before the fleet level was raised, or the memory was lost
	default:
		*w = watch{}
	}
}

// updateWatch sets the verdict about the watched pod, and ends the watch when it is over.
func (a *attempt) updateWatch() {
	w, live := &a.m.Watch, a.livePods()
	var pod Pod
	switch {
	case a.isLeaving() || isOnDelete(a.view.DaemonSet):
		*w = watch{}
	case a.m.Updating || len(live) > 1:
		return // the deadline of the turn applies
	case len(live) == 1:
		pod = live[0]
		a.followPod(pod)
	case w.hasStarted():
		w.Restart(a.now)
	}
	if !w.exists() {
		return
	}
	if a.isFuture(w.Since, w.Started, w.Changed, w.OutageEnded) {
		w.Restart(a.now)
		w.Changed, w.OutageEnded, w.Until = a.now, time.Time{}, a.now.Add(a.watchTime())
	}
	a.recordStart(pod)
	if !w.wasAvailable() {
		return // the deadline of the attempt applies
	}
	pod = a.withoutRoutine(pod)
	if w.Verdict.Halts() || !a.isExcused() {
		a.judgePod(pod)
	} else {
		w.setVerdict(verdictNone, a.now)
	}
	if w.Verdict.isFailure() && a.watchesCurrent() {
		a.judgeUpdate(pod)
	}
	if a.isWatchOver(pod) {
		*w = watch{}
	}
}

// watchesCurrent reports whether the watched pod is of the current revision.
func (a *attempt) watchesCurrent() bool {
	w := a.m.Watch
	if live := a.livePods(); len(live) > 0 {
		w.Config = live[0].Config
	}
	return w.exists() && a.isCurrent(Pod{Revision: w.Revision, Config: w.Config})
}

// recordStart sets watch.Started. After a reboot, a pod may crash until the services that it needs have started.
func (a *attempt) recordStart(pod Pod) {
	switch w := &a.m.Watch; {
	case w.hasStarted() || !a.isAvailable(pod):
	case !w.wasAvailable():
		w.Started, w.Until = a.now, a.now.Add(a.watchTime())
		w.Record.Seen = a.now
	case a.hasPassed(latestOf(w.Since, pod.ReadySince).Add(probationTime)):
		w.Started = a.now
		if w.resumedInTime() {
			w.extendTo(a.now.Add(minWatchTime)) // a failure may need that much uptime
		}
	}
}

// lastDisruption returns when the pod last restarted or changed its readiness.
func (pod Pod) lastDisruption() time.Time {
	if pod.Ready {
		return latestOf(pod.ReadySince, pod.LastRestart)
	}
	return latestOf(pod.unavailableSince(), pod.LastRestart)
}

// isSteady reports whether the pod is ready and stable.
func (pod Pod) isSteady() bool { return pod.Ready && !pod.Unstable }

// judgePod decides whether the pod has failed or recovered. pod is zero if the host has no live pod.
func (a *attempt) judgePod(pod Pod) {
	switch w := &a.m.Watch; {
	case w.Verdict.isFailure():
		if a.phase() != phaseResuming && a.hasRecovered(pod) && !a.isKilledRepeatedly() {
			w.setVerdict(verdictNone, a.now)
			w.Started, w.Trouble = a.now, trouble{}
			w.extendTo(pod.lastDisruption().Add(repeatTime))
		}
	case a.hasFailedTrial() && !a.isBlip(), a.isKilledRepeatedly(), a.staysDown():
		w.setVerdict(verdictFailing, a.now)
	case a.phase() == phaseResuming:
		if a.failsToResume(pod) {
			w.setVerdict(verdictFailing, a.now)
		}
	case pod.Ready && a.isUndisturbed(pod) && !w.awaitsSecondKill():
		w.setVerdict(verdictNone, a.now)
	case pod.Unstable && !a.isBlip():
		w.setVerdict(verdictFailing, a.now)
	case w.Verdict == verdictNone:
		w.setVerdict(verdictDisrupted, a.now)
		w.extendTo(a.now.Add(repeatTime))
	}
}

func (a *attempt) hasRecovered(pod Pod) bool {
	return pod.isSteady() && !a.hasFailedTrial() && a.hasPassed(pod.lastDisruption().Add(recoveryTime))
}

// staysDown reports whether the pod has not been ready for the progress deadline.
func (a *attempt) staysDown() bool {
	down := a.m.Watch.Record.Down
	return !down.IsZero() && a.hasExpired(down)
}

// failsToResume reports whether the pod is still down or crashing at the end of the progress deadline.
func (a *attempt) failsToResume(pod Pod) bool {
	end := a.m.Watch.Since.Add(progressDeadline(a.view.DaemonSet))
	return a.hasPassed(end) && !pod.isSteady() && pod.failsAfter(end)
}

// failsAfter reports whether the pod is not ready, or was disrupted after t.
func (pod Pod) failsAfter(t time.Time) bool { return !pod.Ready || pod.lastDisruption().After(t) }

// isUndisturbed reports whether the pod has had no disruption since its start, or none for repeatTime.
func (a *attempt) isUndisturbed(pod Pod) bool {
	last := pod.lastDisruption()
	return !last.After(a.m.Watch.Started) || !pod.Unstable && a.hasPassed(last.Add(repeatTime))
}

// isWatchOver reports whether the watch time has passed, the update has ended, and no failure is still to be judged.
func (a *attempt) isWatchOver(pod Pod) bool {
	switch w := a.m.Watch; {
	case w.Verdict.Halts() || !a.hasPassed(w.Until):
		return false
	case w.Verdict == verdictFailing:
		if !a.hasPassed(w.Changed.Add(a.watchTime())) {
			return false // more hosts may fail
		}
	case w.Ignored, pod.Ready && a.phase() != phaseResuming:
	case w.Verdict == verdictDisrupted, w.resumedInTime():
		return false // the pod went down within the watch, and has neither recovered nor failed
	}
	return !a.watchesCurrent() || !a.isIncomplete() && !a.awaitsStatuses()
}

// isIncomplete reports whether a wave has yet to end, or a host has yet to be updated. Hosts that the update skips do not count.
func (a *attempt) isIncomplete() bool {
	if stage := a.view.Common.Stage; stage.Number > 0 && !stage.IsReleased() {
		return true
	}
	return a.peers().updating
}
