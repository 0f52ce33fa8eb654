package models

import (
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/runtime/runtimetest"
)

// modelRun executes a sequence. Only the test's goroutine uses it, except for wake, logf, joining and samples.
type modelRun struct {
	*agenttest.ModelFleet
	modelSequence
	modelExpectation
	machines []*modelHost
	joining  atomic.Pointer[string] // the name of the host, during a slow join

	prometheus string // its URL
	samples    agenttest.SampleLog

	beforeGood *modelVersion // the good version of the previous step

	owner    axisValue
	deployed modelApp // Helm's last successful release
	shared   bool     // several clients have written the objects, so prune may keep them
	releases int
	pending  string          // the record of the release for which Helm waits
	written  map[string]bool // all objects that the user has ever written
	verdicts modelVerdicts
	executed axisValues // in this step

	afterSecret cache.Object // the DaemonSet at the response to the last write, if that was for a Secret
}

// runSequence returns the values that each step has executed.
func runSequence(f *agenttest.Fleet, q modelSequence) (executed []axisValues) {
	m := &modelRun{ModelFleet: agenttest.NewModelFleet(f), modelSequence: q, owner: q.installer, written: map[string]bool{}}
	m.Logf("%+v", q)
	m.prometheus = f.ServePrometheus(&m.samples)
	for _, door := range []bool{true, q.twoDoors, false} {
		m.addHost(door)
	}
	if q.outsiderIsCanary != "" {
		addOutsider(m.ModelFleet)
	}
	m.await("the hosts are connected", m.AllReady)
	if q.outsiderIsCanary != "" {
		early := q.firstApp()
		early.image = "web:early"
		m.install(early)
		excludeOutsider(m.ModelFleet, q.stopsOutsider, "canary", q.outsiderIsCanary)
	}
	m.install(q.firstApp())
	for n := range q.steps {
		m.executed = slices.Clone(q.policy)
		m.runStep(n)
		executed = append(executed, m.executed)
	}
	if q.stopsOutsider {
		checkOutsiderIsStopped(m.ModelFleet)
		setTainted(m.ModelFleet, outsider, true) // the stop does not apply to the Job
		time.Sleep(settleTime)
	}
	if q.job != "" {
		m.runJob()
	}
	return executed
}

// install completes a version whose waves are not checked.
func (m *modelRun) install(a modelApp) {
	v := m.newVersion(a, failsNever)
	v.released = true
	m.submit(m.owner, v, 0)
	m.complete()
}

func (m *modelRun) record(values ...axisValue) { m.executed = append(m.executed, values...) }

func (m *modelRun) runStep(n int) {
	step, good := m.steps[n], m.good
	m.Logf("step %+v, policy %v", step, m.policy)
	if step.owner != m.owner {
		m.handOver(step.owner)
	}
	client := m.owner
	if step.writer == viaSet {
		client = viaSet
	}
	revert := m.prepareRevert(step)
	m.beginChange(client, step, m.newVersion(m.edited(good.app, n, step.failure, 1), step.failure))
	switch {
	case step.meanwhile == amidCorrection:
		reachesAll := step.failure == failsLate && !m.hasWaves() && step.change != editOverride
		if reachesAll && m.policy.has(policyRollback) && !m.failureEscapes() {
			m.correctBadly(client, step, m.newVersion(m.edited(good.app, n, failsAtOnce, 3), failsAtOnce))
		}
	case step.failure != failsNever:
		if m.awaitFailure(); step.retries && m.wanted.retired {
			m.submit(client, m.newVersion(m.wanted.app, step.failure), step.gap)
			m.awaitFailure()
		}
		m.disturbHalted(step)
	case revert != nil:
		m.await("the change runs or is held", func() bool { return m.verdicts.held || m.allRun(m.wanted) })
	}
	if step.writer == viaPrune {
		m.prune()
	}
	if revert != nil {
		m.revert(step, revert)
	}
	if step.failure != failsNever || step.meanwhile == amidCorrection || revert != nil {
		corrected := m.edited(good.app, n, failsNever, 2)
		if step.returns {
			checksum := corrected.checksum // without restart-on-config, old pods may have read the bad contents
			corrected = good.app
			corrected.checksum = checksum
		}
		m.correct(client, step, m.newVersion(corrected, failsNever))
		if client == viaSet && step.change == editSecret && step.failure == failsToPull {
			// A rollback has already restored the image, so `set` sends nothing for the DaemonSet. The user accepts that revision.
			patchMetadata(m.ModelFleet, "DaemonSet/web", agenttest.JSONMap{"annotations": agenttest.JSONMap{"picket.io/update-failed": nil}})
		}
		if step.meanwhile == amidCorrection {
			m.record(amidCorrection)
		}
	}
	m.complete()
	m.removeUnused(client)
	if client == viaSet && n+1 < len(m.steps) {
		m.adopt()
	}
	m.checkStored()
}

