package daemonset

import (
	"time"

	"github.com/picketd/picket/internal/protocol/trial"
	"github.com/picketd/picket/internal/spec/protect"
)

// This file begins and ends the watch of a new pod, and moves the pod from phase to phase. watchedpod.go decides whether the pod has failed,
// and podverdict.go what that means for the update. See "Late failures" in docs/design/rollouts.md.

// watch is a host's memory of the pod that an update gave it; zero if no pod is watched. It also covers a pod that is recreated.
type watch struct {
	Revision string
	Config   string `json:",omitempty"`
	// Ignored: the replaced pod was unstable, and no update was the cause.
	Ignored bool `json:",omitempty"`
	// Restarts: the update is of the kind Restart.
	Restarts bool `json:"OnlyConfig,omitempty"`
	// Since is when the host began to wait for the pod to start. Started is when the pod had started; only later failures count.
	Since, Started time.Time `json:",omitzero"`
	// Until is the earliest end of the watch; zero until the pod has been available.
	Until time.Time `json:",omitzero"`
	// Verdict has had its value since Changed.
	Verdict podVerdict `json:",omitempty"`
	Changed time.Time  `json:",omitzero"`
	// OutageEnded is when the old pods recovered, with verdictOutage.
	OutageEnded time.Time `json:",omitzero"`
	// Record is the evidence from which the verdict follows.
	Record trial.Record `json:",omitzero"`
	// Trouble is recorded only for protected DaemonSets.
	Trouble trouble `json:",omitzero"`
	// BeforeWaves: the pod has replaced a broken pod of a protected DaemonSet, which waits for no wave. A door reacts within seconds, so
	// this is not saved.
	BeforeWaves bool `json:"-"`
}

func (w *watch) exists() bool { return w.Revision != "" }

func (w *watch) covers(pod Pod) bool { return w.Revision == pod.Revision }

// wasAvailable reports whether the pod has ever been available. hasStarted is false again while it resumes.
func (w *watch) wasAvailable() bool { return !w.Until.IsZero() }

func (w *watch) hasStarted() bool { return !w.Started.IsZero() }

// resumedInTime reports whether the pod last began to start before the end of the watch.
func (w *watch) resumedInTime() bool { return w.Since.Before(w.Until) }

// Restart makes the watch wait for the pod to start again, after a reboot or with a new pod. The record stays.
func (w *watch) Restart(now time.Time) {
	if w.exists() {
		w.Since, w.Started = now, time.Time{}
	}
}

func (w *watch) setVerdict(v podVerdict, now time.Time) {
	if w.Verdict != v {
		w.Verdict, w.Changed, w.OutageEnded = v, now, time.Time{}
	}
}

// forgive drops the disruptions, because they had a cause elsewhere.
func (w *watch) forgive() { w.Record, w.Trouble = w.Record.Forgive(), trouble{} }

func (w *watch) extendTo(t time.Time) { w.Until = latestOf(w.Until, t) }

func (a *attempt) watchesUpdates() bool { return !isOnDelete(a.view.DaemonSet) }

// beginWatch watches the pod of the current revision, unless a rollback restores it.
func (a *attempt) beginWatch(ignored bool) {
	a.m.Watch = watch{}
	if a.isRollback() || !a.watchesUpdates() {
		return
	}
	a.m.Watch = watch{Revision: a.view.Revision, Config: a.view.Config, Ignored: ignored, Restarts: a.isRestart(), Since: a.now}
	a.m.Watch.Record.Seen = a.now
}

// watchSuccessor watches the pod that replaces old.
func (a *attempt) watchSuccessor(old Pod) {
	w := a.m.Watch
	wasJudged := w.covers(old) && !w.Ignored
	// If the old pod crashed while it was judged, an update was the cause, and the new pod has no excuse.
	ignored := a.crashes(old) && !wasJudged
	a.beginWatch(ignored)
	a.m.Watch.BeforeWaves = a.m.Watch.exists() && a.isProtected() && a.view.Common.Stage.Number == 0
}

// watchCreated watches a pod of the current revision that an attempt creates, unless the watch already covers it.
func (a *attempt) watchCreated() {
	w := a.m.Watch
	isCovered := w.Revision == a.view.Revision && w.Config == a.view.Config
	if a.hasDeadline() && !isCovered {
		a.beginWatch(w.Ignored)
	}
}

// followPod keeps the watch on the host's only live pod, or ends it.
func (a *attempt) followPod(pod Pod) {
	w := &a.m.Watch
	switch {
	case a.isRollback() && a.isCurrent(pod):
		*w = watch{} // the failed update has not reached this pod
	case w.covers(pod): // it is the watched pod, or was recreated
	case pod.Kept && w.Verdict.Halts():
		w.Revision = pod.Revision // this revision retains the change that failed
	case a.view.isNew(pod) && a.leadsOtherWaves():
		a.beginWatch(pod.Unstable) // the memory is lost, or from a release without watches
	default:
		*w = watch{}
	}
}

