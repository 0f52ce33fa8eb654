package models

import (
	"fmt"
	"slices"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// TestTwinModel tests that protection never leaves a fleet worse off. Each story runs in a fleet without protection, which is the oracle, and
// in a protected fleet with the default times. See docs/design/testing.md. This file has the invariants. The other files are:
//
//	twin_draw_test.go    draws a story from a seed
//	twin_world_test.go   the hosts, their daemons and the backend
//	twin_user_test.go    what the user writes
func TestTwinModel(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	seeds, _ := modelSeeds(t, pinnedTwins, twinSample)
	simtest.ParallelHosts(t)
	for _, seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			story := drawTwinStory(seed)
			t.Logf("replay: PICKET_SEED=%d go test ./agent/internal/agenttest/models -run TestTwinModel -v\n%+v", seed, story)
			var oracle twinResult
			agenttest.WithFleet(t, 0, func(_ *testing.T, f *agenttest.Fleet) { oracle = runStory(f, story, false).settle() })
			agenttest.WithFleet(t, 0, func(_ *testing.T, f *agenttest.Fleet) { runStory(f, story, true).checkAgainst(oracle) })
		})
	}
}

// pinnedTwins have rarer situations.
var pinnedTwins = []uint64{
	74,  // the only host without an override has the last pod that works
	78,  // a daemon that exits regularly outlasts its watch
	104, // a leak
	235, // all hosts skip their waves while the next wave opens
}

func twinSample() []uint64 {
	seeds := slices.Clone(pinnedTwins)
	for seed := range uint64(3 * len(twinPlots)) {
		seeds = append(seeds, seed+1)
	}
	return seeds
}

// twinResult is the record of one fleet.
type twinResult struct {
	protected, healthy bool
	// reached has the first start of each image on each host.
	reached map[int]map[string]time.Time
	// fixed has the hosts that were down at the last write, and how long that write took to reach them.
	fixed map[string]time.Duration
	// holders are the hosts that have started with a password that the backend did not have yet.
	holders map[string]bool
}

// These times are the documented defaults.
const (
	firstSoak      = 2 * time.Minute
	defaultWatch   = 10 * time.Minute
	longestBackOff = 5 * time.Minute
)

// runStory installs the daemon, protects it or not, and causes the events.
func runStory(f *agenttest.Fleet, story twinStory, protected bool) *twinFleet {
	m := &twinFleet{ModelFleet: agenttest.NewModelFleet(f), twinStory: story}
	m.result = twinResult{reached: map[int]map[string]time.Time{}, holders: map[string]bool{}}
	m.Logf("protected: %t", protected)
	for i := range story.size {
		m.addHost(i)
	}
	m.passUntil(time.Minute, m.AllReady)
	m.write(twinVersion{})
	if !m.passUntil(time.Minute, m.isComplete) {
		failf(m.ModelFleet, "the installation has failed")
	}
	m.result.protected = protected
	m.write(m.file)
	m.passUntil(settleTime, nil)
	began := time.Now()
	for _, e := range story.events {
		m.passUntil(time.Until(began.Add(e.at)), nil)
		m.cause(e)
	}
	m.passUntil(max(time.Until(m.outageEnds), 0)+briefly, nil)
	return m
}

func (h *twinHost) works() bool {
	return h.process != nil && !h.workingSince.IsZero() && time.Since(h.workingSince) > steady && h.process.version.flaw == ""
}

func (m *twinFleet) progress() string {
	ds, exists := m.Stored("DaemonSet/web").(*appsv1.DaemonSet)
	if !exists {
		return ""
	}
	return report.ConditionOf(ds, "Progressing").Reason
}

func (m *twinFleet) isComplete() bool {
	return m.count(func(h *twinHost) bool { return h.works() && h.runs(m.file) }) == m.size && m.progress() == "RolloutComplete"
}

func (m *twinFleet) isRestored() bool {
	return m.count((*twinHost).works) == m.size && m.progress() == "RolledBack"
}

// settle returns the result of the unprotected fleet. Nothing repairs a bad file there.
func (m *twinFleet) settle() twinResult {
	m.result.healthy = !m.isFileBad() && m.passUntil(2*longestBackOff, m.isComplete)
	return m.result
}

func (m *twinFleet) isFileBad() bool { return m.file.flaw != "" || m.file.password != m.password }

