package models

import (
	"fmt"
	"slices"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/runtime/runtimetest"
)

// settleTime is how long the user waits after a write. Its revision has then begun, and all hosts have received it.
const settleTime = 5 * time.Second

// trialRun executes a sequence. Only the test's goroutine uses it, except for the constant trialSequence and the locked samples.
type trialRun struct {
	*agenttest.ModelFleet
	trialSequence
	machines []*trialHost
	agenda   []appointment

	samples                trialSamples
	nextScrape, lastAnswer time.Time

	step, build int // the number of the change, and the value of a changing annotation
	trials      []*revisionTrial
	good        *revisionTrial // the last trial that has completed
	lastStatus  trialStatus
}

// revisionTrial is one attempt of the user to roll out a version.
type revisionTrial struct {
	trialChange
	version  trialVersion
	revision string // the name of its ControllerRevision
	began    time.Time
	warned   bool // apply has printed a warning
	retries  bool // the previous trial had this version, and was rolled back
	tenures  map[*trialHost]*tenure

	promoted   map[int]bool // by wave
	noisy      bool         // a cause elsewhere has occurred
	outageEnds time.Time
	overdue    time.Time // when a host was disrupted too often
	hasFailed  bool      // a client has reported that
	healed     bool      // the timelines no longer apply
	completed  bool
}

// trialEnd is how an update has ended for the user.
type trialEnd string

const (
	endCompleted  trialEnd = "has completed"
	endRolledBack trialEnd = "is rolled back"
	endHalted     trialEnd = "has halted"
	endWaiting    trialEnd = "waits for an answer, an image or a host that will never come"
)

func runTrials(f *agenttest.Fleet, q trialSequence) *trialRun {
	m := &trialRun{ModelFleet: agenttest.NewModelFleet(f), trialSequence: q, step: -1}
	m.Logf("waves %v, soaks %v, query %q, annotations %v, maxUnavailable %d, probe %t, two doors %t, restart-on-config from change %d, %s",
		q.waveOf, q.soaks, q.query, m.annotations(), q.maxUnavailable, q.probe, q.twoDoors, q.configFrom, q.writer)
	prometheus := m.servePrometheus()
	for range q.waveOf {
		m.addHost(prometheus)
	}
	if q.outsiderWave != "" {
		addOutsider(m.ModelFleet)
	}
	m.await(time.Minute, "the hosts are connected", m.AllReady)
	if q.outsiderWave != "" {
		m.try(m.newTrial(trialVersion{"web:early", "0"}, trialChange{}))
		excludeOutsider(m.ModelFleet, q.stopsOutsider, "wave", q.outsiderWave)
	}
	m.try(m.newTrial(trialVersion{"web:0", "0"}, trialChange{}))
	for n, c := range q.changes {
		m.step = n
		m.runChange(c)
	}
	if q.stopsOutsider {
		checkOutsiderIsStopped(m.ModelFleet)
	}
	m.Logf("the sequence has passed")
	return m
}

func (m *trialRun) newTrial(v trialVersion, c trialChange) *revisionTrial {
	tr := &revisionTrial{trialChange: c, version: v, began: time.Now(), tenures: map[*trialHost]*tenure{}, promoted: map[int]bool{}}
	m.trials = append(m.trials, tr)
	return tr
}

