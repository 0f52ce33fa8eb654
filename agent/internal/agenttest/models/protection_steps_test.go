package models

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/history"
)

// begin writes a version that must go through the canaries.
func (m *protectionRun) begin(v protectedVersion, c protectedChange) {
	m.frozen = nil
	m.attempt = newProtectedAttempt(v)
	for _, h := range m.machines {
		m.attempt.ids[h.name] = h.id
	}

	switch {
	case m.flaws[v.protectedPod] != "":
		m.expect(waitFails)
	case m.removesMost(v) || c.event == amidCutLink:
		m.expected = expectation{} // the wait may fail, and the change may still complete
	default:
		m.expect(waitSucceeds)
	}

	if c.edit == editRecreatedSecret {
		m.createSecret(v, c.recreation)
	} else {
		m.Must(m.apply(v))
	}
	if c.event == "" && c.nodeAmid == "" {
		return
	}
	m.pass(c.eventAt)
	if c.nodeAmid != "" && v.groups == m.lastGood().groups {
		m.editNode(c.nodeAmid, c)
	}
	if c.event != "" {
		m.disturb(c)
	}
}

func (m *protectionRun) disturb(c protectedChange) {
	a := m.attempt
	h, canaries := m.machines[c.pick%len(m.machines)], slices.Sorted(maps.Keys(a.canaries))
	m.Logf("event: %s, %s", c.event, h.name)
	switch c.event {
	case amidAgentRestart:
		h.Kill()
		m.pass(3 * time.Second)
		m.startAgent(h)
	case amidReboot:
		delete(a.ids, h.name)
		m.reboot(h)
		if c.edit == editRecreatedSecret && !a.canaries[h.name] && m.lastGood().places(h.group) {
			m.await(atOnce, "Protected: the pod of "+h.name+" starts after a reboot", func() bool { return h.id != "" })
		}
	case amidDeleted:
		if len(m.isolated) == 0 && h.id != "" && !a.canaries[h.name] {
			delete(a.ids, h.name)
			m.deletePodOn(h)
		}
	case amidJoin:
		if len(m.isolated) == 0 {
			m.addHost(h.group)
		}
	case amidCutLink:
		if i := slices.IndexFunc(m.machines, func(h *protectedHost) bool { return slices.Contains(canaries, h.name) }); i >= 0 {
			m.cutLink = m.machines[i]
			m.pass(protectedDeadline + 5*time.Minute)
			m.cutLink = nil
			m.pass(time.Second)
		}
	}
}

func (m *protectionRun) awaitFailure() {
	m.await(10*time.Minute, "Ends: apply --wait fails", func() bool { return report.RolloutError(m.daemonSet()) != nil })
}

func (m *protectionRun) install() {
	v := protectedVersion{protectedPod{"web:first", "0", "0"}, "secret", m.first.groups}
	if m.first.flaw != "" {
		m.flaws[v.protectedPod] = m.first.flaw
		m.begin(v, m.first)
		m.awaitFailure()
		m.pass(2 * protectedSoak)
		m.await(5*time.Minute, "the hosts are connected again", func() bool { return len(m.isolated) == 0 && m.AllReady() })
		m.first.event = ""
	}
	v.image = "web:0"
	m.begin(v, m.first)
	m.awaitCompletion(10*time.Minute, v)
}

// next returns the version after a change.
func (m *protectionRun) next(c protectedChange) protectedVersion {
	m.serial++
	v, name := m.lastGood(), fmt.Sprint(m.serial)
	switch c.edit {
	case editConfigMap:
		v.config = name
	case editSecret, editRecreatedSecret:
		v.secret = name
	case editSecretName:
		v.secret, v.secretName = name, "secret-"+name
	case editPlacement:
		v.groups = c.groups
	case editEarlier:
		v = m.good[c.pick%len(m.good)]
	}
	if v == m.lastGood() || v.protectedPod == m.lastGood().protectedPod && c.flaw != "" {
		v.image = "web:" + name
	}
	return v
}

// step begins and ends with a fleet at rest, whose hosts run the last good version.
func (m *protectionRun) step(c protectedChange) {
	m.Logf("change: %s", c)
	m.situation = m.situationOf(c)

	switch c.edit {
	case editSameSecret, editSecretLabel:
		m.rewriteSecret(c)
	case editSameDaemonSet:
		m.recreateDaemonSet(c.recreation)
	default:
		m.change(c)
		m.endOutage()
	}
}

