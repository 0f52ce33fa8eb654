package job

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// These are the reasons for which a Job finishes. Only with the first two is it complete.
const (
	ReasonCompleted = batchv1.JobReasonCompletionsReached

	ReasonBackoffLimitExceeded = batchv1.JobReasonBackoffLimitExceeded
	ReasonDeadlineExceeded     = batchv1.JobReasonDeadlineExceeded
)

const (
	// maxFinishHosts limits Finish.Hosts.
	maxFinishHosts = 100
	// syncGrace is how long a door that has just synced waits for other hosts' statuses before a timer fails the Job.
	syncGrace = 10 * time.Second
)

// Finish is the end of a Job. Any door writes it. If doors do so concurrently, any one of their versions may win.
type Finish struct {
	Reason  string      `json:"reason"`
	Message string      `json:"message"`
	Time    metav1.Time `json:"time"`
	// Hosts are the hosts that had not succeeded or had relapsed, those that failed first. Omitted is the number of further such hosts.
	Hosts   []Host `json:"hosts,omitempty"`
	Omitted int    `json:"omitted,omitempty"`
}

// IsComplete reports whether the Job has succeeded. It may have missed hosts.
func (f *Finish) IsComplete() bool {
	return f.Reason == ReasonCompleted || f.Reason == reasons.HostsMissed
}

// coordinate does the work of a door.
func (p *planner) coordinate() {
	p.awaitInformed()
	if !p.isInformed() {
		return
	}
	if p.View.Finish != nil {
		p.awaitExpiry()
		p.Delete = p.hasExpired()
		return
	}

	reason, message := p.outcome()
	if reason != "" {
		p.Decision.Finish = p.newFinish(reason, message)
		return
	}

	p.awaitFailure()
	reason, message = p.failure()
	if reason == "" {
		p.Stage = p.nextStage()
		return
	}
	p.awaitCertainty(reason)
	if !p.mayBeMistaken(reason) {
		p.Decision.Finish = p.newFinish(reason, message)
	}
}

// isInformed reports whether this host is synced, or is a door that has tried in vain to reach another host.
func (p *planner) isInformed() bool {
	hasTriedInVain := p.isIsolated() && p.hasPassed(p.isolatedInformedAt())
	return !p.host.Synced.IsZero() || hasTriedInVain
}

func (p *planner) isIsolated() bool { return !p.host.Isolated.IsZero() }

// isolatedInformedAt returns when an isolated door stops waiting for a sync.
func (p *planner) isolatedInformedAt() time.Time { return p.host.Isolated.Add(syncGrace) }

// mayBeMistaken reports whether a timer may have expired only because this door lacks recent statuses. An isolated door
// does not fail the Job then, because that would replace the finish of the other doors, unless they need it to finish.
func (p *planner) mayBeMistaken(reason string) bool {
	if p.isIsolatedFromDoors() {
		_, absent := p.Scope.Absent[p.self]
		needed := p.Record.Timers.Overdue != "" && !absent
		byTimer := isStall(reason) || reason == ReasonDeadlineExceeded
		return byTimer && !needed
	}
	return isStall(reason) && !p.hasPassed(p.statusesDueAt())
}

// awaitCertainty requests a plan for when mayBeMistaken becomes false by time alone.
func (p *planner) awaitCertainty(reason string) {
	if isStall(reason) && !p.isIsolatedFromDoors() {
		p.wakeAt(p.statusesDueAt())
	}
}

// isIsolatedFromDoors reports whether this door is isolated, and the fleet has other doors.
func (p *planner) isIsolatedFromDoors() bool { return p.isIsolated() && len(p.Doors) > 1 }

// statusesDueAt returns until when a door that has just synced waits for the statuses of other hosts.
func (p *planner) statusesDueAt() time.Time { return p.host.Synced.Add(min(syncGrace, p.Deadline)) }

// isStall reports whether a reason of failure comes from the progress deadline.
func isStall(reason string) bool {
	return reason == reasons.ProgressDeadlineExceeded || reason == reasons.HostLost
}

// hasExpired reports whether ttlSecondsAfterFinished has passed, and no reachable host is still working on its turn.
func (p *planner) hasExpired() bool {
	end, applies := p.expiry()
	if !applies || !p.hasPassed(end) {
		return false
	}
	return !slices.ContainsFunc(p.hosts, func(h host) bool { return h.isWorking() })
}

// awaitExpiry requests a plan for when ttlSecondsAfterFinished has passed.
func (p *planner) awaitExpiry() {
	end, applies := p.expiry()
	if applies {
		p.wakeAt(end)
	}
}

// expiry returns when the TTL of a finished Job ends by this host's clock, or false if the Job has none.
func (p *planner) expiry() (end time.Time, applies bool) {
	ttl := p.Job.Spec.TTLSecondsAfterFinished
	if ttl == nil {
		return time.Time{}, false
	}
	return p.View.Finish.Time.Add(seconds(int64(*ttl))).Add(p.host.ClockOffset), true
}

