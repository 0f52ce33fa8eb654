package daemonset

import (
	"cmp"
	"fmt"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file derives ConditionBlocked from the statuses of the hosts: whether an update needs a user, and why.

// BlockedReasons and WaveReasons together list all of these reasons; the latter are for updates in waves.
var (
	BlockedReasons = [...]string{reasons.HostStuck, reasons.HostLost, reasons.HostUnavailable, reasons.HostBehind, reasons.CannotMakePod, reasons.Paused}
	WaveReasons    = [...]string{reasons.WaveHeld, reasons.WaveStuck}
)

// isLate reports whether a host is reachable but has not acted on the current version in time.
func isLate(s *Status) bool { return s.Late && s.Unheard && !s.HostRebooting }

// lostHosts returns a predicate for unreachable hosts that the update waits for: the update may have caused the failure, or other hosts
// report waiting for them. Hosts that failed before their wave are skipped. No host matches if no pod is left to replace: a host that has
// shut down has no pod, so the counts alone would look like an update.
func lostHosts(ds *appsv1.DaemonSet, statuses []Status) func(*Status) bool {
	waitedFor := awaitedHosts(ds, statuses, CodeFailed)
	pending := anyStatus(statuses, func(s *Status) bool { return s.Updating || s.isOld() })
	return func(s *Status) bool {
		isLost := s.Silent != "" && !s.HostRebooting
		if !pending || !isLost {
			return false
		}
		// The host failed in its turn.
		if s.Updating {
			return true
		}
		// The host had received the version, and nothing kept it from replacing its pod.
		hasVersion := s.Placed && !isBehind(ds, s)
		if hasVersion && !s.isHeldByWave() && !s.Kept {
			return true
		}
		return waitedFor(s)
	}
}

// failingHosts returns a predicate for hosts that have had no available pod for a while and that other hosts report waiting for,
// or that keep their wave open.
func failingHosts(ds *appsv1.DaemonSet, statuses []Status, stage Stage) func(*Status) bool {
	waitedFor := awaitedHosts(ds, statuses, CodeUnavailable)
	return func(s *Status) bool {
		staysUnavailable := s.Late && !s.Unheard && !s.HostRebooting
		if !staysUnavailable {
			return false
		}
		holdsWave := !stage.IsReleased() && s.staysBroken() && !s.isHeldByWave()
		return waitedFor(s) || holdsWave
	}
}

// awaitedHosts returns a predicate for hosts that other hosts wait for with the code. A status lists only the first awaited host.
func awaitedHosts(ds *appsv1.DaemonSet, statuses []Status, code Code) func(*Status) bool {
	named := map[string]bool{}
	for i := range statuses {
		s := &statuses[i]
		isUpToDate := s.Silent == "" && !isBehind(ds, s)
		if s.Code == code && s.Placed && isUpToDate {
			first, _, _ := strings.Cut(s.Detail, moreHostsSeparator)
			named[first] = true
		}
	}
	return func(s *Status) bool {
		if len(named) == 0 {
			return false
		}
		// A status has less room for the name if it also counts further hosts.
		return named[shortenText(s.Node, maxDetail)] || named[shortenText(s.Node, maxFirstHostName)]
	}
}

// blockedCondition returns ConditionBlocked with the hosts that need attention.
func blockedCondition(ds *appsv1.DaemonSet, statuses []Status, course WaveProgress, at Position, complete bool) appsv1.DaemonSetCondition {
	c := appsv1.DaemonSetCondition{Type: ConditionBlocked, Status: corev1.ConditionFalse, Reason: reasons.NotBlocked, Message: "the rollout is not blocked"}
	explain := func(s *Status) string {
		if isLate(s) {
			return behindMessage
		}
		return cmp.Or(s.Silent, s.Explain(ds.Name))
	}
	wave := course.describePosition(at)
	running := !Paused(ds)
	stuck := func(s *Status) bool { return isStuck(ds, s) }
	isOpen := running && course.Stage.OpenWave() > 0 && !course.Stage.IsLast()
	holdsWave := func(s *Status) bool { return isOpen && s.holdsWave() && !isBehind(ds, s) }
	for _, blocker := range []struct {
		reason, message string
		hosts           func(*Status) bool // or nil, if the whole update waits
		whole           bool
	}{
		{reasons.HostStuck, haltedMessage(ds, statuses, course.Update), stuck, false},
		{reasons.CheckFailed, "halted: " + wave + ". Apply a working version", nil, running && course.Stage.Failed},
		{reasons.RemovalHeld, removalMessage(ds) + "; if that is intended, run: " + promoteCommand(ds), nil, running && course.holdsRemoval(ds)},
		{reasons.AnomalyHeld, anomalyHoldMessage, holdsWave, false},
		{reasons.HostLost, "waiting for unreachable hosts; remove a host that is permanently gone with picket delete node", lostHosts(ds, statuses), false},
		{reasons.HostUnavailable, "waiting for hosts whose pod is not available", failingHosts(ds, statuses, course.Stage), false},
		{reasons.HostBehind, "waiting for hosts that are reachable but have not applied the change; check their picketd logs", isLate, false},
		{reasons.WaveHeld, wave + "; to continue, run: " + promoteCommand(ds), nil, running && at.State == reasons.Held},
		{reasons.CannotMakePod, "some hosts cannot create the new pod and keep their current pod", (*Status).cannotUpdate, false},
		{reasons.WaveStuck, wave, nil, running && at.State == whyinfo.WaveStuck},
		{reasons.CheckNotPassed, wave, nil, running && course.isCheckBlocking(at)},
		{reasons.Paused, "the update is paused; to continue, run picket rollout resume", func(s *Status) bool { return !running && s.Placed && !s.Updated }, false},
		{reasons.WindowClosed, course.Window.Message, nil, !isOnDelete(ds) && course.awaitsWindow(statuses, at.State)},
	} {
		// Only a stuck host blocks an update that has reached all hosts.
		if complete && blocker.reason != reasons.HostStuck {
			continue
		}
		hasHosts := blocker.hosts != nil && anyStatus(statuses, blocker.hosts)
		if !blocker.whole && !hasHosts {
			continue
		}
		c.Status, c.Reason, c.Message = corev1.ConditionTrue, blocker.reason, blocker.message
		if blocker.hosts != nil {
			c.Message += describeHosts(statuses, blocker.hosts, explain)
		}
		break
	}
	return c
}

// holdsRemoval reports whether the update waits for a user because it would remove most pods.
func (c WaveProgress) holdsRemoval(ds *appsv1.DaemonSet) bool {
	return protect.PlacementOf(ds.Annotations).Removes != "" && len(c.Waves) > 0 && c.Stage.OpenWave() == 1
}

func removalMessage(ds *appsv1.DaemonSet) string {
	return "the new placement would remove the pods from " + protect.PlacementOf(ds.Annotations).Removes + " hosts. Check nodeSelector, affinity and tolerations"
}

// haltedMessage returns why hosts are stuck, and the remedy.
func haltedMessage(ds *appsv1.DaemonSet, statuses []Status, update revisionmeta.Update) string {
	halted := "halted: a new pod did not become available within the progress deadline"
	crash := describeCrash(ds, statuses)
	switch limit, _ := MaxRestarts(ds); {
	case hasCutoff(ds, statuses):
		halted = "halted: a new pod disconnected its host from the other hosts"
	case anyStatus(statuses, func(s *Status) bool { return isStuck(ds, s) && int(s.Trial.Disruptions) > limit }):
		halted = fmt.Sprintf("halted: %s more often than %s allows (%d)", cmp.Or(crash, "a new pod stopped being ready"), protect.MaxRestarts, limit)
	case crash != "":
		halted = "halted: " + crash
	case hasLateFailure(ds, statuses):
		halted = "halted: a new pod did not stay available"
	}
	switch {
	case isOutage(ds, statuses):
		return halted + ", and old pods fail too. Check the services that the pods depend on"
	case !anyStatus(statuses, func(s *Status) bool { return isStuck(ds, s) && !s.cannotSetUpPod() }):
		return halted + ". " + failure.HostAdvice
	case update.Kind == revisionmeta.Restart:
		return halted + " after ConfigMaps or Secrets changed. Fix them and apply them again"
	}
	return halted + ". Apply a working version"
}

func hasCutoff(ds *appsv1.DaemonSet, statuses []Status) bool {
	return anyStatus(statuses, func(s *Status) bool { return isStuck(ds, s) && s.Code == CodeCutOff })
}

func hasLateFailure(ds *appsv1.DaemonSet, statuses []Status) bool {
	return anyStatus(statuses, func(s *Status) bool { return isStuck(ds, s) && s.failedLate() })
}