// beginChange writes the change of a step, and causes the step's event.
func (m *modelRun) beginChange(client axisValue, step modelStep, v *modelVersion) {
	if m.policy.has(policyPause) {
		m.setPaused(true)
	}
	if m.policy.has(policyWindow) {
		defer m.closeWindow(step.delay + step.outage)()
	}
	if v.failure == failsToPull {
		for _, image := range []string{v.app.image, v.app.override} {
			if strings.HasSuffix(image, string(failsToPull)) {
				m.Registry.Remove(runtimetest.Digest(image, ""))
			}
		}
	}
	m.submit(client, v, step.gap)
	if (step.change == editImage || step.change == editBoth) && !step.returns {
		m.Registry.Move(m.good.app.image, "untested") // the last good revision must keep its digest
	}
	m.record(client, step.change, v.failure)
	if step.writer == viaPrune {
		m.prune()
		m.record(viaPrune)
	}
	switch m.pass(step.delay); step.meanwhile {
	case amidNothing:
		m.record(amidNothing)
	case amidCorrection:
	default:
		m.disturb(step)
	}
	if m.paused {
		m.pass(3 * time.Second)
		m.setPaused(false)
	}
}

// closeWindow gives the DaemonSet a window that opens after a delay. The result waits for the opening, and then removes the window.
func (m *modelRun) closeWindow(delay time.Duration) (await func()) {
	var text string
	text, m.opens = agenttest.WindowIn(delay, time.Hour)
	patchMetadata(m.ModelFleet, "DaemonSet/web", agenttest.JSONMap{"annotations": agenttest.JSONMap{"picket.io/window": text}})
	return func() {
		m.pass(time.Until(m.opens) + time.Second)
		patchMetadata(m.ModelFleet, "DaemonSet/web", agenttest.JSONMap{"annotations": agenttest.JSONMap{"picket.io/window": nil}})
	}
}

// submit writes a version. Clients begin to wait when all of it is written.
func (m *modelRun) submit(client axisValue, v *modelVersion, gap time.Duration) {
	m.versions, m.wanted, m.afterSecret = append(m.versions, v), nil, nil
	m.write(client, v.app, gap)
	if (client == viaHelm3 || client == viaHelm4) && m.policy.has(policyConfig) {
		m.deleteDroppedConfigMaps(v.app)
	}
	m.wanted = v
	m.checkReported(m.afterSecret)
	m.advance(0)
}

// correct submits a correction. If the canary is the second door, it misses an early correction and rolls back concurrently.
func (m *modelRun) correct(client axisValue, step modelStep, v *modelVersion) {
	canary := m.machines[m.canary]
	failing := slices.ContainsFunc(canary.processes, func(p *modelProcess) bool { return p.failure == failsProbe })
	concurrent := failing && m.twoDoors && m.canary == 1 && m.hasWaves() && m.policy.has(policyRollback)
	if !concurrent || step.meanwhile != amidCorrection || client != step.writer || client == viaFile {
		m.submit(client, v, step.gap)
		return
	}
	defer m.Net.Heal()
	m.isolate(canary)
	m.submit(client, v, step.gap)
	m.pass(m.deadline() + 5*time.Second)
}

