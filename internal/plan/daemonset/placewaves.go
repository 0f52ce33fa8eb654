package daemonset

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file lets a protected DaemonSet add and remove pods in waves. A first pod waits for its host's wave, and a removal for the last wave.

// placesInWaves reports whether the current revision has to pass the waves before its placement applies. The rollback of a new
// DaemonSet does not lead to a good revision.
func (p *planner) placesInWaves() bool {
	v := &p.view
	hasProtectedWaves := v.Common.Stage.Waves > 0 && p.isProtected()
	if !hasProtectedWaves || v.Ran {
		return false
	}
	return !p.isRollback() || protect.PlacementOf(v.DaemonSet.Annotations).New
}

// goodRevision returns the last good revision; "" if the DaemonSet has none yet.
func (p *planner) goodRevision() string {
	if protect.PlacementOf(p.view.DaemonSet.Annotations).New {
		return ""
	}
	return p.view.Fallback
}

// revisionNamed returns a revision of the history, or nil.
func (v *View) revisionNamed(hash string) *appsv1.ControllerRevision {
	if i := slices.IndexFunc(v.History, func(r *appsv1.ControllerRevision) bool { return RevisionHash(r) == hash }); i >= 0 {
		return v.History[i]
	}
	return nil
}

// placedBy returns the DaemonSet with the template of a revision, if a pod of that revision may run on this host; otherwise nil.
func (p *planner) placedBy(revision string) *appsv1.DaemonSet {
	r := p.view.revisionNamed(revision)
	if r == nil {
		return nil
	}
	template, err := Template(r)
	if err != nil {
		return nil // the error is reported when a pod is created from the revision
	}
	ds := *p.view.DaemonSet
	ds.Spec.Template = *template
	if !Place(&ds, p.self.Node).ShouldContinue {
		return nil
	}
	return &ds
}

// earlierRevisionHere returns the revision that the other hosts keep, if it places this host; otherwise "".
func (p *planner) earlierRevisionHere() string {
	for _, revision := range []string{p.mostCommonRevision(0), p.goodRevision()} {
		if revision != p.view.Revision && p.placedBy(revision) != nil {
			return revision
		}
	}
	return ""
}

// retainPlacement sets planner.retained if only the update removes this host's pod, and the last wave has not begun. It returns the
// DaemonSet whose placement applies. A label or a taint that the pod's own revision does not allow removes the pod at once.
func (p *planner) retainPlacement() *appsv1.DaemonSet {
	ds := p.view.DaemonSet
	if !p.placesInWaves() || p.view.Common.Stage.IsLast() || Place(ds, p.self.Node).ShouldContinue {
		return ds
	}
	revision := p.Memory.Last
	if live := p.livePods(); len(live) > 0 {
		revision = live[0].Revision
	}
	r := p.view.revisionNamed(revision)
	switch {
	case r == nil && p.isRemovalPending():
		revision = p.goodRevision() // the host has joined during the update, or has had its daemon stopped
	case r != nil && revisionmeta.IsFailedRevision(ds, r) && p.earlierRevisionHere() == "":
		return ds // only a failed update has placed the pod here
	}
	if earlier := p.placedBy(revision); earlier != nil {
		p.retained = revision
		return earlier
	}
	return ds
}

// isRemovalPending reports whether the update has yet to remove pods.
func (p *planner) isRemovalPending() bool {
	isHeld := protect.PlacementOf(p.view.DaemonSet.Annotations).Removes != ""
	return isHeld || p.anyOther(func(s *Status) bool { return s.Code == CodeRemoval })
}

func (p *planner) anyOther(match func(*Status) bool) bool {
	for _, w := range p.others {
		if !w.Reaped && match(&w.Status) {
			return true
		}
	}
	return false
}

// isNewlyPlaced reports whether this host has never had an available pod, and no good revision would give it one.
func (p *planner) isNewlyPlaced() bool {
	hasHadPod := len(p.pods) > 0 || p.Memory.Last != "" || p.Memory.Updating
	isPlacedByRevision := p.placement.ShouldRun && p.retained == ""
	if hasHadPod || !isPlacedByRevision || !p.placesInWaves() {
		return false
	}
	placement := protect.PlacementOf(p.view.DaemonSet.Annotations)
	if placement.New {
		return true
	}
	return placement.Changed && p.placedBy(p.goodRevision()) == nil
}

// withholdFirstPod sets planner.firstPod if a newly placed host may not create its pod yet. The host has no attempt meanwhile.
func (p *planner) withholdFirstPod() {
	if !p.isNewlyPlaced() {
		return
	}
	updating := !p.view.Common.Stage.IsLast() || p.rule.othersNeedUpdate() // otherwise the host has joined later
	switch {
	case p.isWaveClosed():
		p.firstPod = p.waveReason()
	case p.Memory.Halted != "":
		p.firstPod = cause{code: CodeFirstPod, detail: "the update has halted"}
	case updating && p.isPaused():
		p.firstPod = cause{code: CodeFirstPod, detail: "the update is paused"}
	case updating && p.view.Window.Closed:
		p.firstPod = cause{code: CodeFirstPod, detail: "the window is closed"}
	default:
		return
	}
	p.attempt.onWithheld()
}

// AwaitsFirstPod reports whether the update has yet to give a newly placed host its pod.
func (s *Status) AwaitsFirstPod() bool {
	isWithheld := s.Code == CodeWave || s.Code == CodeFirstPod
	return s.Placed && !s.HasPod && isWithheld
}

// placementAwaitsWindow reports whether the last wave would add or remove pods outside the maintenance window.
func (p *planner) placementAwaitsWindow() bool {
	changes := func(s *Status) bool {
		gainsOrLosesPod := s.Code == CodeRemoval || s.AwaitsFirstPod()
		return gainsOrLosesPod && s.Generation == p.view.Generation
	}
	if !p.view.Window.Closed || !p.placesInWaves() {
		return false
	}
	return changes(&p.Status) || p.anyOther(changes)
}
