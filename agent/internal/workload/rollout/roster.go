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
	if soon := m.LastBump.Add(bumpInterval); now.Before(soon) {
		d.WakeUpBy(soon)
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

// mayHaveLostDisk reports whether the agent started with an empty disk, and this host's entry has risen since the DaemonSet's last plan
// for another reason than a rolling update. That includes a new certificate and a return after a reap, which can hide a lost disk.
func (m *Manager) mayHaveLostDisk(d *specs.Entry) bool {
	if entry := m.hosts.Roster[m.Node.Name].Number; m.initialEntry == 0 && entry > 1+m.bumps+m.otherBumps {
		m.otherBumps = entry - 1 - m.bumps
	}
	return d.OtherBumps < m.otherBumps
}