// correctBadly submits another bad version when the wanted version has crashed once on every host. The rollback must skip both.
func (m *modelRun) correctBadly(client axisValue, step modelStep, v *modelVersion) {
	defer func(before bool) { m.recovers = before }(m.recovers)
	m.recovers = true
	m.await("the update ends", func() bool { return m.verdicts.allSucceed() })
	m.markDeployed()
	m.await("all daemons crash", func() bool { return len(m.wanted.crashes) == len(m.machines) })
	m.pass(15 * time.Second)
	m.submit(client, v, step.gap)
	m.awaitFailure()
}

// awaitFailure waits for the halt or the rollback.
func (m *modelRun) awaitFailure() {
	bad := m.wanted
	if bad.failure == failsLate {
		// After an early promotion, the rollback must reach all waves, although it brings a new Secret.
		promotes := m.policy.has(policyRollback) && m.policy.has(policyConfig) && bad.app.secret.key != m.good.app.secret.key && !m.recovers
		m.await("the update ends or fails", func() bool {
			if promotes && len(bad.crashes) == 0 {
				m.promoteIfHeld(bad)
			}
			return m.verdicts.allSucceed() || len(bad.crashes) > 0
		})
		if m.verdicts.allSucceed() {
			m.markDeployed()
		}
		if m.executed.has(viaPrune) {
			m.prune()
		}
	}
	if m.policy.has(policyRollback) && !m.failureEscapes() {
		m.await("Undone: the rollback begins", func() bool { return newestRevision(m.ModelFleet) == m.goodRevision })
		m.await("Undone: the last good pods run after the rollback", func() bool { return m.allRun(m.good) })
		bad.retired = true
		m.pass(12 * time.Second) // the restored pods become available
		m.checkUndone()
	} else {
		m.await("the daemon crashes", func() bool { return bad.failure != failsLate || m.failureKnown(bad) })
		m.pass(20 * time.Second)
	}
	m.checkFailureReported()
}

// disturbHalted repeats a restart or a reboot on a host that only the halt protects from the bad version.
func (m *modelRun) disturbHalted(step modelStep) {
	step.victim = slices.IndexFunc(m.machines, func(h *modelHost) bool { return !h.disturbed && slices.Equal(h.processes, m.original[h]) })
	halted := m.verdicts.halted && !m.hasWaves() && !m.failureEscapes() && step.failure != failsToPull
	if !halted || step.victim < 0 || step.meanwhile != amidRestart && step.meanwhile != amidReboot {
		return
	}
	h := m.machines[step.victim]
	m.disturb(step)
	m.await("Contained: "+h.name+" keeps the last good version during the halt", func() bool {
		return len(h.processes) > 0 && !slices.ContainsFunc(h.processes, func(p *modelProcess) bool { return !m.belongsTo(m.good, h, p) })
	})
}

// prepareRevert returns the function that takes the step's change back; nil if the step has none.
func (m *modelRun) prepareRevert(step modelStep) func() {
	switch step.writer {
	case viaUndo:
		return func() {
			if newestRevision(m.ModelFleet) == m.goodRevision { // after a rollback, or if only a Secret has changed
				m.Undo(m.goodRevision)
			} else {
				m.Undo("")
			}
		}
	case viaRestore:
		saved := m.door().Backup()
		return func() {
			m.Logf("restore")
			if _, refused := m.door().Restore(saved.Objects, backup.Options{Replace: true}); refused != "" {
				m.failf("Undone: restore: %s", refused)
			}
			// A restore is a manual change. Unchanged objects of a file do not overwrite it, and Helm 3 keeps what its deployed
			// release lacks, as in Kubernetes. So the user reverts these too.
			if m.owner == viaFile || m.owner == viaHelm3 && m.deployed != m.good.app {
				m.write(m.owner, m.good.app, 0)
				m.deployed = m.good.app
				m.endRelease("deployed")
			}
		}
	}
	return nil
}

