package daemonset

import (
	"slices"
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
}

// Restart makes the watch wait for the pod to start again, after a reboot or with a new pod. The record stays.
func (w *watch) Restart(now time.Time) {
	if w.Revision != "" {
		w.Since, w.Started = now, time.Time{}
	}
}

func (w *watch) setVerdict(v verdict, now time.Time) {
	if w.Verdict != v {
		w.Verdict, w.Changed, w.OutageEnded = v, now, time.Time{}
	}
}

func (w *watch) extendTo(t time.Time) { w.Until = latestOf(w.Until, t) }

func latestOf(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }

// beginWatch watches the pod of the current revision, unless a rollback restores it.
func (p *planner) beginWatch(ignored, onlyConfig bool) {
	p.Memory.Watch = watch{}
	if p.view.Common.Level >= watchLevel && !isOnDelete(p.view.DaemonSet) && (p.view.RolledBackFrom == "" || onlyConfig) {
		p.Memory.Watch = watch{Revision: p.view.Revision, Config: p.view.Config, Ignored: ignored, OnlyConfig: onlyConfig, Since: p.now}
		p.Memory.Watch.Record.Seen = p.now
	}
}

// watchSuccessor watches the pod that replaces old.
func (p *planner) watchSuccessor(old Pod) {
	w := p.Memory.Watch
	watched := w.Revision == old.Revision && !w.Ignored
	templateFailed := watched && !w.OnlyConfig && (w.Verdict >= verdictFailing || w.Until.IsZero())
	p.beginWatch(old.Unstable && !watched, old.Revision == p.view.Revision && !templateFailed)
}

// watchCreated watches a pod of the current revision that an attempt creates, unless the watch already covers it.
func (p *planner) watchCreated() {
	if w := p.Memory.Watch; !p.Memory.Since.IsZero() && (w.Revision != p.view.Revision || w.Config != p.view.Config) {
		p.beginWatch(w.Ignored, p.Memory.OnlyConfig && w.Revision == p.view.Revision)
	}
}

// followPod keeps the watch on the host's only live pod, or ends it.
func (p *planner) followPod(pod Pod) {
	w, stage := &p.Memory.Watch, p.view.Common.Stage
	switch {
	case p.view.RolledBackFrom != "" && p.isCurrent(pod) && !w.OnlyConfig:
		*w = watch{} // the failed update has not reached this pod
	case w.Revision == pod.Revision:
	case pod.Kept && w.Verdict.Halts():
		w.Revision = pod.Revision // this revision retains the change that failed
	case p.isCurrent(pod) && !pod.Kept && !stage.IsReleased() && !stage.isAhead(p.ownWave()):
		p.beginWatch(pod.Unstable, false) // the pod is from before the fleet level was raised, or the memory was lost
	default:
		*w = watch{}
	}
}

// updateWatch sets the verdict about the watched pod, and ends the watch when it is over.
func (p *planner) updateWatch() {
	w, live := &p.Memory.Watch, p.livePods()
	var pod Pod
	switch {
	case !p.Placement.ShouldContinue || !p.Placement.ShouldRun && len(live) == 0 || isOnDelete(p.view.DaemonSet):
		*w = watch{}
	case p.Memory.Updating || len(live) > 1:
		return // the deadline of the turn applies
	case len(live) == 1:
		pod = live[0]
		p.followPod(pod)
	case !w.Started.IsZero():
		w.Restart(p.now)
	}
	if w.Revision == "" {
		return
	}
	if latestOf(w.Since, w.Started, w.Changed, w.OutageEnded).After(p.now) { // the clock was set back
		w.Restart(p.now)
		w.Changed, w.OutageEnded, w.Until = p.now, time.Time{}, p.now.Add(p.watchTime())
	}
	p.recordStart(pod)
	if w.Until.IsZero() {
		return // the deadline of the attempt applies
	}
	if w.Verdict.Halts() || !p.isExcused() {
		p.judgePod(pod)
	} else {
		w.setVerdict(verdictNone, p.now)
	}
	if w.Verdict >= verdictFailing && p.watchesCurrent() {
		p.judgeUpdate(pod)
	}
	if p.isWatchOver(pod) {
		*w = watch{}
	}
}