// prepare does what precedes the write of a change.
func (m *protectionRun) prepare(c protectedChange) {
	switch {
	case c.edit == editRecreatedSecret:
		m.deleteSecret(c)
	case c.outage != "":
		m.beginOutage(c)
	case c.stopsSlowly:
		m.ignoreStopSignals(c)
	}
}

func (m *protectionRun) change(c protectedChange) {
	m.editNode(c.nodeBefore, c)
	good, v := m.lastGood(), m.next(c)
	if !slices.ContainsFunc(m.groups, v.places) {
		m.editNode(nodeUntainted, c)
	}
	hasCanary := slices.ContainsFunc(m.groups, v.places)
	isStillRunning := slices.ContainsFunc(m.machines, func(h *protectedHost) bool { return h.tainted && h.sees == v.protectedPod })
	if !hasCanary || isStillRunning {
		c.flaw = ""
	}
	if !hasCanary && !m.removesMost(v) { // no pod is left to protect
		m.expect(waitSucceeds)
		m.Must(m.apply(v))
		m.awaitCompletion(time.Minute, v)
		return
	}
	m.flaws[v.protectedPod] = c.flaw
	m.prepare(c)
	m.begin(v, c)
	m.bounce(c)
	switch {
	case c.flaw != "":
		m.awaitRollback(v, c)
	case m.removesMost(v):
		m.awaitFailure()
		m.pass(3 * protectedSoak)
		m.await(time.Minute, "Exact: all pods stay", func() bool {
			return !slices.ContainsFunc(m.machines, func(h *protectedHost) bool { return good.places(h.group) && h.id == "" && h.stoppedAt.IsZero() })
		})
	default:
		m.awaitCompletion(10*time.Minute, v)
		return
	}

	if c.flaw != "" && c.then == thenRecreate {
		m.recreateRefused(v, c.recreation)
		delete(m.flaws, v.protectedPod)
		return
	}

	m.expect(waitSucceeds)
	switch {
	case c.flaw == "" && c.then == thenNothing:
		m.attempt = nil
		_, err := m.Hosts[0].Promote(false)
		m.Must(err)
		m.awaitCompletion(10*time.Minute, v)
	case c.flaw == "" && c.then == thenUndo && v.protectedPod == good.protectedPod && v.secretName == good.secretName:
		m.Undo(m.goodName)
		m.awaitCompletion(protectedSoak, good)
	default:
		m.Must(m.apply(good))
		m.awaitCompletion(protectedSoak, good)
	}
	delete(m.flaws, v.protectedPod)
}

// awaitRollback follows a flawed version until the canaries have their previous pods, and checks that it cannot be repeated by accident.
func (m *protectionRun) awaitRollback(v protectedVersion, c protectedChange) {
	restored := func() bool {
		return report.ConditionOf(m.daemonSet(), "Progressing").Reason == "RolledBack" && m.allRun(m.lastGood()) && m.AllReady() && m.StatusesArrived()
	}
	m.await(10*time.Minute, "Exact: the update is rolled back", restored)
	want := map[axisValue]string{flawCrash: "Exited", flawBlackHole: "CutOff"}[c.flaw]
	m.await(time.Minute, "Explained: the cause is "+want, func() bool {
		f := m.Hosts[0].Why().Failure
		return f != nil && f.Reason == want
	})
	m.checkAgreement(restingState{outcome: history.RolledBack, isUpdate: true})
	if c.then != thenRetry {
		return
	}
	m.pass(protectedSoak)
	for _, h := range m.machines {
		m.attempt.ids[h.name] = h.id
	}
	m.attempt.canaries = map[string]bool{"none": true}
	if err := m.apply(v); err == nil || !strings.Contains(err.Error(), "picket rollout accept") {
		m.failf("Protected: the failed change is not refused with the way to retry it: %v", err)
	}
	m.pass(protectedSoak)
	m.expected = expectation{}
	patchMetadata(m.ModelFleet, "DaemonSet/web", agenttest.JSONMap{"annotations": agenttest.JSONMap{"picket.io/update-failed": nil}})
	m.begin(v, protectedChange{})
	m.pass(settleTime)
	m.await(10*time.Minute, "Exact: the retry is rolled back", restored)
	m.checkAgreement(restingState{outcome: history.RolledBack})
}