func (m *modelRun) revert(step modelStep, revert func()) {
	changed := m.wanted
	m.wanted = nil
	m.endRelease("failed")
	revert()
	m.record(step.writer)
	if step.writer == viaUndo && m.failureEscapes() {
		m.pass(5 * time.Second)
		return
	}
	m.await("Undone: the last good pods run after "+string(step.writer), func() bool {
		m.promoteIfHeld(m.good)
		return m.allRun(m.good)
	})
	m.pass(3 * time.Second)
	m.await("Undone: the last good pods stay", func() bool { return m.allRun(m.good) })
	changed.retired = true
}

func (m *modelRun) promoteIfHeld(v *modelVersion) {
	if m.verdicts.held {
		if m.good == nil {
			m.failf("Reported: the installation waits for a promotion")
		}
		if v.released = true; v == m.good {
			m.original = nil // the user promotes the restart for a Secret
		}
		result, err := m.door().Promote(false)
		m.Logf("promote: %s %v", result, err)
	}
}

// complete waits until the wanted version runs on all hosts, and all clients report that. It is then the last good version.
func (m *modelRun) complete() {
	m.await("Repairable: the good change runs and is reported as a success", func() bool {
		m.promoteIfHeld(m.wanted)
		return m.verdicts.allSucceed() && m.allRunExactly(m.wanted) && m.door().FleetStatus().OK
	})
	m.pass(3 * time.Second)
	m.markDeployed()
	m.expectOnly(m.wanted)
}

func (m *modelRun) markDeployed() {
	m.deployed = m.wanted.app
	m.endRelease("deployed")
}

// removeUnused deletes the objects that the manifests no longer have.
func (m *modelRun) removeUnused(client axisValue) {
	for _, id := range slices.Sorted(maps.Keys(m.written)) {
		switch {
		case slices.Contains(m.good.app.uses(), id) || m.Stored(id) == nil:
		case client == viaFile && !m.shared:
			m.await("Repairable: prune deletes "+id, func() bool {
				if m.prune(); m.Stored(id) != nil {
					m.pass(m.deadline()) // a rollback may still need it
				}
				return m.Stored(id) == nil
			})
		default:
			send(m.ModelFleet, client, http.MethodDelete, id, "", nil)
		}
	}
}

// handOver lets another client take the unchanged objects over. That must neither restart nor delete anything.
func (m *modelRun) handOver(owner axisValue) {
	previous := m.owner
	m.owner = owner
	if m.policy.has(policyConfig) { // a new label of a Secret restarts the pods
		m.wanted, m.original = nil, nil
	}
	for _, id := range m.good.app.uses() { // kubectl label and annotate, as Helm requires
		metadata := m.document(m.good.app, id, owner)["metadata"].(agenttest.JSONMap)
		annotations := agenttest.JSONMap{"meta.helm.sh/release-name": nil, "meta.helm.sh/release-namespace": nil}
		maps.Copy(annotations, metadata["annotations"].(agenttest.JSONMap))
		patchMetadata(m.ModelFleet, id, agenttest.JSONMap{"labels": metadata["labels"], "annotations": annotations})
	}
	m.adopt()
	if previous == viaFile {
		m.putFile("")
		m.prune()
	}
	m.pass(time.Second)
	m.wanted = m.good
	m.complete()
	m.record(viaNewOwner)
}

// adopt writes the running version through the owner, after another client has written it.
func (m *modelRun) adopt() {
	m.shared = true
	m.write(m.owner, m.good.app, 0)
	m.endRelease("deployed")
	if m.owner == viaServerSide || m.owner == viaHelm4 {
		for _, id := range m.good.app.uses() {
			m.dropOtherManagers(id)
		}
	}
}
