package daemonset

import (
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
)

// Class groups host statuses by their relevance to other hosts. Most hosts of a large fleet are in ClassDone or ClassAway, and their
// statuses cause no work on other hosts.
type Class uint8

// These are the classes, in order of increasing relevance.
const (
	ClassNone     Class = iota // the host does not count
	ClassAway                  // no pod is wanted on the host, and none runs
	ClassDone                  // the pod is available, stable and up to date
	ClassTroubled              // the host has a problem that is unrelated to an update
	ClassPending               // the host is involved in an update
	Classes       = iota
)

// Class returns the class of a status. revision is the current one; the fields that the receiver sets must be set.
func (s Status) Class(ds *appsv1.DaemonSet, revision string) Class {
	isOutdated := !s.Updated || s.Revision != revision
	isStable := !s.Unstable && s.Verdict == verdictNone
	switch {
	case s.HasPod && isOutdated, s.AwaitsFirstPod():
		// The update has yet to reach the host.
		return ClassPending
	case s.Updating, s.Stuck, s.Aside:
		// The host is in its turn, or cannot take it.
		return ClassPending
	case s.Code.isSoak(), s.Verdict >= verdictFailing:
		// The new pod is on trial, or has failed.
		return ClassPending
	case s.Silent != "", s.Unheard, s.Generation != ds.Generation:
		// The status may be out of date.
		return ClassTroubled
	case s.Placed != s.HasPod:
		// The pod is missing or misscheduled.
		return ClassTroubled
	case !s.Placed:
		return ClassAway
	case s.Ready && s.Available && isStable:
		return ClassDone
	}
	return ClassTroubled
}

// Concerns reports whether a host has to plan again after another host's class has changed. settled is false if the host itself is in
// ClassPending or if hosts are excluded; then every status matters. Otherwise only statuses that enter, stay in or leave ClassPending do.
func Concerns(settled bool, before, now Class) bool {
	return !settled || before == ClassPending || now == ClassPending
}

// NeedsOthers reports whether Plan may need Others, which are expensive to collect, although no host is in ClassPending.
func (v *View) NeedsOthers(o Observed) bool {
	// Stages and exclusions depend on the statuses of all hosts.
	if len(v.Waves) > 0 || len(v.Common.Exclusions) > 0 {
		return true
	}
	// The host remembers a turn that has not ended.
	if o.Memory != o.Memory.afterTurn() {
		return true
	}
	// The verdict about a watched pod depends on the other pods, and so does the end of a halt.
	if o.Memory.Watch.Revision != "" || o.Memory.Halted != "" {
		return true
	}
	// Outside the window, a host that has no pod and remembers none takes the revision from the other hosts.
	if v.Window.Closed && o.Memory.Last == "" && len(o.Pods) == 0 {
		return true
	}
	// An old pod needs a turn.
	return slices.ContainsFunc(o.Pods, func(pod Pod) bool { return !v.isCurrent(pod) })
}

// Rest summarizes the hosts in ClassDone and ClassAway for Sum.
type Rest struct {
	Done, Away int32
	Revision   string    // the revision that the hosts in ClassDone run
	Latest     time.Time // the latest Status.Since of these hosts
	// Course is the progress of an update in waves.
	Course WaveProgress
}
