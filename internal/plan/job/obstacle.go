package job

import (
	"fmt"
	"slices"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// obstacle is what keeps a Job from continuing. Without a reason, it is usually over within moments.
type obstacle struct {
	reason, message string
	hosts           []string // they count against the parallelism
}

func waitingFor(reason, text string, hosts []string) obstacle {
	return obstacle{reason, text + daemonset.Named(hosts), hosts}
}

// obstacle returns what the Job waits for, apart from hosts that are in their turn.
func (f *fleet) obstacle() obstacle {
	unreachable := f.names(func(h *host) bool {
		isNeeded := f.isLost(h) || !h.isSettled()
		return h.failed && h.state != Rebooting && isNeeded
	})
	if len(unreachable) > 0 {
		return waitingFor(reasons.HostUnreachable, "waiting for unreachable hosts: ", unreachable)
	}
	if slices.ContainsFunc(f.hosts, func(h host) bool { return h.state == Rebooting && h.cause() != causeCannotSave }) {
		return obstacle{}
	}

	away := f.names((*host).isAway)
	if f.Reboots() && len(away) >= f.Parallelism {
		return waitingFor(reasons.HostUnreachable, "hosts that are already down use up the parallelism: ", away)
	}
	for i := range f.hosts {
		h := &f.hosts[i]
		if h.cause() == causeDoorDown {
			return obstacle{reason: reasons.HostUnreachable, message: h.name + ": " + f.describe(h).Message}
		}
	}

	notReady := f.names(func(h *host) bool {
		isUnavailable := h.job.Unavailable && h.state != NotPlaced
		return isUnavailable || h.cause() == causeNotSynced || h.isImpaired()
	})
	if len(notReady) > 0 {
		return waitingFor(reasons.HostNotReady, "waiting for hosts that are not ready or not synced: ", notReady)
	}

	silent := f.silentHosts()
	if len(silent) > 0 && f.Stalled {
		text := "waiting for hosts that are alive but do not respond, perhaps because of their disks or connections: "
		return waitingFor(reasons.HostNotReady, text, silent)
	}
	unresponsive := f.unresponsive()
	if len(unresponsive) > 0 {
		return waitingFor("", "waiting for the acknowledgment of ", unresponsive)
	}
	return obstacle{}
}

// silentHosts returns the reachable hosts that stall a Job without reporting a cause: they have not acknowledged the
// view, or have not begun their turn.
func (f *fleet) silentHosts() []string {
	unresponsive := f.unresponsive()
	if len(unresponsive) > 0 {
		return unresponsive
	}
	if slices.ContainsFunc(f.hosts, func(h host) bool { return h.updating }) {
		return nil // a pod that is still stopping holds up the queue
	}

	queue := f.queue()
	hasCause := func(node string) bool { return f.statusOf(node).Status.Job.Cause != uint8(causeNone) }
	return slices.DeleteFunc(queue[:min(len(queue), f.Parallelism)], hasCause)
}

// queue returns the hosts of the open wave that wait for their turn, in order.
func (f *fleet) queue() []string {
	return f.names(func(h *host) bool { return h.state == Waiting && !h.aside && !h.isAway() })
}

// commandWithout returns the command that lets the other hosts continue although some hosts use up the parallelism; ""
// if there is none. It never skips a host that has failed in its turn or during reboots: the Job may be the cause.
func (f *fleet) commandWithout(why obstacle, target string) string {
	hosts := why.hosts
	isOtherHost := func(node string) bool { return !slices.Contains(hosts, node) }
	isStuckInTurn := func(h host) bool { return h.state.isInTurn() && slices.Contains(hosts, h.name) }
	failedDuringReboots := f.Reboots() && !slices.Equal(hosts, f.names((*host).isAway))
	switch {
	case why.reason == reasons.HostNotReady && !f.Stalled: // hosts sync for a moment when a Job begins
		return ""
	case len(hosts) < f.Parallelism, !slices.ContainsFunc(f.queue(), isOtherHost):
		return ""
	case failedDuringReboots, slices.ContainsFunc(f.hosts, isStuckInTurn):
		return "picket delete " + target + "  # if the Job is not the cause, create a new one for the remaining hosts"
	}

	const patch = `picket patch %s -p '{"spec":{"parallelism":%d}}'  # lower it again if the hosts return`
	return fmt.Sprintf(patch, target, len(hosts)+1)
}
