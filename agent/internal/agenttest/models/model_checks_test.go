package models

import (
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"

	"github.com/picketd/picket/agent/internal/agenttest"
)

// modelVersion is a version of the manifests that the user has written.
type modelVersion struct {
	app     modelApp
	failure axisValue
	views   map[bool][]containerView // by modelHost.database; the main container is first

	onCanary time.Time // when the canary first ran it
	released bool      // the first wave is over
	retired  bool      // it was undone on all hosts
	crashes  map[*modelHost]int
	knownAt  time.Time // when it crashed for the second time on a host of the open wave
}

// modelExpectation is what the user may expect in one step.
type modelExpectation struct {
	good         *modelVersion // ran on all hosts before the step
	goodRevision string
	goodCrashed  map[*modelHost]bool
	original     map[*modelHost][]*modelProcess // the processes before the step
	versions     []*modelVersion                // good, and those written since
	wanted       *modelVersion                  // the version for which clients wait; nil if none waits
	secretSince  time.Time                      // when the canary first ran the good revision with a changed, working Secret
	paused       bool
	opens        time.Time // the window
	deleted      []string  // the objects that the user has deleted although pods use them
	down         []string  // the hosts that a bad version has taken down
}

func (m *modelRun) newVersion(a modelApp, failure axisValue) *modelVersion {
	return &modelVersion{app: a, failure: failure, views: map[bool][]containerView{false: m.views(a, false), true: m.views(a, true)}, crashes: map[*modelHost]int{}}
}

func (m *modelRun) expectOnly(v *modelVersion) {
	if v.released = true; v != m.good {
		m.beforeGood = m.good
	}
	m.modelExpectation = modelExpectation{good: v, goodRevision: newestRevision(m.ModelFleet), wanted: v, versions: []*modelVersion{v}, original: map[*modelHost][]*modelProcess{}}
	m.goodCrashed = map[*modelHost]bool{}
	for _, h := range m.machines {
		h.disturbed, m.original[h] = false, slices.Clone(h.processes)
	}
}

func (m *modelRun) noteCrash(h *modelHost, p *modelProcess) {
	if m.belongsTo(m.good, h, p) {
		m.goodCrashed[h] = true
	}
	for _, v := range m.versions {
		if v.failure == failsLate && v.knownAt.IsZero() {
			if v.crashes[h]++; v.crashes[h] >= 2 && m.isOpen(v, h) {
				v.knownAt = time.Now()
			}
		}
	}
}

// failureKnown reports whether the fleet can know that a version is bad. A single crash after a minute proves nothing.
func (m *modelRun) failureKnown(v *modelVersion) bool {
	if v.failure == failsLate {
		return !v.knownAt.IsZero() && time.Since(v.knownAt) > 3*time.Second
	}
	return v.failure != failsNever
}

// revisioned returns the part of a view that follows the waves and is rolled back. Secrets are never part of a revision, and ConfigMaps
// only with restart-on-config.
func (m *modelRun) revisioned(view containerView) containerView {
	view.secretVariables, view.secretFiles = "", ""
	if !m.policy.has(policyConfig) {
		view.configVariables, view.configFiles, view.subPath = "", "", ""
	}
	return view
}

// failureEscapes reports whether the cause of this step's failure is not part of a revision.
func (m *modelRun) failureEscapes() bool {
	return slices.ContainsFunc(m.versions, func(v *modelVersion) bool {
		return failureIn(v.app.secret.value) != failsNever || !m.policy.has(policyConfig) && failureIn(v.app.config.value) != failsNever
	})
}

func (m *modelRun) belongsTo(v *modelVersion, h *modelHost, p *modelProcess) bool {
	return slices.ContainsFunc(v.views[h.database], func(view containerView) bool { return m.revisioned(view) == m.revisioned(p.view) })
}

// sees reports whether the main container of a version runs on a host, with all of its configuration.
func (h *modelHost) sees(v *modelVersion) bool {
	return slices.ContainsFunc(h.processes, func(p *modelProcess) bool { return p.view == v.views[h.database][0] })
}

