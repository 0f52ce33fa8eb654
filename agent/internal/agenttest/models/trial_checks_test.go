package models

import (
	"cmp"
	"slices"
	"time"
)

// This file is the oracle of TestTrialModel. It reads the timelines, the record of the containers and what clients show, and nothing of
// the planner.

const (
	// briefly is the length of the longest episode that is only a blip, and rarely is the time between two unrelated blips.
	briefly = 30 * time.Second
	rarely  = 7 * time.Minute
	// roundTime is the time between two rounds of a check.
	roundTime = 30 * time.Second
	// defaultMaxRestarts is the documented default of picket.io/max-restarts.
	defaultMaxRestarts = 5
)

// checkProven checks that every host of the earlier waves has had a clean soak, when a host gets another version. A version that has
// completed before needs no proof, if the user was warned. Without protection, the first version needs none either.
func (m *trialRun) checkProven(tr *revisionTrial, h *trialHost) {
	if m.good == nil && !m.protected || m.good != nil && tr.version == m.good.version || m.hasCompleted(tr.version) && tr.warned && !m.protected {
		return
	}

	// With protection, a pod that was failing before the change gets that change as soon as the first wave has passed.
	wasFailing := (tr.before.kind == beforeUnready || tr.before.kind == beforeBroken) && m.machines[tr.before.host] == h
	needsOnlyFirstWave := m.protected && wasFailing
	for _, canary := range m.machines {
		skipsWave := needsOnlyFirstWave && canary.wave > 0
		if canary.wave >= h.wave || tr.promoted[canary.wave] || skipsWave {
			continue
		}
		m.noteWorking(canary, canary.process != nil && canary.process.ready.Load())
		switch t := tr.tenures[canary]; {
		case t == nil || t.soakedAt.IsZero():
			failf(m.ModelFleet, "Proven: %s has got %v, although %s has not had a clean soak", h.name, tr.version, canary.name)
		case m.query != "" && !m.hasCleanSamples(canary, t):
			failf(m.ModelFleet, "Proven: %s has got %v, although Prometheus has not shown a clean soak of %s", h.name, tr.version, canary.name)
		}
	}
}

// checkNotOutdated checks that no host returns by itself to a version that another completed version has replaced.
func (m *trialRun) checkNotOutdated(tr *revisionTrial, h *trialHost) {
	if tr.completed && tr.version != m.good.version {
		failf(m.ModelFleet, "Exact: %s has returned to %v, although %v has completed since then", h.name, tr.version, m.good.version)
	}
}

func (m *trialRun) hasCompleted(v trialVersion) bool {
	return slices.ContainsFunc(m.trials, func(tr *revisionTrial) bool { return tr.completed && tr.version == v })
}

// hasCleanSamples reports whether Prometheus, at some time after the soak, gave a whole answer that had a sample of the new daemon, and no
// bad sample for half the soak time. Rounds may miss both ends of that time.
func (m *trialRun) hasCleanSamples(h *trialHost, t *tenure) bool {
	var own bool
	var lastBad time.Time
	for _, s := range m.samples.byHost[h.name] {
		own = own || s.from == t
		if s.isBad() {
			lastBad = s.at
		}
		answers := s.answers || time.Since(s.at) <= scrapeInterval && m.lastAnswer.After(s.at)
		if own && answers && s.at.Add(scrapeInterval).After(t.soakedAt) && s.at.Sub(lastBad) >= m.soakOf(h)/2-scrapeInterval {
			return true
		}
	}
	return false
}

// checkPromotion checks a promotion without --yes. The user answers for the soak, but relies on the check.
func (m *trialRun) checkPromotion(tr *revisionTrial, wave int) {
	for _, i := range m.hostsOf(wave) {
		h := m.machines[i]
		t := tr.tenures[h]
		own := t != nil && slices.ContainsFunc(m.samples.byHost[h.name], func(s trialScrape) bool { return s.from == t })
		if m.query != "" && !m.hasCompleted(tr.version) && (!own || time.Since(m.lastAnswer) > 2*roundTime) {
			failf(m.ModelFleet, "Proven: a script has promoted %v, although Prometheus has shown no sample of it on %s", tr.version, h.name)
		}
	}
}

// checkEnds checks that an update is not overdue. The user ends every wait that is named and real, and all causes elsewhere end too.
func (m *trialRun) checkEnds(tr *revisionTrial) {
	limit := cmp.Or(m.maxRestarts, defaultMaxRestarts)
	for h, t := range tr.tenures {
		if t.disruptions > limit && m.soakOf(h) > 0 && tr.outageEnds.IsZero() {
			tr.overdue = cmp.Or(tr.overdue, time.Now())
		}
	}
	if !tr.overdue.IsZero() && !tr.hasFailed && time.Since(tr.overdue) > 3*time.Minute {
		failf(m.ModelFleet, "Ends: a pod was disrupted more than %d times before it had soaked, and no client reports a failure", limit)
	}
	longest := 30*time.Minute + time.Duration(len(m.machines))*m.deadline
	for _, soak := range m.soaks {
		longest += time.Duration(limit+1) * (max(soak, 0) + time.Minute)
	}
	if time.Since(tr.began) > longest {
		failf(m.ModelFleet, "Ends: after %s, the update has not completed or failed, and names nothing that it really waits for", longest)
	}
}

