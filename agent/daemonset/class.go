package daemonset

import (
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
)

// Class says what a host's status means to the other hosts. Most hosts of a large fleet are in ClassDone or ClassAway, and their
// statuses cost the others nothing.
type Class uint8

// The classes, by the attention that they need.
const (
	ClassNone     Class = iota // the host does not count
	ClassAway                  // no pod is wanted on the host, and none runs
	ClassDone                  // the pod is available, stable and up to date
	ClassTroubled              // users should see the host, but no update is concerned
	ClassPending               // an update concerns the host
	Classes       = iota
)

// Class returns the class of a status. revision is the current one; the fields that the receiver sets must be set.
func (s Status) Class(ds *appsv1.DaemonSet, revision string) Class {
	switch {
	case s.HasPod && (!s.Updated || s.Revision != revision), s.Updating, s.Stuck, s.Aside, s.Code == CodeSoaking:
		return ClassPending
	case s.Silent != "", s.Unheard, s.Generation != ds.Generation, s.Placed != s.HasPod:
		return ClassTroubled
	case !s.Placed:
		return ClassAway
	case s.Ready && s.Available && !s.Unstable:
		return ClassDone
	}
	return ClassTroubled
}

// Concerns reports whether a host has to plan again after another host's status went from one class to another. settled is false if the
// host itself is in ClassPending, or if hosts are excluded: then every status may matter. Otherwise only an update that begins, goes on
// or ends elsewhere does.
func Concerns(settled bool, before, now Class) bool {
	return !settled || before == ClassPending || now == ClassPending
}

// NeedsOthers reports whether Plan may need Others although none of these hosts is in ClassPending. In a large fleet it takes long to gather
// them.
func (v *View) NeedsOthers(o Observed) bool {
	isOld := func(pod Pod) bool { return !v.isCurrent(pod) }
	return len(v.Waves) > 0 || len(v.Common.Exclusions) > 0 || o.Memory != o.Memory.afterTurn() || slices.ContainsFunc(o.Pods, isOld)
}

// Rest stands for the hosts in ClassDone and ClassAway in a sum.
type Rest struct {
	Done, Away int32
	Revision   string    // the one that those in ClassDone run
	Latest     time.Time // the latest Status.Since of these hosts
	// Course is how far the update has gone through its waves.
	Course WaveProgress
}