// allRun reports whether each host runs the containers of a version, and no others.
func (m *modelRun) allRun(v *modelVersion) bool {
	return !slices.ContainsFunc(m.machines, func(h *modelHost) bool {
		return len(h.processes) != len(v.views[h.database]) || slices.ContainsFunc(h.processes, func(p *modelProcess) bool {
			return !m.belongsTo(v, h, p) || p.config.Pod.UID != h.processes[0].config.Pod.UID
		})
	})
}

// allRunExactly also compares what is not part of a revision.
func (m *modelRun) allRunExactly(v *modelVersion) bool {
	return m.allRun(v) && !slices.ContainsFunc(m.machines, func(h *modelHost) bool { return !h.sees(v) })
}

// checkInvariants checks what must hold at every moment.
func (m *modelRun) checkInvariants() {
	if m.good != nil {
		m.updateSoak()
		for _, h := range m.machines {
			m.checkContained(h)
			m.checkUntouched(h)
			m.checkDependencies(h)
		}
		m.checkUnavailable()
	}
	m.checkReported(m.Stored("DaemonSet/web"))
}

// hasSoaked allows one second, because Kubernetes' timestamps have whole seconds.
func (m *modelRun) hasSoaked(since time.Time) bool {
	return m.policy.has(policySoak) && !since.IsZero() && time.Since(since) >= m.deadline()-time.Second
}

func (m *modelRun) updateSoak() {
	canary := m.machines[m.canary]
	for _, p := range canary.processes {
		changed := m.belongsTo(m.good, canary, p) && !slices.Contains(m.good.views[canary.database], p.view) && !slices.Contains(m.original[canary], p)
		if changed && m.secretSince.IsZero() && m.policy.has(policyConfig) && p.failure == failsNever {
			m.secretSince = time.Now()
		}
	}
	for _, v := range m.versions {
		if v.onCanary.IsZero() && canary.sees(v) {
			v.onCanary = time.Now()
		}
		if v.failure == failsNever && m.hasSoaked(v.onCanary) {
			v.released = true
		}
	}
}

// isOpen reports whether a host may run a version. A pause protects only healthy pods, and a closed window all pods.
func (m *modelRun) isOpen(v *modelVersion, h *modelHost) bool {
	return v == m.good || (v.released || h.canary || !m.hasWaves()) && (!m.paused || h.disturbed || m.failureEscapes()) &&
		!time.Now().Before(m.opens)
}

// maySkipGood reports whether a rollback may go further back, because contents that are part of no revision have crashed most pods of the
// last good version. The fleet cannot tell that from a late failure of this version.
func (m *modelRun) maySkipGood() bool {
	return m.beforeGood != nil && m.policy.has(policyRollback) && m.failureEscapes() && 2*len(m.goodCrashed) > len(m.machines)
}

// checkContained checks that each container sees one whole version, which has reached the wave of its host.
func (m *modelRun) checkContained(h *modelHost) {
	for _, p := range h.processes {
		matches := slices.DeleteFunc(slices.Clone(m.versions), func(v *modelVersion) bool { return !m.belongsTo(v, h, p) })
		switch {
		case p.view.name == agenttest.TaskName:
		case m.maySkipGood() && m.belongsTo(m.beforeGood, h, p):
		case len(matches) == 0:
			m.failf("Contained: %s sees a mixture that the user has never written: %+v", h.name, p.view)
		case !slices.ContainsFunc(matches, func(v *modelVersion) bool { return m.isOpen(v, h) }):
			m.failf("Contained: %s sees the change before its wave, in a pause or outside the window: %+v", h.name, p.view)
		case !slices.ContainsFunc(matches, func(v *modelVersion) bool { return !v.retired }):
			m.failf("Undone: %s sees the reverted change again: %+v", h.name, p.view)
		}
	}
}