func (p *planner) watchTime() time.Duration {
	return protect.WatchTime(p.view.DaemonSet.Annotations)
}

// watchesCurrent reports whether the watched pod is of the current revision.
func (p *planner) watchesCurrent() bool {
	w := p.Memory.Watch
	if live := p.livePods(); len(live) > 0 {
		w.Config = live[0].Config
	}
	return w.Revision != "" && p.isCurrent(Pod{Revision: w.Revision, Config: w.Config})
}

// recordStart sets watch.Started. After a reboot, a pod may crash until the services that it needs have started.
func (p *planner) recordStart(pod Pod) {
	switch w := &p.Memory.Watch; {
	case !w.Started.IsZero() || !p.isAvailable(pod):
	case w.Until.IsZero():
		w.Started, w.Until = p.now, p.now.Add(p.watchTime())
		w.Record.Seen = p.now
	case p.hasPassed(latestOf(w.Since, pod.ReadySince).Add(probationTime)):
		w.Started = p.now
		if w.Since.Before(w.Until) {
			w.extendTo(p.now.Add(minWatchTime)) // a failure may need that much uptime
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

// judgePod decides whether the pod has failed or recovered. pod is zero if the host has no live pod.
func (p *planner) judgePod(pod Pod) {
	w, last := &p.Memory.Watch, pod.lastDisruption()
	switch {
	case w.Verdict >= verdictFailing:
		if !w.Started.IsZero() && pod.Ready && !pod.Unstable && !p.hasFailedTrial() && p.hasPassed(last.Add(recoveryTime)) {
			w.setVerdict(verdictNone, p.now)
			w.Started = p.now
			w.extendTo(last.Add(repeatTime))
		}
	case p.hasFailedTrial(), !w.Record.Down.IsZero() && p.hasExpired(w.Record.Down):
		w.setVerdict(verdictFailing, p.now)
	case w.Started.IsZero():
		if end := w.Since.Add(progressDeadline(p.view.DaemonSet)); p.hasPassed(end) && (!pod.Ready || pod.Unstable && last.After(end)) {
			w.setVerdict(verdictFailing, p.now)
		}
	case pod.Ready && (!last.After(w.Started) || !pod.Unstable && p.hasPassed(last.Add(repeatTime))):
		w.setVerdict(verdictNone, p.now)
	case pod.Unstable:
		w.setVerdict(verdictFailing, p.now)
	case w.Verdict == verdictNone:
		w.setVerdict(verdictDisrupted, p.now)
		w.extendTo(p.now.Add(repeatTime))
	}
}

// isWatchOver reports whether the watch time has passed, the update has ended, and no failure is still to be judged.
func (p *planner) isWatchOver(pod Pod) bool {
	switch w := p.Memory.Watch; {
	case w.Verdict.Halts() || !p.hasPassed(w.Until):
		return false
	case w.Verdict == verdictFailing:
		if !p.hasPassed(w.Changed.Add(p.watchTime())) {
			return false // more hosts may fail
		}
	case !w.Ignored && (!pod.Ready || w.Started.IsZero()) && (w.Verdict == verdictDisrupted || w.Since.Before(w.Until)):
		return false
	}
	return !p.watchesCurrent() || !p.updateContinues()
}

// updateContinues reports whether a wave has yet to end, or a host has yet to be updated. Hosts that the update skips do not count.
func (p *planner) updateContinues() bool {
	if stage := p.view.Common.Stage; stage.Number > 0 && !stage.IsReleased() {
		return true
	}
	for node, w := range p.view.Others {
		if s := &w.Status; p.view.Common.isCounted(node) && (s.Updating || s.isOld() && !s.cannotUpdate()) {
			return true
		}
	}
	return p.awaitsStatuses()
}

// awaitsStatuses reports whether a reachable peer has no status here, as after a restart of the agent. If so, it schedules a wake-up,
// because the status of a host that is done causes no plan.
func (p *planner) awaitsStatuses() bool {
	for node, w := range p.view.Others {
		if !w.Told && !w.Failed && p.view.Common.isCounted(node) {
			p.wakeAt(p.now.Add(probationTime))
			return true
		}
	}
	return false
}