// checkAgainst checks how the protected fleet ends.
func (m *twinFleet) checkAgainst(oracle twinResult) {
	switch {
	case m.isFileBad():
		if !m.endsIn(m.isRestored) {
			failf(m.ModelFleet, "Restored: the bad change is not rolled back")
		}
	case !oracle.healthy:
		failf(m.ModelFleet, "the story does not end well without protection, so it tests nothing")
	default:
		m.checkHarmless()
		m.checkPrompt(oracle)
	}
}

// endsIn reports whether the fleet reaches a state, and is in it again after the time in which pending verdicts take effect.
func (m *twinFleet) endsIn(state func() bool) bool {
	if !m.passUntil(2*defaultWatch+longestBackOff, state) {
		return false
	}
	m.passUntil(70*time.Second, nil)
	return m.passUntil(2*defaultWatch, state)
}

// checkHarmless checks that all daemons work in the end. Unless most are down, the user may have to apply the file once more.
func (m *twinFleet) checkHarmless() {
	isHealthy := func() bool { return m.isComplete() || m.isRestored() }
	needsUser := func() bool {
		return m.progress() == "RolledBack" && 2*m.count((*twinHost).works) >= m.size && time.Since(m.written) > defaultWatch
	}
	if !m.endsIn(func() bool { return isHealthy() || needsUser() }) {
		failf(m.ModelFleet, "Harmless: %d of %d daemons work, and all do without protection", m.count((*twinHost).works), m.size)
	}
	if m.passUntil(longestBackOff, isHealthy) {
		return
	}
	m.Logf("the user applies the file once more")
	if m.write(m.file); !m.passUntil(2*firstSoak+time.Minute, m.isComplete) {
		failf(m.ModelFleet, "Harmless: a second apply does not repair the fleet")
	}
}

// checkPrompt allows the first wave to take its soak time, and the time to start and probe its pod.
func (m *twinFleet) checkPrompt(oracle twinResult) {
	for host, took := range m.result.fixed {
		if limit := oracle.fixed[host] + firstSoak + 45*time.Second; m.undisturbed && took > limit {
			failf(m.ModelFleet, "Prompt: the fix has reached %s after %s, and after %s without protection", host, took, oracle.fixed[host])
		}
	}
}

// checkCalm counts the revisions that follow a write. The first is the user's own.
func (m *twinFleet) checkCalm() {
	if m.progress() == "" || newestRevision(m.ModelFleet) == m.revision {
		return
	}
	m.revision, m.revisions = newestRevision(m.ModelFleet), m.revisions+1
	m.Logf("revision %s: %s", m.revision, m.progress())
	switch automatic := m.revisions - 1; {
	case automatic > 3:
		failf(m.ModelFleet, "Calm: one write has caused %d automatic writes", automatic)
	case m.benign && m.progress() == "RolledBack":
		failf(m.ModelFleet, "Fair: a good change is rolled back")
	}
}

func (m *twinFleet) noteWrite() {
	m.result.fixed = map[string]time.Duration{}
	for _, h := range m.machines {
		if h.workingSince.IsZero() {
			m.result.fixed[h.name] = forever
		}
	}
}

// noteRelief records that a daemon has got the user's file, or works without it.
func (m *twinFleet) noteRelief(h *twinHost) {
	if m.result.fixed[h.name] == forever {
		m.result.fixed[h.name] = time.Since(m.written)
	}
}

// noteStart records and checks the start of a daemon.
func (m *twinFleet) noteStart(h *twinHost) {
	r, v := &m.result, h.process.version
	if r.reached[v.image] == nil {
		r.reached[v.image] = map[string]time.Time{}
	}
	if _, again := r.reached[v.image][h.name]; !again {
		r.reached[v.image][h.name] = time.Now()
	}
	if v.password > m.password {
		r.holders[h.name] = true
	}
	if h.runs(m.file) {
		m.noteRelief(h)
	}
	failsSoak := slices.Contains(axisValues{flawCrashes, flawMigrates, flawPoisons}, v.flaw)
	switch {
	case !r.protected:
	case failsSoak && len(r.reached[v.image]) > 1, len(r.holders) > 1:
		failf(m.ModelFleet, "Contained: %v has reached %s, which is not the canary", v, h.name)
	case m.file.flaw == flawLate && v.image < m.file.image-1:
		failf(m.ModelFleet, "Exact: %s has returned to %v, although a later image was proven", h.name, v)
	}
}