// checkUntouched checks that a host keeps its processes until a change reaches it. A Secret is not rolled back, so its restart
// continues in waves.
func (m *modelRun) checkUntouched(h *modelHost) {
	if h.disturbed || m.hasSoaked(m.secretSince) || slices.ContainsFunc(m.versions[1:], func(v *modelVersion) bool { return m.isOpen(v, h) }) {
		return
	}
	for _, p := range m.original[h] {
		if !slices.Contains(h.processes, p) && p.failure == failsNever {
			m.failf("Contained: %s has lost its container %s, although no change has reached it", h.name, p.view.name)
		}
	}
}

// checkUnavailable checks that a version whose failure is known takes no host down beyond maxUnavailable.
func (m *modelRun) checkUnavailable() {
	before := m.down
	m.down = nil
	for _, h := range m.machines {
		works := slices.ContainsFunc(h.processes, func(p *modelProcess) bool { return p.failure == failsNever && p.view.name != m.good.app.sidecar })
		if !works && !h.disturbed {
			m.down = append(m.down, h.name)
		}
	}
	grew := slices.ContainsFunc(m.down, func(name string) bool { return !slices.Contains(before, name) })
	unnoticed := slices.ContainsFunc(m.versions, func(v *modelVersion) bool { return v.failure == failsLate && !m.failureKnown(v) })
	if m.policy.has(policyCheck) && slices.Equal(m.down, []string{m.machines[m.canary].name}) {
		unnoticed = unnoticed || m.hasFailure(failsAtOnce) // the new pod is Ready, so a surge does not save the canary
	}
	if grew && len(m.down) > m.maxUnavailable() && !unnoticed && !m.failureEscapes() {
		m.failf("Contained: %v are down, and maxUnavailable is %d", m.down, m.maxUnavailable())
	}
}

func (m *modelRun) maxUnavailable() int {
	if m.policy.has(policySurge) {
		return 0
	}
	return 1
}

// checkDependencies checks that the objects of each running container exist, including the roles of its account.
func (m *modelRun) checkDependencies(h *modelHost) {
	if m.door().End == nil {
		return
	}
	for _, p := range h.processes {
		for id := range strings.SplitSeq(p.variables("APP_USES")[""], ",") {
			if id != "" && m.Stored(id) == nil && !slices.Contains(m.deleted, id) {
				m.failf("Nothing in use is removed: %s is gone, and the pod on %s uses it", id, h.name)
			}
		}
	}
}

// checkUndone checks the fleet after a rollback, which must not restore a withdrawn Secret or rewrite the user's ConfigMap.
func (m *modelRun) checkUndone() {
	m.await("Undone: the last good pods stay", func() bool { return m.allRun(m.good) })
	for _, id := range m.wanted.app.uses() {
		if id != "DaemonSet/web" {
			m.checkObject("Undone", m.wanted.app, id)
		}
	}
}

// checkStored checks that the objects have nothing left of earlier versions.
func (m *modelRun) checkStored() {
	for _, id := range m.good.app.uses() {
		m.checkObject("Repairable", m.good.app, id)
	}
}

func (m *modelRun) checkObject(invariant string, a modelApp, id string) {
	live := m.Stored(id)
	if live == nil {
		m.failf("%s: %s is gone", invariant, id)
	}
	if ds, ok := live.DeepCopyObject().(*appsv1.DaemonSet); ok { // Kubernetes' strategic merge can move a renamed variable
		slices.SortFunc(ds.Spec.Template.Spec.Containers[0].Env, func(a, b corev1.EnvVar) int { return strings.Compare(a.Name, b.Name) })
		live = ds
	}
	if want := m.withContent(live, m.document(a, id, viaSet)); !apiequality.Semantic.DeepEqual(live, want) {
		m.failf("%s: %s differs from its manifest:\n%s\nwant\n%s", invariant, id, m.Encode(live), m.Encode(want))
	}
}

// failf ends the sequence, and prints the state of the fleet.
func (m *modelRun) failf(format string, args ...any) {
	m.T.Helper()
	for _, h := range m.machines {
		for _, p := range h.processes {
			m.Logf("at the end, %s runs %v", h.name, p.view)
		}
	}
	failf(m.ModelFleet, format, args...)
}
