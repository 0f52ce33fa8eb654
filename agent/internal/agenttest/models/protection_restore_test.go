package models

import (
	"time"

	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/protocol/history"
)

// protectedBackup is a backup from after a complete update.
type protectedBackup struct {
	file    backup.File
	version protectedVersion
	taken   time.Time
}

func (m *protectionRun) backUp() protectedBackup {
	return protectedBackup{file: m.Hosts[0].Backup(), version: m.lastGood(), taken: time.Now()}
}

// restore restores a backup on the first door of a new fleet, and lets the other hosts join. Each host must run the backup's version at
// once, and never another version.
func (m *protectionRun) restore(saved protectedBackup) {
	time.Sleep(time.Until(saved.taken) + time.Hour) // the clock of each simulation begins at the same time

	v := saved.version
	group := v.groups[:1]
	m.situation = situationRestore
	m.good = []protectedVersion{v}
	m.written = []protectedPod{v.protectedPod}
	m.frozen = map[string]string{}

	doorGroup := group
	if m.newFleet.skipsDoor {
		doorGroup = "none"
	}
	m.addHost(doorGroup)
	m.await(time.Minute, "the door is ready", m.AllReady)
	m.pass(settleTime)

	m.Logf("restore %v", v)
	m.expect(waitSucceeds)
	_, refused := m.Hosts[0].Restore(saved.file.Objects, backup.Options{})
	if refused != "" {
		m.failf("Restored: %s", refused)
	}

	for range m.newFleet.plainHosts {
		if !m.newFleet.joinAtOnce {
			m.awaitRestored()
		}
		m.addHost(group)
	}
	m.awaitRestored()

	m.pass(protectedSoak)
	m.checkAgreement(restingState{outcome: history.Complete})
}

// awaitRestored waits for the pods, which must not be replaced afterwards.
func (m *protectionRun) awaitRestored() {
	m.await(atOnce, "Restored: the backup's version runs, and apply --wait succeeds", func() bool {
		m.checkOnlyCurrentPods()
		return m.isAtRest(m.lastGood())
	})

	for _, h := range m.machines {
		m.frozen[h.name] = h.id
	}
}

// checkOnlyCurrentPods also notices a pod whose container has not started.
func (m *protectionRun) checkOnlyCurrentPods() {
	why := m.Hosts[0].Why()
	for _, h := range why.Hosts {
		if h.Pod != "" && !h.Current {
			m.failf("Restored: %s has a pod of revision %d, and the backup has revision %d", h.Host, h.Revision, why.Rollout.Revision)
		}
	}
}
