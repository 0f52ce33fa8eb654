package daemonset

import (
	"net/netip"
	"slices"
	"strconv"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// buildStatus returns this host's status after the decision. A terminating pod is neither ready nor available, so no host relies on it.
func (p *planner) buildStatus() Status {
	s := Status{
		Node: p.self.Node.Name, View: p.ruling.Acknowledge, Tag: p.view.Common.Version().Tag, Generation: p.view.Generation,
		Placed: p.placement.ShouldRun, HasPod: len(p.pods) > 0, Aside: p.own.Aside || p.ruling.Abstain, Stuck: p.own.Stuck,
	}
	pod, ok := p.reportedPod()
	if ok {
		p.setPodFields(&s, pod)
	}
	if s.Stuck && !s.Terminating {
		s.Since = latestOf(p.Memory.Since, p.Memory.StuckAt)
	}
	p.attempt.setVerdictFields(&s)
	// Other hosts wait even if this host is not placed.
	s.Updating = p.Memory.Updating || p.isUpdating()
	s.Trial = p.attempt.trialReport(&s, p.heldByWave)
	s.Trial.Health = p.attempt.healthReport(&s, pod)
	if s.keepsPod() {
		s.Trial.Health |= p.comparisonReport(pod)
	}
	why := p.statusCause(s, pod)
	s.Code, s.Detail = why.code, shortenText(why.detail, maxDetail)
	s.Reason = messageArgs{cause: why, status: s, pod: pod.Name}.formatMessage()
	return s
}

// setPodFields sets the fields of the status that describe the pod.
func (p *planner) setPodFields(s *Status, pod Pod) {
	s.Revision, s.Updated = pod.Revision, p.isCurrent(pod)
	s.Kept = p.view.isKept(pod)
	s.PodUID, s.PodIPs, s.Phase = types.UID(pod.UID), statusIPs(pod.IPs), pod.Phase
	s.Restarts, s.LastRestart, s.ReadyContainers = pod.Restarts, pod.LastRestart, pod.ReadyContainers
	s.Created, s.Terminating, s.Unstable = pod.Created, p.isTerminating(pod), pod.Unstable
	s.Override, s.LabelsChanged, s.Containers = pod.Override, pod.LabelsChanged, pod.Containers
	s.Since = pod.Created
	switch {
	case s.Terminating:
		s.Since = p.stoppedAt(pod)
	case pod.Ready && p.view.DaemonSet != nil:
		s.Ready, s.Since = true, pod.ReadySince
		if p.attempt.isAvailable(pod) {
			s.Available, s.Since = true, p.attempt.availableAt(pod)
		}
	case pod.UnreadySince.After(pod.Created):
		s.Since = pod.UnreadySince
	}
}

// stoppedAt returns when the pod began to terminate; now, if this decision deletes it.
func (p *planner) stoppedAt(pod Pod) time.Time {
	switch {
	case !pod.Terminating:
		return p.now
	case pod.StoppedAt.After(pod.Created):
		return pod.StoppedAt
	}
	return pod.Created
}

// statusIPs returns a pod's IPs for a status: the primary one and the first of the other family, without zones.
func statusIPs(list []netip.Addr) (ips [2]netip.Addr) {
	for _, ip := range list {
		ip = ip.Unmap().WithZone("")
		switch {
		case !ip.IsValid():
		case !ips[0].IsValid():
			ips[0] = ip
		case !ips[1].IsValid() && ip.Is4() != ips[0].Is4():
			ips[1] = ip
		}
	}
	return ips
}

// reportedPod returns the pod that the status describes: the oldest one that is not terminating, else the oldest.
func (p *planner) reportedPod() (Pod, bool) {
	if len(p.pods) == 0 {
		return Pod{}, false
	}
	stays := func(pod Pod) bool { return !p.isTerminating(pod) }
	return p.pods[max(0, slices.IndexFunc(p.pods, stays))], true
}

// isUpdating reports whether a pod of an older revision has a newer one beside it, or is terminating without one that is available.
func (p *planner) isUpdating() bool {
	hasRevision := p.view.DaemonSet != nil && p.view.Revision != ""
	// A change of the pod before the host's wave is not an update.
	if !hasRevision || p.heldByWave {
		return false
	}
	var oldLeaves, oldStays, newStays, replaced bool
	for _, pod := range p.pods {
		old := !p.isCurrent(pod)
		switch {
		case old && p.isTerminating(pod):
			oldLeaves = true
		case old:
			oldStays = true
		case !p.isTerminating(pod):
			newStays = true
			replaced = replaced || p.attempt.isAvailable(pod)
		}
	}
	isSurging := oldStays && newStays && p.placement.ShouldRun // misscheduled pods may stay side by side forever
	awaitsSuccessor := oldLeaves && !replaced
	return awaitsSuccessor || isSurging
}

// statusCause returns why the host is not available or not up to date; zero if it is both.
func (p *planner) statusCause(s Status, pod Pod) cause {
	switch {
	case !s.Placed:
		return p.placement.cause
	case p.Memory.Cutoff.isRestoring():
		return cause{code: CodeCutOff}
	case !s.HasPod && p.attempt.haltsUpdate():
		return cause{code: CodeFailedLate}
	case !s.HasPod && p.blocked.code != CodeNone:
		return p.blocked
	case !s.HasPod:
		return cause{code: CodeNoPod}
	case s.Terminating:
		return cause{code: CodeTerminating}
	case pod.isFinished():
		return cause{code: CodeFinished, detail: formatTime(p.Failures.backoffEnd()), localDetail: strconv.Itoa(p.Failures.Count)}
	case !s.Ready:
		return notReadyCause(pod.Reason)
	case s.failedLate():
		return cause{code: CodeFailedLate}
	case !s.Available:
		return cause{code: CodeMinReady, detail: formatTime(p.attempt.availableAt(pod)), localDetail: strconv.Itoa(int(p.view.DaemonSet.Spec.MinReadySeconds))}
	case !s.Updated && p.heldByWave:
		return p.waveReason()
	case !s.Updated && p.own.Aside:
		return p.prepareFailure()
	case !s.Updated && p.blocked.code == CodeNone:
		return cause{code: CodeReplacing}
	case !s.Updated:
		return p.blocked
	case p.isSoaking(pod):
		return p.soakCause(pod)
	}
	return p.comparisonCause(pod)
}

// WaitsForTurn reports whether the host has prepared its next pod and only waits for other hosts.
func (s Status) WaitsForTurn() bool {
	waitsForOthers := s.Code >= CodeUnheard && s.Code <= CodeRaising
	return s.HasPod && !s.Updated && waitsForOthers
}

// hasSteppedAside reports whether the host abstains although it has prepared its next pod, because a failed peer does not know it.
func (s Status) hasSteppedAside() bool { return s.Aside && s.WaitsForTurn() }

// formatTime formats a time for reasons.
func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// waitEnd returns the time that is the Detail of some codes; zero for the other codes.
func (s *Status) waitEnd() (end time.Time) {
	if s.Code == CodeFinished || s.Code == CodeMinReady || s.Code == CodeSoaking {
		end, _ = time.Parse(time.RFC3339, s.Detail) // zero if it is invalid
	}
	return end
}
