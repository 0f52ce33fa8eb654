package daemonset

import (
	"net/netip"
	"slices"
	"strconv"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// status returns this host's status of the DaemonSet after the decision: a pod that is being stopped is neither ready nor available,
// so that no other host relies on it.
func (p *planner) status() Status {
	s := Status{
		Node: p.self.Node.Name, View: p.ruling.Acknowledge, Tag: p.view.Common.Version().Tag, Generation: p.view.Generation,
		Placed: p.Placement.ShouldRun, HasPod: len(p.pods) > 0, Aside: p.own.Aside, Stuck: p.own.Stuck,
	}
	pod, ok := p.spokesman()
	if ok {
		p.describe(&s, pod)
	}
	if s.Stuck && !s.Terminating {
		s.Since = p.Memory.Since
	}
	s.OnlyConfig = p.Memory.OnlyConfig || ok && !s.Updated && pod.Revision == p.view.Revision
	// Also if it is not placed: other hosts wait. Before its wave, what happens to its pod is no update.
	s.Updating = p.Memory.Updating || p.view.DaemonSet != nil && p.view.Revision != "" && !p.early && p.updating()
	why := p.explain(s, pod)
	s.Code, s.Detail = why.code, brief(why.detail, maxDetail)
	s.Reason = words{because: why, status: s, pod: pod.Name}.text()
	return s
}

// describe sets the fields of the status that describe the pod.
func (p *planner) describe(s *Status, pod Pod) {
	s.Revision, s.Updated = pod.Revision, p.current(pod)
	s.PodUID, s.PodIPs, s.Phase = types.UID(pod.UID), addresses(pod.IPs), pod.Phase
	s.Restarts, s.LastRestart, s.ReadyContainers = pod.Restarts, pod.LastRestart, pod.ReadyContainers
	s.Created, s.Terminating, s.Unstable = pod.Created, p.leaving(pod), pod.Unstable
	s.Since = pod.Created
	switch {
	case s.Terminating:
		s.Since = p.stoppedAt(pod)
	case pod.Ready && p.view.DaemonSet != nil:
		s.Ready, s.Since = true, pod.ReadySince
		if p.available(pod) {
			s.Available, s.Since = true, p.availableAt(pod)
		}
	case pod.UnreadySince.After(pod.Created):
		s.Since = pod.UnreadySince
	}
}

// stoppedAt returns when the pod was told to stop; now, if this decision stops it.
func (p *planner) stoppedAt(pod Pod) time.Time {
	switch {
	case !pod.Terminating:
		return p.now
	case pod.StoppedAt.After(pod.Created):
		return pod.StoppedAt
	}
	return pod.Created
}

// addresses returns a pod's IPs for a status: the primary one and the first of the other family, without zones.
func addresses(list []netip.Addr) (ips [2]netip.Addr) {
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

// spokesman returns the pod that the status describes: the oldest one that is not terminating, else the oldest.
func (p *planner) spokesman() (Pod, bool) {
	if len(p.pods) == 0 {
		return Pod{}, false
	}
	stays := func(pod Pod) bool { return !p.leaving(pod) }
	return p.pods[max(0, slices.IndexFunc(p.pods, stays))], true
}

// updating reports whether a pod of an older revision has a newer one beside it, or is terminating without one that is available.
func (p *planner) updating() bool {
	var oldLeaves, oldStays, newStays, replaced bool
	for _, pod := range p.pods {
		switch old := !p.current(pod); {
		case old && p.leaving(pod):
			oldLeaves = true
		case old:
			oldStays = true
		case !p.leaving(pod):
			newStays, replaced = true, replaced || p.available(pod)
		}
	}
	return oldLeaves && !replaced || oldStays && newStays
}

// explain returns why the host is not available or not up to date; zero if it is both.
func (p *planner) explain(s Status, pod Pod) because {
	switch {
	case !s.Placed:
		return p.Placement.because
	case !s.HasPod && p.blocked.code != CodeNone:
		return p.blocked
	case !s.HasPod:
		return because{code: CodeNoPod}
	case s.Terminating:
		return because{code: CodeTerminating}
	case pod.finished():
		return because{code: CodeFinished, detail: clock(p.Failures.until()), more: strconv.Itoa(p.Failures.Count)}
	case !s.Ready:
		return notReadyBecause(pod.Reason)
	case !s.Available:
		return because{code: CodeMinReady, detail: clock(p.availableAt(pod)), more: strconv.Itoa(int(p.view.DaemonSet.Spec.MinReadySeconds))}
	case !s.Updated && p.early:
		return p.itsWave()
	case !s.Updated && p.own.Aside:
		return p.trouble()
	case !s.Updated && p.blocked.code == CodeNone:
		return because{code: CodeReplacing}
	case !s.Updated:
		return p.blocked
	case p.soaks(pod):
		return because{code: CodeSoaking, detail: clock(p.soaksUntil(pod))}
	}
	return because{}
}

// WaitsForTurn reports whether the host has its next pod ready, and only other hosts keep it from the update.
func (s Status) WaitsForTurn() bool {
	return s.HasPod && !s.Updated && s.Code >= CodeUnheard && s.Code <= CodeRaising
}

// clock formats a time for reasons.
func clock(t time.Time) string { return t.UTC().Format(time.RFC3339) }
