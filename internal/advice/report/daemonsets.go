package report

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/verdict"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/statusof"
)

// IsSettled reports whether a rollout is complete and its pods are stable, so that the daemon set's counts are enough.
func IsSettled(ds *appsv1.DaemonSet) bool { return isComplete(ds) && !isUnstable(ds) }

func isComplete(ds *appsv1.DaemonSet) bool { return verdict.Of(ds).IsCompleteEverywhere() }

func isUnstable(ds *appsv1.DaemonSet) bool {
	return ConditionOf(ds, daemonset.ConditionUnstable).Status == corev1.ConditionTrue
}

// HasNoHosts reports whether all hosts have observed a daemon set and none of them runs it.
func HasNoHosts(ds *appsv1.DaemonSet) bool { return verdict.Of(ds).State == verdict.NoHosts }

// ConditionOf returns a condition of a daemon set; an empty one if it has none of that type.
func ConditionOf(ds *appsv1.DaemonSet, kind appsv1.DaemonSetConditionType) appsv1.DaemonSetCondition {
	return statusof.DaemonSet(ds.Status, kind)
}

// IsNote reports whether the state of a rollout is no problem, but needs an explanation.
func IsNote(state string) bool {
	return state == reasons.Held || state == reasons.WaitingForWindow || state == reasons.NoHosts
}

// addDaemonSet adds the line and the problems of a daemon set. why may be nil.
func (s *Status) addDaemonSet(ds *appsv1.DaemonSet, why *whyinfo.Why) {
	line := DaemonSetLine{
		Namespace: ds.Namespace, Name: ds.Name, Rollout: reasons.Complete,
		Desired: ds.Status.DesiredNumberScheduled, Updated: ds.Status.UpdatedNumberScheduled, Available: ds.Status.NumberAvailable,
		HostsAway: ConditionOf(ds, failure.ConditionHostsAway).Reason,
	}
	// A fleet without a registry has this failure all the time, so it follows the other problems.
	lacksRegistry := ConditionOf(ds, daemonset.ConditionImages).Reason == reasons.RegistryUnreachable
	if !lacksRegistry {
		s.addTagLookup(ds, why, &line)
	}
	switch {
	case why != nil:
		// The answer is newer than ds: the line must not show the counts of one and the state of the other.
		line.Rollout, line.Desired, line.Updated, line.Available = why.Rollout.State, why.Rollout.Desired, why.Rollout.Updated, why.Rollout.Available
		if IsNote(why.Rollout.State) {
			line.Message, line.Command = why.Rollout.Message, why.Rollout.Command
		}
		s.addWhy(why)
	case HasNoHosts(ds):
		line.Rollout, line.Message, line.Command = reasons.NoHosts, "this DaemonSet matches no host", whyCommand(ds)
	case !IsSettled(ds):
		line.Rollout = s.addUnexamined(ds)
	}
	if lacksRegistry {
		s.addTagLookup(ds, why, &line)
	}
	s.addOutlook(ds)
	s.addFailure(ds)
	s.addExpiringCertificate(ds)
	if p, outdated := OutdatedConfig(ds); outdated {
		s.add(p)
	}
	s.DaemonSets = append(s.DaemonSets, line)
}

// addUnexamined judges a daemon set that is not settled by its conditions alone, and returns the state of its rollout. It adds a problem
// unless all pods are available and stable and the update waits for a user.
func (s *Status) addUnexamined(ds *appsv1.DaemonSet) string {
	p := Problem{DaemonSet: ds.Namespace + "/" + ds.Name, Reason: reasons.NotAvailable, Message: ConditionOf(ds, daemonset.ConditionAvailable).Message, Command: whyCommand(ds)}
	v := verdict.Of(ds)
	state := v.Rollout()
	progress := ConditionOf(ds, daemonset.ConditionProgressing).Message

	switch {
	case v.State == verdict.RolledBack, v.State == verdict.WaitingForRegistry:
		p.Reason, p.Message = state, progress
	case state == reasons.Blocked:
		p.Reason, p.Message = state, ConditionOf(ds, daemonset.ConditionBlocked).Message
	case v.IsComplete() && !isUnstable(ds):
		return state // the unreachable hosts are reported
	case ds.Status.NumberAvailable < ds.Status.DesiredNumberScheduled:
		// p has the pods that are not available.
	case isUnstable(ds):
		p.Reason, p.Message = reasons.Unstable, ConditionOf(ds, daemonset.ConditionUnstable).Message
	case v.State.WaitsAsAsked() && ds.Status.ObservedGeneration >= ds.Generation:
		return state
	default:
		p.Reason, p.Message = state, progress
	}
	s.add(p)
	return state
}

func whyCommand(ds *appsv1.DaemonSet) string {
	return "picket why ds/" + ds.Name + NamespaceFlag(ds.Namespace)
}

