package rollout

import (
	"time"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// This file bumps this host's roster entry, and counts how often the entry has risen for other reasons.

const bumpInterval = time.Second

// BumpRosterEntry increments this host's roster entry, so that all hosts acknowledge the host again. Gossip announces the entry to them,
// and to this host's loop.
func (m *Manager) BumpRosterEntry(d *specs.Entry, now time.Time) {
	earliest := m.LastBump.Add(bumpInterval)
	if now.Before(earliest) {
		d.WakeUpBy(earliest)
		return
	}
	m.LastBump = now
	if err := m.Fleet.BumpEntry(); err != nil {
		m.ReportFailure(reasons.EntryNotRaised, err)
	} else {
		m.bumps++
	}
	d.WakeUpBy(now.Add(bumpInterval))
}

// countOtherBumps updates otherBumps from the roster. Only an agent that started with an empty disk counts them.
func (m *Manager) countOtherBumps() {
	if m.initialEntry != 0 {
		return
	}
	entry := m.hosts.Roster[m.Node.Name].Number
	explained := 1 + m.bumps + m.otherBumps // the first entry of a host is 1
	if entry > explained {
		m.otherBumps += entry - explained
	}
}

// mayHaveLostDisk reports whether the agent started with an empty disk, and this host's entry has risen since the DaemonSet's last plan
// for another reason than a rolling update. That includes a new certificate and a return after a reap, which can hide a lost disk.
func (m *Manager) mayHaveLostDisk(d *specs.Entry) bool {
	return d.OtherBumps < m.otherBumps
}