func (m *trialRun) runChange(c trialChange) {
	m.Logf("change %d: %s, unpullable %t, timelines %v, events %v, repeats %q, then %s", m.step, c.edit, c.unpullable, c.timelines, c.events, c.repeats, c.then)
	v, name := m.good.version, fmt.Sprint(m.step+1)
	switch c.edit {
	case editImage:
		v.image = "web:" + name
	case editConfigMap:
		v.config = name
	case editBoth:
		v = trialVersion{"web:" + name, name}
	case editEarlier:
		v, c.timelines, c.unpullable = m.trials[0].version, nil, false
	}
	if c.unpullable {
		m.Registry.Remove(runtimetest.Digest(v.image, ""))
	}
	m.await(2*rarely, "the last good version is beyond suspicion", func() bool { return !m.isGoodSuspect() })
	m.breakHost(c.before)
	tr := m.newTrial(v, c)
	end := m.try(tr)
	if end == endRolledBack && v.image != m.good.version.image && (c.then == thenRetry || c.then == thenRetryLate) {
		end = m.retry(tr)
	}
	switch {
	case end == endCompleted:
	case c.then == thenUndo:
		m.Undo(m.good.revision)
		m.checkExact()
	case c.then == thenRevert:
		m.apply(m.good.version)
		m.checkExact()
		m.await(5*time.Minute, "Explained: the correction ends the failure", func() bool { return m.watch().complete && m.why(m.machines[0]).Failure == nil })
	}
}

// isGoodSuspect reports whether most pods of the last good version have just been disrupted. If the user replaced that version now, nobody
// could know whether they would have failed again. TestChangeModel requires that a rollback then skips the version.
func (m *trialRun) isGoodSuspect() bool {
	disrupted := 0
	for h, t := range m.good.tenures {
		if h.tenure == t && time.Since(t.stoppedAt) < rarely {
			disrupted++
		}
	}
	return 2*disrupted > len(m.machines)
}

// retry applies the file of a trial that was rolled back.
func (m *trialRun) retry(failed *revisionTrial) trialEnd {
	c := failed.trialChange
	c.before, c.events = trialEvent{}, nil
	if c.transient {
		c.timelines = nil
	}
	tr := m.newTrial(failed.version, c)
	tr.retries = true
	if m.protected {
		patchMetadata(m.ModelFleet, "DaemonSet/web", agenttest.JSONMap{"annotations": agenttest.JSONMap{"picket.io/update-failed": nil}})
	}
	if c.then == thenRetryLate {
		closed := m.closeWindow(3 * settleTime)
		m.apply(tr.version)
		m.pass(2 * settleTime)
		m.checkHeldRetry()
		m.pass(closed - 2*settleTime)
	}
	return m.try(tr)
}

// try writes a version, follows its update, and checks how it has ended.
func (m *trialRun) try(tr *revisionTrial) trialEnd {
	for _, e := range tr.events {
		m.agenda = append(m.agenda, appointment{at: time.Now().Add(e.at), run: func() { m.beginEvent(tr, e) }})
	}
	m.runAgenda()
	m.Warnings = 0
	m.apply(tr.version)
	tr.warned = m.Warnings > 0
	m.pass(settleTime - time.Second)
	tr.revision = newestRevision(m.ModelFleet)
	end := m.follow(tr)
	m.Logf("the update %s", end)
	if end == endHalted {
		m.checkExplained(tr, m.machines[0])
	}
	m.calmDown()
	if m.watch().rolledBack {
		end = endRolledBack
	}
	switch end {
	case endCompleted:
		tr.completed, m.good = true, tr
	case endRolledBack:
		m.checkFair(tr)
		m.checkExact()
		m.checkStaysExplained(tr)
	}
	return end
}

// follow acts as the user and the pipeline until the update has ended.
func (m *trialRun) follow(tr *revisionTrial) trialEnd {
	status, since, repeated := m.watch(), time.Now(), time.Now()
	for ; ; m.advance(scrapeInterval) {
		if next := m.watch(); next != status {
			status, since = next, time.Now()
		}
		tr.hasFailed = tr.hasFailed || status.fails
		m.checkEnds(tr)
		m.checkRetryReported(tr)
		if end := m.reactTo(tr, status, time.Since(since)); end != "" {
			return end
		}
		if tr.repeats != "" && time.Since(repeated) >= tr.period && !m.doorIsDown() && !status.fails {
			m.repeat(tr)
			repeated = time.Now()
		}
	}
}