// lacksAnswer reports whether a daemon of a wave has had no samples for some rounds, and will never have any again.
func (m *trialRun) lacksAnswer(tr *revisionTrial, wave int) bool {
	for h, t := range tr.tenures {
		silent := func(e episode) bool {
			return (e.does == doesNoSamples || e.does == doesOldSamples) && e.length == forever && time.Since(t.began) > e.at+3*roundTime
		}
		if h.wave == wave && slices.ContainsFunc(t.timeline, silent) {
			return true
		}
	}
	return false
}

// isGood reports whether the timelines of a trial are clean, except for a slow start and rare blips.
func (m *trialRun) isGood(tr *revisionTrial) bool {
	return !tr.unpullable && !slices.ContainsFunc(tr.timelines, func(t timeline) bool { return !m.isClean(t) })
}

func (m *trialRun) isClean(t timeline) bool {
	blips := 0
	for _, e := range t {
		repeatsExit := e.does == doesExit && e.length > instant
		switch {
		case e.does == doesNoSamples, e.does == doesOldSamples: // that says nothing about the daemon, unless it lasts with protection
			if m.protected && e.length > briefly {
				return false
			}
		case e.length > briefly, e.count > 2, e.count == 2 && (e.every < rarely || m.maxRestarts == 1):
			return false
		case repeatsExit && (e.at > 0 || m.maxRestarts > 0), e.does == doesOverflow && e.length > instant:
			return false
		case e.does != doesUnready || e.at > 0:
			blips++
		}
	}
	return blips <= 1
}

// checkFair checks a trial that was rolled back.
func (m *trialRun) checkFair(tr *revisionTrial) {
	if m.isGood(tr) {
		failf(m.ModelFleet, "Fair: %v is rolled back, although its timelines are clean", tr.version)
	}
}

// hadNoise reports whether anything has disturbed a trial.
func (tr *revisionTrial) hadNoise() bool {
	for _, t := range tr.tenures {
		if len(t.causes) > 0 {
			return true
		}
	}
	return tr.noisy
}

func (m *trialRun) hadGoodRevisionWithNoise() bool {
	return slices.ContainsFunc(m.trials[1:], func(tr *revisionTrial) bool {
		return tr.completed && tr.timelines != nil && m.isGood(tr) && tr.hadNoise()
	})
}

// checkExact checks that all hosts return to the last version that had completed, and keep it.
func (m *trialRun) checkExact() {
	m.await(15*time.Minute, "Exact: all hosts run the last version that had completed", func() bool { return m.allRun(m.good) && m.allWork() })
	m.pass(settleTime)
	for _, h := range m.machines {
		if h.process != nil {
			h.process.readFiles()
		}
		if h.tenure.trial.version != m.good.version || h.process != nil && h.process.version() != m.good.version {
			failf(m.ModelFleet, "Exact: %s does not keep %v, or its files have changed", h.name, m.good.version)
		}
	}
}

// checkExplained checks that the cause that a host shows has really happened in the trial.
func (m *trialRun) checkExplained(tr *revisionTrial, asked *trialHost) {
	m.await(roundTime, "Explained: "+asked.name+" shows a cause", func() bool { return asked.End != nil && m.why(asked).Failure != nil })
	f := m.why(asked).Failure
	shown := trialCause{reason: f.Reason}
	if f.Reason == "Exited" && f.ExitCode != nil {
		shown.code = *f.ExitCode
	}
	var real []trialCause
	for h, t := range tr.tenures {
		if h.name == f.Host {
			real = t.causes
		}
	}
	if tr.unpullable {
		real = []trialCause{{reason: "ErrImagePull"}}
	}
	hasDetail, needsDetail := map[string]bool{"Exited": f.ExitCode != nil, "ErrImagePull": f.Message != "", "CheckFailed": len(f.Check) > 0}[f.Reason]
	if !slices.Contains(real, shown) || needsDetail && !hasDetail {
		failf(m.ModelFleet, "Explained: %s shows %s, but the causes on that host are %v", asked.name, m.Encode(f), real)
	}
}

// checkStaysExplained checks the cause of a rollback on all hosts, after the failed pods are gone and the door has lost its memory.
func (m *trialRun) checkStaysExplained(tr *revisionTrial) {
	if tr.transient {
		m.machines[0].Kill()
		m.startAgent(m.machines[0])
		m.calmDown()
	}
	for _, h := range m.machines {
		m.checkExplained(tr, h)
	}
}

// checkHeldRetry checks a retry that waits for its window.
func (m *trialRun) checkHeldRetry() {
	s := m.watch()
	held := s.blockedBy != "CannotMakePod" // otherwise the image holds it, and apply --wait does not return
	if held && !s.fails || m.Hosts[0].FleetStatus().OK {
		failf(m.ModelFleet, "Explained: the window holds the retry of a failed change, but apply --wait or status reports success")
	}
}

// checkRetryReported checks that a retry does not hide the failure until a canary has passed.
func (m *trialRun) checkRetryReported(tr *revisionTrial) {
	if !tr.retries || m.doorIsDown() || len(tr.promoted) > 0 {
		return
	}
	for _, t := range tr.tenures {
		if !t.soakedAt.IsZero() {
			return
		}
	}
	// When the retry fails too, the new failure takes a moment to appear.
	m.await(time.Second, "Explained: the failure is shown during the retry, while no canary has passed", func() bool {
		return m.why(m.machines[0]).Failure != nil && !m.Hosts[0].FleetStatus().OK
	})
}