// updateWatch moves the watched pod to its next phase, sets the verdict about it, and ends the watch when it is over.
func (a *attempt) updateWatch() {
	w, live := &a.m.Watch, a.livePods()
	var pod Pod // zero if the host has no live pod
	switch {
	case a.isLeaving() || isOnDelete(a.view.DaemonSet):
		*w = watch{}
	case a.m.Updating || len(live) > 1:
		return // the deadline of the turn applies
	case len(live) == 1:
		pod = live[0]
		a.followPod(pod)
	case w.hasStarted():
		w.Restart(a.now) // the pod was deleted or has ended
	}
	if !w.exists() {
		return
	}
	// After the clock was set back, the watch begins again.
	if a.isFuture(w.Since, w.Started, w.Changed, w.OutageEnded) {
		w.Restart(a.now)
		w.Changed, w.OutageEnded = a.now, time.Time{}
		w.Until = a.now.Add(a.watchTime())
	}

	switch a.phase() {
	case phaseReplacing, phaseStarting:
		a.recordFirstStart(pod)
	case phaseResuming:
		a.recordResumption(pod)
	}

	// A pod that has just started is judged in the same plan. Until then, only the progress deadline can fail it.
	if a.phase().hasBeenAvailable() {
		pod = a.withoutRoutine(pod)
		a.judge(pod)
		a.endWatchIfOver(pod)
	}
}

// watchesCurrent reports whether the watched pod is of the current revision.
func (a *attempt) watchesCurrent() bool {
	w := a.m.Watch
	live := a.livePods()
	if len(live) > 0 {
		w.Config = live[0].Config
	}
	return w.exists() && a.isCurrent(Pod{Revision: w.Revision, Config: w.Config})
}

// recordFirstStart ends phaseStarting when the pod is available. The watch time counts from then.
func (a *attempt) recordFirstStart(pod Pod) {
	a.awaitAvailable(pod)
	if !a.isAvailable(pod) {
		return
	}
	w := &a.m.Watch
	w.Started = a.now
	w.Until = a.now.Add(a.watchTime())
	w.Record.Seen = a.now
}

// recordResumption ends phaseResuming when the pod has been ready for probationTime. After a reboot, a pod may crash until the services
// that it needs have started.
func (a *attempt) recordResumption(pod Pod) {
	a.awaitAvailable(pod)
	if !a.isAvailable(pod) {
		return
	}
	w := &a.m.Watch
	probationEnd := latestOf(w.Since, pod.ReadySince).Add(probationTime)
	if !a.hasPassed(probationEnd) {
		a.wakeAt(probationEnd)
		return
	}
	w.Started = a.now
	// A failure may need that much uptime.
	if w.resumedInTime() {
		w.extendTo(a.now.Add(protect.MinWatchTime))
	}
}

// endWatchIfOver ends the watch when its time has passed, no failure is still to be judged, and the update has ended.
func (a *attempt) endWatchIfOver(pod Pod) {
	w := &a.m.Watch
	// A halt lasts until the pod has recovered or is replaced.
	if w.Verdict.Halts() {
		return
	}
	if !a.hasPassed(w.Until) {
		a.wakeAt(w.Until)
		return
	}
	// More hosts may fail, and this pod has to count with theirs.
	countsUntil := w.Changed.Add(a.watchTime())
	if w.Verdict == verdictFailing && !a.hasPassed(countsUntil) {
		a.wakeAt(countsUntil)
		return
	}
	if a.isDownWithoutVerdict(pod) {
		return
	}
	// The pod can still halt the update on other hosts.
	if a.watchesCurrent() && a.isIncomplete() {
		return
	}
	if a.watchesCurrent() && a.peers().unknown {
		a.awaitStatuses()
		return
	}
	*w = watch{}
}

// isDownWithoutVerdict reports whether the pod went down within the watch time, and has neither recovered nor failed.
func (a *attempt) isDownWithoutVerdict(pod Pod) bool {
	w := &a.m.Watch
	isUp := pod.Ready && a.phase() != phaseResuming
	if isUp || w.Ignored || w.Verdict.isFailure() {
		return false
	}
	return w.Verdict == verdictDisrupted || w.resumedInTime()
}

// isIncomplete reports whether a wave has yet to end, or a host has yet to be updated. Hosts that the update skips do not count.
func (a *attempt) isIncomplete() bool {
	stage := a.view.Common.Stage
	if stage.Number > 0 && !stage.IsReleased() {
		return true
	}
	return a.peers().updating
}