func (m *trialRun) repeat(tr *revisionTrial) {
	if tr.repeats == repeatsAnnotation {
		m.build++
	}
	tr.noisy = true
	m.apply(tr.version)
}

// reactTo acts on a status that has lasted for some time. It returns "" if the user keeps waiting.
func (m *trialRun) reactTo(tr *revisionTrial, s trialStatus, lasted time.Duration) trialEnd {
	patient := lasted < min(tr.patience, tr.period/2) || time.Since(tr.began) < tr.patience
	switch {
	case s.rolledBack:
		return endRolledBack
	case s.fails:
		if !m.isGood(tr) && lasted >= m.haltTime() {
			return endHalted
		}
	case s.blockedBy == "CannotMakePod" && tr.unpullable && !m.rollback:
		return endWaiting
	case (s.blockedBy == "HostUnavailable" || s.awaitsPods) && m.staysBroken(tr):
		return endWaiting
	case s.complete && m.allRun(tr):
		if tr.healed && m.allWork() && m.Hosts[0].FleetStatus().OK {
			return endCompleted
		}
		tr.healed = tr.healed || !patient
	case s.blockedBy == "WaveHeld" || s.blockedBy == "CheckNotPassed":
		wave := m.why(m.machines[0]).openWave()
		if m.lacksAnswer(tr, wave) || s.blockedBy == "WaveHeld" && m.needsDecision(tr, wave) {
			return endWaiting
		}
		if s.blockedBy == "WaveHeld" && !patient && time.Now().After(tr.outageEnds) {
			m.promote(tr)
		}
	}
	return ""
}

// userPatience is how long the user watches a wait that only a person can end.
const userPatience = 25 * time.Minute

// staysBroken reports whether the host that was broken before the update has the new version, and has still not worked.
func (m *trialRun) staysBroken(tr *revisionTrial) bool {
	t := tr.tenures[m.machines[tr.before.host]]
	return tr.before.kind != "" && t != nil && t.workingSince.IsZero() && !m.isClean(t.timeline) && time.Since(tr.began) > userPatience
}

// needsDecision reports whether a held canary keeps having bad samples, so that no script promotes it. Without a limit, a person decides.
func (m *trialRun) needsDecision(tr *revisionTrial, wave int) bool {
	for h := range tr.tenures {
		recentlyBad := func(s trialScrape) bool { return s.isBad() && time.Since(s.at) < rarely }
		if h.wave == wave && slices.ContainsFunc(m.samples.byHost[h.name], recentlyBad) {
			return m.maxRestarts == 0 && !m.isGood(tr) && time.Since(tr.began) > userPatience
		}
	}
	return false
}

// haltTime is how long a halt has to last before the user intervenes. A rollback may wait for the end of an outage.
func (m *trialRun) haltTime() time.Duration {
	if m.rollback {
		return 15 * time.Minute
	}
	return scrapeInterval
}

// trialOf returns the last trial of the version that a host has started.
func (m *trialRun) trialOf(h *trialHost, v trialVersion) *revisionTrial {
	for _, tr := range slices.Backward(m.trials) {
		if tr.version == v {
			return tr
		}
	}
	failf(m.ModelFleet, "Exact: %s has started %v, which the user has never written", h.name, v)
	return nil
}

// allRun reports whether each host runs the version of a trial.
func (m *trialRun) allRun(tr *revisionTrial) bool {
	return !slices.ContainsFunc(m.machines, func(h *trialHost) bool { return h.process == nil || h.tenure.trial.version != tr.version })
}

func (m *trialRun) allWork() bool {
	return !slices.ContainsFunc(m.machines, func(h *trialHost) bool {
		return h.tenure.workingSince.IsZero() || !h.process.healthy.Load() || time.Since(h.tenure.workingSince) < settleTime
	})
}

// soakOf returns the soak time of a host's wave.
func (m *trialRun) soakOf(h *trialHost) time.Duration {
	if h.wave == len(m.soaks) {
		return 0
	}
	return m.soaks[h.wave]
}
