package progress

import (
	"fmt"
	"slices"
	"time"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/finding"
)

// A host can answer gossip and still take no part in an update, because it cannot save, or because no connection to it works. Such a host is
// unresponsive, and counts as failed. See "Unresponsive hosts" in docs/design/rollouts.md.

const (
	// patiencePerHost is added to LateAfter, because every host verifies the acknowledgments of all hosts.
	patiencePerHost = 5 * time.Millisecond
	// maxInterruption is how long a timer keeps running while no acknowledgment is due, as after each change of the view.
	maxInterruption = LateAfter / 2
)

// Await runs the timers of the hosts whose acknowledgment is due, and marks them as unresponsive when the time is over.
func (m *Manager) Await(d *specs.Entry, due []string, now time.Time) {
	slices.Sort(due)
	m.interruptTimers(d, due, now)
	if len(due) == 0 {
		return
	}
	if d.Awaited == nil {
		d.Awaited = map[string]specs.Awaited{}
	}
	patience := LateAfter + patiencePerHost*time.Duration(len(m.hosts.Roster)) + m.Fleet.Patience()
	for _, node := range due {
		a, running := d.Awaited[node]
		if !running {
			last, _ := m.ReportedStatus(d, node)
			a = specs.Awaited{Since: now, Last: last.View, Entry: m.hosts.Roster[node].Number}
		}
		a.Interrupted, a.Unresponsive = time.Time{}, !now.Before(a.Since.Add(patience))
		d.Awaited[node] = a
		if !a.Unresponsive {
			d.WakeUpBy(a.Since.Add(patience))
			continue
		}
		m.Log.Warn("host is alive but does not acknowledge a change, so it is treated as unreachable", "host", node, "daemonset", d.StatusUnit)
		m.refreshAwaited(d, node)
	}
}

// interruptTimers notes which hosts are no longer due, and drops the timers that have ended. due is sorted.
func (m *Manager) interruptTimers(d *specs.Entry, due []string, now time.Time) {
	for node, a := range d.Awaited {
		switch _, isDue := slices.BinarySearch(due, node); {
		case a.Entry != m.hosts.Roster[node].Number, a.Reported && m.hasNothingToAcknowledge(d, node):
			delete(d.Awaited, node)
			m.refreshAwaited(d, node)
		case a.Unresponsive:
		case a.Interrupted.IsZero() && !isDue:
			a.Interrupted = now
			d.Awaited[node] = a
		case !a.Interrupted.IsZero() && now.Sub(a.Interrupted) > maxInterruption:
			delete(d.Awaited, node)
		}
	}
}

// hasNothingToAcknowledge reports whether the update is over, also on a host. That host then repeats its last view, even if it works again.
func (m *Manager) hasNothingToAcknowledge(d *specs.Entry, node string) bool {
	s, _ := m.ReportedStatus(d, node)
	version := d.Common.Version()
	return !d.IsPending() && uint64(max(s.Generation, 0)) == version.Generation && s.Tag == version.Tag && !s.Updating && (s.Updated || !s.HasPod)
}

func (m *Manager) refreshAwaited(d *specs.Entry, node string) {
	d.Peers.InvalidateStatus(node)
	m.classifyHost(d, node)
	d.MarkDirty()
}

// endAwait stops the timer of a host whose status shows that it receives changes.
func endAwait(d *specs.Entry, s daemonset.Status) {
	switch a, running := d.Awaited[s.Node]; {
	case running && a.Last != s.View:
		delete(d.Awaited, s.Node)
		if len(d.Awaited) == 0 {
			d.Awaited = nil // a map never releases its buckets, and half of the fleet may have been in it
		}
	case a.Unresponsive:
		a.Reported = true
		d.Awaited[s.Node] = a
		d.MarkDirty()
	}
}

// IsUnresponsive reports whether a host counts as failed for a DaemonSet, even if it is alive.
func (m *Manager) IsUnresponsive(d *specs.Entry, node string) bool {
	a := d.Awaited[node]
	return a.Unresponsive && a.Entry == m.hosts.Roster[node].Number
}

// HalfBroken returns the hosts that probably cannot receive or save a new object: they are unresponsive, report that they cannot save, or
// this host cannot connect to them. If only that link were broken, they would report it too.
func (m *Manager) HalfBroken() map[string]bool {
	broken := map[string]bool{}
	for _, d := range m.specs.Entries {
		for node := range d.Awaited {
			broken[node] = broken[node] || m.IsUnresponsive(d, node)
		}
	}
	for name := range m.hosts.Nodes {
		broken[name] = broken[name] || m.hosts.StorageErrorOf(name) != ""
	}
	for _, f := range m.unreachablePeersOf(m.Node.Name) {
		if m.hosts.Nodes[f.Host] != nil && len(m.unreachablePeersOf(f.Host)) == 0 {
			broken[f.Host] = true
		}
	}
	return broken
}

// unreachablePeersOf returns the connections that fail according to a host's Report.
func (m *Manager) unreachablePeersOf(node string) []finding.Finding {
	return m.hosts.FullNode(node).Report.Problems[condition.PeerUnreachable.Type].Findings
}

// describeUnresponsive returns daemonset.Status.Silent for an unresponsive host.
func (m *Manager) describeUnresponsive(node string, since time.Time) string {
	cause := "it is alive, so check its disk and its connections with picket status"
	if text := m.hosts.StorageErrorOf(node); text != "" {
		cause = "it cannot save: " + text
	}
	return fmt.Sprintf("unresponsive since %s: %s", since.UTC().Format(time.RFC3339), cause)
}
