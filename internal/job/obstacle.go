package job

import (
	"fmt"
	"slices"

	"github.com/picketd/picket/agent/daemonset"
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
	if nodes := f.names(func(h *host) bool { return h.failed && h.state != Rebooting && (f.isLost(h) || !h.isSettled()) }); len(nodes) > 0 {
		return waitingFor(reasons.HostUnreachable, "waiting for unreachable hosts: ", nodes)
	}
	if slices.ContainsFunc(f.hosts, func(h host) bool { return h.state == Rebooting && h.cause() != causeCannotSave }) {
		return obstacle{}
	}
	if nodes := f.names((*host).isAway); f.Reboots() && len(nodes) >= f.Parallelism {
		return waitingFor(reasons.HostUnreachable, "hosts that are already down use up the parallelism: ", nodes)
	}
	for i := range f.hosts {
		if h := &f.hosts[i]; h.cause() == causeDoorDown {
			return obstacle{reason: reasons.HostUnreachable, message: h.name + ": " + f.describe(h).Message}
		}
	}
	notReady := func(h *host) bool {
		return (h.job.Unavailable && h.state != NotPlaced) || h.cause() == causeNotSynced || h.cause() == causeNoRuntime || h.cause() == causeCannotSave
	}
	if nodes := f.names(notReady); len(nodes) > 0 {
		return waitingFor(reasons.HostNotReady, "waiting for hosts that are not ready or not synced: ", nodes)
	}
	if nodes := f.silentHosts(); len(nodes) > 0 && f.Stalled {
		return waitingFor(reasons.HostNotReady, "waiting for hosts that are alive but do not respond, perhaps because of their disks or connections: ", nodes)
	}
	if nodes := f.unresponsive(); len(nodes) > 0 {
		return waitingFor("", "waiting for the acknowledgment of ", nodes)
	}
	return obstacle{}
}

// silentHosts returns the live hosts that stall a Job without giving a cause: they lack the view, or have not begun their turn.
func (f *fleet) silentHosts() []string {
	if nodes := f.unresponsive(); len(nodes) > 0 {
		return nodes
	}
	if slices.ContainsFunc(f.hosts, func(h host) bool { return h.updating }) {
		return nil // a pod that is still stopping holds up the queue
	}
	queue := f.queue()
	return slices.DeleteFunc(queue[:min(len(queue), f.Parallelism)], func(node string) bool { return f.statusOf(node).Status.Job.Cause != uint8(causeNone) })
}

// queue returns the hosts of the open wave that wait for their turn, in order.
func (f *fleet) queue() []string {
	return f.names(func(h *host) bool { return h.state == Waiting && !h.aside && !h.isAway() })
}

// commandWithout returns the command that lets the other hosts continue although some hosts use up the parallelism; "" if there is none.
// It never hurries a Job past a host that has failed in its turn or during reboots, because the Job may be the cause.
func (f *fleet) commandWithout(why obstacle, target string) string {
	hosts := why.hosts
	harmed := slices.ContainsFunc(f.hosts, func(h host) bool { return h.state.isInTurn() && slices.Contains(hosts, h.name) })
	switch {
	case why.reason == reasons.HostNotReady && !f.Stalled: // hosts sync for a moment when a Job begins
		return ""
	case len(hosts) < f.Parallelism, !slices.ContainsFunc(f.queue(), func(node string) bool { return !slices.Contains(hosts, node) }):
		return ""
	case harmed, f.Reboots() && !slices.Equal(hosts, f.names((*host).isAway)):
		return "picket delete " + target + "  # if the Job is not the cause, create a new one for the remaining hosts"
	}
	return fmt.Sprintf(`picket patch %s -p '{"spec":{"parallelism":%d}}'  # lower it again if the hosts return`, target, len(hosts)+1)
}
