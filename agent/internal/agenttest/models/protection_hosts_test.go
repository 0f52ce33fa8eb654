package models

import (
	"os"
	"path/filepath"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/history"
)

// cutPower ends the agent and the containers, and empties the mounted Secrets, which a real host keeps in memory.
func (m *protectionRun) cutPower(h *protectedHost) {
	h.Kill()
	h.Fake.Reboot()

	files, err := filepath.Glob(filepath.Join(h.Dir, "pods/*/volumes/secret/*"))
	m.Must(err)
	for _, file := range files {
		m.Must(os.RemoveAll(file))
	}
}

func (m *protectionRun) reboot(h *protectedHost) {
	m.Logf("%s reboots", h.name)
	m.cutPower(h)
	m.pass(3 * time.Second)
	m.startAgent(h)
}

// nextCanary returns the selected host that a door prefers as the canary: a plain host, then the previous canary, then the first name.
// It returns nil if no host is selected.
func (m *protectionRun) nextCanary() *protectedHost {
	previous := m.firstWave()

	var best *protectedHost
	bestRank := -1
	for _, h := range m.machines {
		rank := 0
		if !h.Loop.Fleet.SelfIsDoor() {
			rank += 2
		}
		if slices.Contains(previous, h.name) {
			rank++
		}
		if m.lastGood().places(h.group) && rank > bestRank {
			best = h
			bestRank = rank
		}
	}
	return best
}

// beginOutage turns a host off for a step. It does nothing unless the first door and a selected host stay.
func (m *protectionRun) beginOutage(c protectedChange) {
	door := m.machines[0]
	h := m.nextCanary()
	if len(m.machines) == 2 {
		h = m.machines[1]
	}

	leavesCanary := slices.ContainsFunc(m.machines, func(other *protectedHost) bool { return other != h && m.lastGood().places(other.group) })
	if !leavesCanary || h == door {
		m.situation = m.situationOf(protectedChange{edit: c.edit})
		return
	}

	m.Logf("%s: %s", c.outage, h.name)
	if c.outage == outageByShutdown {
		<-h.ShutDown()
	}
	m.cutPower(h)
	m.hostOff = h
	m.observe(h)

	if c.outage != outageOfCanary {
		m.await(3*time.Minute, "the door notices the outage", func() bool { return door.NodeReady(h.name) != corev1.ConditionTrue })
	}
	m.pass(c.outageLead)
}

// endOutage starts the host that is off, which must then catch up.
func (m *protectionRun) endOutage() {
	h := m.hostOff
	if h == nil {
		return
	}

	m.Logf("%s returns", h.name)
	m.hostOff = nil
	m.expect(waitSucceeds)
	m.returning = h
	m.startAgent(h)
	m.await(5*time.Minute, "Ends: "+h.name+" catches up", func() bool { return m.isAtRest(m.lastGood()) })
	m.returning = nil
	m.pass(20 * time.Second)

	m.checkAgreement(restingState{outcome: history.Complete})
	m.expected = expectation{}
}

// ignoreStopSignals makes the pods of the next canary and of one more host use their whole grace period.
func (m *protectionRun) ignoreStopSignals(c protectedChange) {
	canary := m.nextCanary()
	other := m.machines[c.pick%len(m.machines)]
	for _, h := range m.machines {
		isSlow := h == canary || h == other
		if isSlow && h.id != "" {
			m.Logf("the pod of %s ignores its stop signal", h.name)
			h.Fake.SetDeaf(h.id)
		}
	}
}