// addWhy adds the problems of the pods. It adds the rollout itself if it is blocked or rolled back, or if it is progressing and no pod
// explains that. Pods of unreachable hosts are omitted, because the hosts are reported.
func (s *Status) addWhy(why *whyinfo.Why) {
	of := why.Namespace + "/" + why.Name
	rollout := Problem{DaemonSet: of, Reason: why.Rollout.State, Message: why.Rollout.Message, Command: why.Rollout.Command}
	if IsHeldByAnomaly(why) {
		rollout.SoakSeconds = soakAhead(why.Waves) // clients wait for one more soak time
	}
	if why.Rollout.State == reasons.Blocked || why.Rollout.State == reasons.RolledBack {
		s.add(rollout)
	}
	s.addUnresponsive(why)

	explained := awaitsOnlyUnreachable(why.Hosts)
	for _, h := range s.bestDetailsFirst(why.Hosts) {
		if HasProblem(h) {
			explained = true
			p := Problem{DaemonSet: of, Hosts: []string{h.Host}, Reason: ReasonOf(h), Message: h.Message, Since: h.Since, Command: podCommand(why, h)}
			if IsPodFailing(h) {
				p.Namespace, p.Pod = why.Namespace, h.Pod
			}
			s.add(p)
		}
	}
	if (why.Rollout.State == reasons.Progressing && !explained) || why.Rollout.State == reasons.Delayed {
		rollout.SoakSeconds = soakAhead(why.Waves)
		s.add(rollout)
	}
}

// addUnresponsive adds the hosts that take no part in a daemon set's update, although they have no problem of their own.
func (s *Status) addUnresponsive(why *whyinfo.Why) {
	for _, h := range why.Hosts {
		if h.Placed && h.State == reasons.Silent && s.healthyHosts.Has(h.Host) {
			s.add(Problem{
				DaemonSet: why.Namespace + "/" + why.Name, Hosts: []string{h.Host}, Reason: reasons.HostBehind, Message: h.Message, Since: h.Since,
				Command: "journalctl -u picketd  # on that host",
			})
		}
	}
}

// awaitsOnlyUnreachable reports whether some hosts are unreachable, and all others have finished their update and its soak time.
func awaitsOnlyUnreachable(hosts []whyinfo.Host) bool {
	isSilent := func(h whyinfo.Host) bool { return h.State == reasons.Silent }
	isBusy := func(h whyinfo.Host) bool {
		isDone := h.Current && h.State == reasons.Available && h.Reason == ""
		return h.Placed && !isSilent(h) && !isDone
	}
	return slices.ContainsFunc(hosts, isSilent) && !slices.ContainsFunc(hosts, isBusy)
}

func soakAhead(waves []whyinfo.Wave) (seconds int64) {
	for _, w := range waves {
		switch {
		case w.State == whyinfo.WaveDone:
		case w.Hold:
			return seconds
		default:
			seconds += w.SoakSeconds
		}
	}
	return seconds
}

// bestDetailsFirst moves the host with the best details to the front, because a problem shows the message of its first host. That is a host
// whose message names a missing object, or else the responding plain host, which can read only its own pods.
func (s *Status) bestDetailsFirst(hosts []whyinfo.Host) []whyinfo.Host {
	i := slices.IndexFunc(hosts, func(h whyinfo.Host) bool { return HasProblem(h) && missingObject.MatchString(h.Message) })
	if i < 0 && s.Doors != nil && s.Doors.PlainHost != "" {
		i = slices.IndexFunc(hosts, func(h whyinfo.Host) bool { return HasProblem(h) && h.Host == s.Doors.PlainHost })
	}
	if i <= 0 {
		return hosts
	}
	return slices.Concat(hosts[i:i+1], hosts[:i], hosts[i+1:])
}

// HasProblem reports whether a host's pod has a problem that is not just its turn in an update.
func HasProblem(h whyinfo.Host) bool {
	switch h.State {
	case reasons.NotReady, reasons.Failed:
		return true
	case reasons.NoPod:
		return h.Placed && h.Reason != daemonset.CodeWave.String() && h.Reason != daemonset.CodeFirstPod.String()
	}
	return h.Reason == reasons.Unstable || h.Reason == daemonset.CodeAside.String() || h.Reason == daemonset.CodeSurgeFails.String()
}

// IsPodFailing reports whether the problem of a host is that its pod does not become ready or is unstable.
func IsPodFailing(h whyinfo.Host) bool {
	return h.Pod != "" && (h.State == reasons.NotReady || h.State == reasons.Failed || h.Reason == reasons.Unstable)
}

// ReasonOf returns a reason that is equal for hosts with the same problem.
func ReasonOf(h whyinfo.Host) string {
	switch h.Reason {
	case "":
		return h.State
	case daemonset.CodeErrImagePull.String(): // the two alternate
		return daemonset.CodeImagePullBackOff.String()
	}
	return h.Reason
}

// podCommand returns the command that solves a pod's problem, or shows its cause.
func podCommand(why *whyinfo.Why, h whyinfo.Host) string {
	switch create := createCommand(why.Namespace, h.Message); {
	case create != "":
		return create
	case h.Pod == "" || h.Reason == daemonset.CodeAside.String():
		return "picket describe ds/" + why.Name + NamespaceFlag(why.Namespace)
	case h.Reason == daemonset.CodeSurgeFails.String(): // the name of that pod is known only on its own host
		return "picket events --types Warning" + NamespaceFlag(why.Namespace)
	case h.Reason == daemonset.CodeCrashLoopBackOff.String():
		return "picket logs " + h.Pod + NamespaceFlag(why.Namespace) + " --previous"
	}
	return "picket describe pod " + h.Pod + NamespaceFlag(why.Namespace)
}