// outcome returns how the Job has ended if it needs nothing more from any host; otherwise "".
func (p *planner) outcome() (reason, message string) {
	isAwaited := func(h host) bool { return !h.isSettled() && (!h.removed || p.isOffDuty(&h)) }
	if p.Scope.hasPresentHost() && slices.ContainsFunc(p.hosts, isAwaited) {
		return "", ""
	}
	reason, message = p.hostFailure(true)
	if reason != "" {
		return reason, message
	}

	succeeded := len(p.names(func(h *host) bool { return h.state == Succeeded }))
	missed := p.names(func(h *host) bool { return h.state != Succeeded && h.state != NotPlaced })
	switch {
	case succeeded == 0 && len(missed) == 0:
		return reasons.NoHosts, "no host fits the Job's node selector, affinity and tolerations"
	case succeeded == 0:
		return reasons.NoHosts, "no host ran the Job; it missed " + daemonset.Named(missed)
	case len(missed) > 0:
		return reasons.HostsMissed, "succeeded on " + countHosts(succeeded) + ", but missed " + daemonset.Named(missed)
	}
	return ReasonCompleted, "succeeded on " + countHosts(succeeded)
}

// failure returns why the Job must not continue; "" if it may. Hosts obey it before a door has written the finish.
// awaitFailure requests the plans for its deadlines.
func (p *planner) failure() (reason, message string) {
	reason, message = p.hostFailure(!p.Continue)
	if reason != "" {
		return reason, message
	}
	if p.isPastDeadline() {
		return ReasonDeadlineExceeded, "the Job was active for longer than activeDeadlineSeconds"
	}

	lost := p.knownOverdue()
	if len(lost) > 0 {
		message = fmt.Sprintf("%s did not return within the progress deadline of %s", daemonset.Named(lost), p.Deadline)
		return reasons.HostLost, message
	}
	idle := p.Record.Timers.Idle
	if !idle.IsZero() && p.hasPassed(idle.Add(p.Deadline)) {
		message = fmt.Sprintf("no host could start within the progress deadline of %s", p.Deadline)
		return reasons.ProgressDeadlineExceeded, joinReason(message, p.obstacle().message)
	}
	return "", ""
}

// hostFailure returns why a host fails the Job; "" if none does. Unless strict is set, only failures of reboots count.
func (f *fleet) hostFailure(strict bool) (reason, message string) {
	broken := f.names(func(h *host) bool { return h.state.isFinal() && h.cause().isFailedReboot() })
	if len(broken) > 0 {
		return reasons.RebootFailed, f.failedOn(broken)
	}

	removed := f.names(func(h *host) bool { return h.removed && !h.isSettled() && !f.isOffDuty(h) })
	removalFailsJob := strict || f.Reboots()
	if removalFailsJob && len(removed) > 0 {
		return reasons.HostLost, daemonset.Named(removed) + " left the member list without a result"
	}

	failed := f.names(func(h *host) bool { return h.state.IsFailure() })
	ranOutOfTime := func(h host) bool {
		return h.cause() == causeStopped && f.statusOf(h.name).Status.Detail == ReasonDeadlineExceeded
	}
	switch {
	case !strict, len(failed) == 0:
		return "", ""
	case slices.ContainsFunc(f.hosts, ranOutOfTime):
		return ReasonDeadlineExceeded, f.failedOn(failed)
	}
	return ReasonBackoffLimitExceeded, f.failedOn(failed)
}

// failedOn lists hosts that have failed, with the reason of the first.
func (f *fleet) failedOn(nodes []string) string {
	first := f.hostOf(nodes[0])
	why := f.describe(&first).Message
	if len(nodes) > 1 {
		why = nodes[0] + ": " + why
	}
	return fmt.Sprintf("failed on %s (%s)", daemonset.Named(nodes), why)
}

// isPastDeadline reports whether activeDeadlineSeconds has passed, by this host's clock or by that of a door.
func (p *planner) isPastDeadline() bool {
	if p.View.Finish != nil && p.View.Finish.Reason == ReasonDeadlineExceeded {
		return true
	}
	end, applies := p.activeDeadline()
	return applies && p.hasPassed(end)
}

// activeDeadline returns when activeDeadlineSeconds ends by this host's clock, or false if it does not apply.
func (p *planner) activeDeadline() (end time.Time, applies bool) {
	spec := &p.Job.Spec
	suspended := spec.Suspend != nil && *spec.Suspend
	if spec.ActiveDeadlineSeconds == nil || suspended {
		return time.Time{}, false
	}
	return p.startTime().Add(seconds(*spec.ActiveDeadlineSeconds)).Add(p.host.ClockOffset), true
}

func (p *planner) newFinish(reason, message string) *Finish {
	fleetTime := p.now.Add(-p.host.ClockOffset).Truncate(time.Second)
	f := &Finish{Reason: reason, Message: message, Time: metav1.NewTime(fleetTime)}
	for i := range p.hosts {
		h := &p.hosts[i]
		if h.state != Succeeded || h.cause() == causeRelapsed {
			f.Hosts = append(f.Hosts, p.describe(h).afterFinish())
		}
	}

	rank := map[State]int{Missed: 1, NotPlaced: 2}
	slices.SortStableFunc(f.Hosts, func(a, b Host) int { return cmp.Compare(rank[a.State], rank[b.State]) })
	f.Omitted = max(len(f.Hosts)-maxFinishHosts, 0)
	f.Hosts = slices.Clip(f.Hosts[:len(f.Hosts)-f.Omitted])
	return f
}

func countHosts(n int) string {
	if n == 1 {
		return "1 host"
	}
	return fmt.Sprint(n, " hosts")
}
