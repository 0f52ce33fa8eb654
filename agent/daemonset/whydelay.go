package daemonset

import "github.com/picketd/picket/internal/protocol/reasons"

// describeDelay completes the description of an update in waves that keeps waiting or beginning again, or that leaves old pods down.
func (b whyBuilder) describeDelay(r WhyRollout) WhyRollout {
	if b.course.Stage.IsReleased() || r.State != RolloutProgressing && r.State != RolloutBlocked {
		return r
	}
	soaksAgain := func(s *Status) bool { return s.Code == CodeSoaking && s.Trial.Disruptions > 1 }
	delaysWave := func(s *Status) bool { return s.Updating && s.isOldAndDown() }
	switch {
	case r.State == RolloutBlocked:
	case anyStatus(b.statuses, soaksAgain):
		r.State, r.Message = reasons.Delayed, r.Message+"; the soak time has begun again several times on "+Named(b.matchingHosts(soaksAgain))
		r.Command = promoteCommand(b.ds) + "  # if the new pod is not the cause"
	case anyStatus(b.statuses, delaysWave):
		r.State = reasons.Delayed
	}
	down, promoteAll := b.matchingHosts((*Status).isOldAndDown), promoteCommand(b.ds)+" --all"
	switch {
	case len(down) == 0, b.course.Stage.Failed, anyStatus(b.statuses, (*Status).hasBadNewPod):
	case r.Command == "":
		r.Message += "; the old pod is down on " + Named(down)
		r.Command = promoteAll + "  # if the change is the fix; it skips the remaining waves"
	default:
		r.Message += "; the old pod is down on " + Named(down) + " (to skip the remaining waves, run: " + promoteAll + ")"
	}
	return r
}

func (s *Status) isOldAndDown() bool {
	return s.keepsPod() && !s.Updated && s.Code != CodeNone && s.isDown()
}

func (s *Status) isDown() bool { return s.Silent == "" && !s.HostRebooting && !s.Ready }

// hasBadNewPod reports whether the host shows that the change is no fix.
func (s *Status) hasBadNewPod() bool {
	return s.Placed && (s.Stuck || (s.Updated && (s.crashes() || s.isFailing())))
}
