package models

import (
	"net/http"
	"slices"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/protocol/history"
)

// atOnce is the time in which pods must start if they have no canary. It is shorter than the soak time.
const atOnce = protectedSoak - 10*time.Second

// freeze begins a time in which no container may change.
func (m *protectionRun) freeze() {
	m.frozen = map[string]string{}
	for _, h := range m.machines {
		m.frozen[h.name] = h.id
	}
	m.expect(waitSucceeds)
}

// checkFrozen allows a host that has rebooted or joined to start a container, but only of the last good version.
func (m *protectionRun) checkFrozen() {
	if m.frozen == nil {
		return
	}

	for _, h := range m.machines {
		id, mustStay := m.frozen[h.name]
		if mustStay && id != h.id {
			m.failf("Unchanged: %s has lost its container", h.name)
		}
		if h.id != "" && h.sees != m.lastGood().protectedPod {
			m.failf("Unchanged: %s runs %+v instead of %+v", h.name, h.sees, m.lastGood().protectedPod)
		}
	}
}

// clientOf returns a user's client for the door with an index.
func (m *protectionRun) clientOf(door int) *agenttest.ModelFleet {
	if door == 0 {
		return m.ModelFleet
	}

	client := agenttest.NewModelFleet(&agenttest.Fleet{T: m.T, Hosts: m.Hosts[door : door+1]})
	client.Connect(m.Hosts[door].Backend())
	return client
}

// awaitOnDoors waits until an object exists on all doors, or on none.
func (m *protectionRun) awaitOnDoors(id string, exists bool) {
	doors := []*agenttest.ModelFleet{m.ModelFleet}
	if m.twoDoors {
		doors = append(doors, m.clientOf(1))
	}

	m.await(settleTime, "the doors agree on "+id, func() bool {
		return !slices.ContainsFunc(doors, func(door *agenttest.ModelFleet) bool { return (door.Stored(id) != nil) != exists })
	})
}

// deleteObject returns when the object can be created again.
func (m *protectionRun) deleteObject(id string, r recreation) {
	m.Logf("delete %s on %s", id, m.machines[r.deleteDoor].name)
	send(m.clientOf(r.deleteDoor), m.writer, http.MethodDelete, id, "", nil)
	if r.deleteDoor != r.createDoor {
		m.awaitOnDoors(id, false)
	}
}

// deleteSecret deletes the Secret, and lets the gap pass. The fleet is frozen afterwards.
func (m *protectionRun) deleteSecret(c protectedChange) {
	m.freeze()
	m.deleteObject("Secret/"+m.lastGood().secretName, c.recreation)
	m.pass(c.recreation.gap / 2)

	if c.recreation.rebootsInGap {
		h := m.machines[c.pick%len(m.machines)]
		delete(m.frozen, h.name)
		m.reboot(h)
		m.await(time.Minute, "Unchanged: the pod of "+h.name+" starts after a reboot", func() bool {
			return m.allRun(m.lastGood()) && m.AllReady() && m.StatusesArrived()
		})
		m.frozen[h.name] = h.id
	}
	m.pass(c.recreation.gap / 2)
}

func (m *protectionRun) createSecret(v protectedVersion, r recreation) {
	if r.changesLabel {
		m.secretLabel++
	}

	m.Logf("create the Secret with %q on %s", v.secret, m.machines[r.createDoor].name)
	m.written = append(m.written, v.protectedPod)
	m.applySecret(m.clientOf(r.createDoor), v)
	if r.createDoor != 0 {
		m.awaitOnDoors("Secret/"+v.secretName, true)
	}
}

// rewriteSecret writes the Secret with the data that it has. Nothing may happen.
func (m *protectionRun) rewriteSecret(c protectedChange) {
	if c.edit == editSameSecret {
		m.deleteSecret(c)
		m.createSecret(m.lastGood(), c.recreation)
	} else {
		m.freeze()
		m.secretLabel++
		m.applySecret(m.ModelFleet, m.lastGood())
	}

	m.pass(protectedSoak / 2)
	m.await(10*time.Second, "Unchanged: apply --wait succeeds", m.hasSucceeded)
	m.checkAgreement(restingState{outcome: history.Complete})
	m.frozen = nil
	m.expected = expectation{}
}

func (m *protectionRun) deleteDaemonSet(r recreation) {
	m.attempt = nil
	m.expected = expectation{}
	m.deleteObject("DaemonSet/web", r)
	m.pass(r.gap)
}

// createDaemonSet returns when the first door has the DaemonSet.
func (m *protectionRun) createDaemonSet(v protectedVersion, r recreation) {
	m.Logf("create the DaemonSet with %v on %s", v, m.machines[r.createDoor].name)
	m.Must(m.applyDaemonSet(m.clientOf(r.createDoor), v))
	if r.createDoor != 0 {
		m.pass(time.Second)
		m.awaitOnDoors("DaemonSet/web", true)
	}
}

// recreateDaemonSet deletes and applies the last good version.
func (m *protectionRun) recreateDaemonSet(r recreation) {
	v := m.lastGood()
	var before []string
	for _, h := range m.machines {
		before = append(before, h.id)
	}

	m.deleteDaemonSet(r)
	m.createDaemonSet(v, r)
	m.expect(waitSucceeds)

	if r.isReplacement() {
		m.pass(settleTime) // the old pods stop

		// A host that gets both writes together keeps its pod, which then waits for its wave.
		limit := atOnce - settleTime
		if slices.ContainsFunc(m.machines, func(h *protectedHost) bool { return h.id != "" && slices.Contains(before, h.id) }) {
			limit = 10 * time.Minute
		}
		m.awaitCompletion(limit, v)
		return
	}

	if m.placedHosts() > 0 {
		m.attempt = newProtectedAttempt(v)
		for _, h := range m.machines {
			m.attempt.ids[h.name] = ""
		}
	}
	m.awaitCompletion(10*time.Minute, v)
}

// recreateRefused deletes the DaemonSet after the rollback of a version, and applies that version. No revision is left to roll back to,
// so the other hosts have no pod until the user applies the last good version, unless both writes have reached them together.
func (m *protectionRun) recreateRefused(v protectedVersion, r recreation) {
	m.situation = situationRefused
	m.deleteDaemonSet(r)
	m.createDaemonSet(v, r)
	m.attempt = newProtectedAttempt(v)
	m.expect(waitFails)

	m.awaitFailure()
	m.pass(protectedSoak)
	for _, h := range m.machines {
		if h.sees == v.protectedPod && !m.attempt.canaries[h.name] {
			m.failf("Protected: %s runs %v, although the first revision has failed", h.name, h.sees)
		}
	}

	m.attempt = nil
	m.expect(waitSucceeds)
	m.Must(m.apply(m.lastGood()))
	m.awaitCompletion(10*time.Minute, m.lastGood())
}
