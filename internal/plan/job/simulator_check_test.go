package job

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/instant"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// This file checks the guarantees of docs/design/jobs.md against what really happens in the simulator.

func (s *simulation) fail(format string, args ...any) {
	if s.flaw == "" {
		s.flaw = fmt.Sprintf(format, args...)
		s.trace = append(s.trace, "FLAW: "+s.flaw)
	}
}

// known returns the last status that h has of another host for the Job.
func (h *simHost) known(j *simJob, other *simHost) daemonset.JobStatus {
	if sent := h.statuses[j.name][other.index]; sent != nil && sent.status.Job.ID == idOf(j.object) && !h.roster[other.index].Out {
		return sent.status.Job
	}
	return daemonset.JobStatus{}
}

// checkStart checks the start of a pod or a reboot.
func (s *simulation) checkStart(h *simHost, j *simJob) {
	stored, name := h.jobs[j.index], h.node.Name
	v := stored.version
	switch start := instant.Max(j.object.CreationTimestamp.Time, v.scope.Resumed); {
	case !j.scope.Has(name):
		s.fail("%s starts although it is not in the scope", name)
	case stored.finish != nil, j.on[h.index].late:
		s.fail("%s starts late: the Job has finished", name)
	case v.suspend:
		s.fail("%s starts although the Job is suspended", name)
	case v.activeDeadline > 0 && h.clock(s.now).After(start.Add(seconds(v.activeDeadline))):
		s.fail("%s starts late: the active deadline has passed", name)
	}
	busy, allowed := 1, j.on[h.index].allowed
	for _, other := range s.hosts {
		if other != h && (other.runs(j) || other.recovering == j) {
			busy, allowed = busy+1, max(allowed, j.on[other.index].allowed)
		}
		if other != h && !v.continues && stateOf(h.known(j, other)).IsFailure() {
			s.fail("%s starts although it knows that %s has failed", name, other.node.Name)
		}
	}
	if busy > int(allowed) {
		s.fail("%d hosts are busy, which exceeds the parallelism of %d", busy, allowed)
	}
	s.checkWave(h, j)
	s.checkReturned(h, j)
}

// checkWave checks that the earlier waves have ended.
func (s *simulation) checkWave(h *simHost, j *simJob) {
	wave := daemonset.WaveOf(j.waves, h.node.Labels)
	if j.promoted || j.relabeled || wave <= 1 {
		return
	}
	if j.waves[0].Hold {
		s.fail("%s starts although the first wave is held", h.node.Name)
	}
	for i, other := range s.hosts {
		run, theirs := j.on[i], daemonset.WaveOf(j.waves, other.node.Labels)
		if _, absent := j.scope.Absent[simNames[i]]; theirs >= wave || absent || run.forgot || !j.scope.Has(simNames[i]) {
			continue
		}
		if run.ended.IsZero() || other.state[j.index].State == Succeeded && s.now.Before(run.ended.Add(j.waves[theirs-1].Soak)) {
			s.fail("%s starts before the wave of %s has ended", h.node.Name, simNames[i])
		}
	}
}

// checkReturned checks that a host that was absent at the creation does not start if it raised its entry after the finish.
func (s *simulation) checkReturned(h *simHost, j *simJob) {
	if _, absent := j.scope.Absent[h.node.Name]; !absent || j.on[h.index].pods+j.on[h.index].reboots > 1 {
		return
	}
	if raised := j.entriesAtFinish; raised != nil && raised[h.index] <= j.scope.Absent[h.node.Name] {
		s.fail("%s starts late: it returned after the other hosts had the finish", h.node.Name)
	}
}

// recordFinishes notes the roster entries at the moment when all hosts that were present at the creation of a Job have its finish.
func (s *simulation) recordFinishes() {
	for k, j := range s.jobs {
		lacks := func(h *simHost) bool {
			_, absent := j.scope.Absent[h.node.Name]
			return j.scope.Has(h.node.Name) && !absent && h.jobs[k].finish == nil
		}
		switch {
		case j.finish == nil || slices.ContainsFunc(s.hosts, lacks):
			j.entriesAtFinish = nil
		case j.entriesAtFinish == nil:
			for _, h := range s.hosts {
				j.entriesAtFinish = append(j.entriesAtFinish, h.roster[h.index].Number)
			}
		}
	}
}

// checkOldest checks that a host begins no reboot Job while it knows an older one that is unfinished.
func (s *simulation) checkOldest(h *simHost, j *simJob, r Record) {
	if j.reboot != "" && r.InTurn() && s.viewOf(h, j).Older != "" {
		s.fail("%s begins %s before an older Job", h.node.Name, j.object.UID)
	}
}

// checkDaemon checks that a host does not succeed in a Job that reboots without the daemon that it had before its turn.
func (s *simulation) checkDaemon(h *simHost, j *simJob, r Record) {
	if j.reboot != "" && r.State == Succeeded && h.turnDaemon[j.index] && !h.daemon {
		s.fail("%s succeeds although it has lost its daemon", h.node.Name)
	}
}

// checkInTime checks that a host that returns from its reboot after the deadline does not succeed.
func (s *simulation) checkInTime(h *simHost, before, after Record) {
	if before.State == Rebooting && after.State == Succeeded && h.clock(s.now).Sub(before.Since) > simDeadline {
		s.fail("%s succeeds although it has missed its deadline", h.node.Name)
	}
}

// watchDeadlines notes which host has missed the deadline while this one waited for its reboot, whether or not there was a door.
func (s *simulation) watchDeadlines(h *simHost, j *simJob, v View, own State) {
	counts := func(node string) bool {
		_, absent := j.scope.Absent[node]
		return j.scope.Has(node) && !absent
	}
	run, waits := &j.on[h.index], j.reboot != "" && v.Finish == nil && counts(h.node.Name) && (own == Waiting || own == Running)
	mayPause := h.jobs[j.index].version.suspend || v.Older != "" || j.soak != ""
	for i, other := range s.hosts {
		switch since, state := &run.unreachable[i], stateOf(h.known(j, other)); {
		case !waits || !h.failed[i] || !counts(other.node.Name) || state == NotPlaced, v.Window.Closed && !state.isInTurn():
			*since = time.Time{}
		case since.IsZero():
			*since = s.now
		case s.now.Sub(*since) >= simDeadline && (state.isInTurn() || !mayPause):
			run.overdue = other.node.Name
		}
	}
}

// checkWriter checks that a door that reaches nobody does not overrule the other doors because time has passed. They cannot have completed
// a Job that still has to reboot this door.
func (s *simulation) checkWriter(h *simHost, j *simJob, f *Finish) {
	if _, absent := j.scope.Absent[h.node.Name]; j.reboot != "" && j.scope.Has(h.node.Name) && !absent && j.on[h.index].reboots == 0 &&
		h.state[j.index].State != Succeeded {
		return
	}
	timer := f.Reason == reasons.ProgressDeadlineExceeded || strings.Contains(f.Message, "did not return") || strings.Contains(f.Message, "activeDeadlineSeconds")
	if timer && s.seesNobody(h) && len(s.viewOf(h, j).Doors) > 1 {
		s.fail("the isolated door %s fails the Job: %s", h.node.Name, f.Message)
	}
}

func (s *simulation) checkPod(h *simHost, j *simJob) {
	s.checkStart(h, j)
	switch run := j.on[h.index]; {
	case slices.ContainsFunc(s.jobs, func(other *simJob) bool { return other.name == j.name && h.runs(other) }):
		s.fail("%s runs two pods at once", h.node.Name)
	case run.pods > 1 && j.backoffLimit == 0, run.podsOfDisk > int(j.backoffLimit)+1:
		s.fail("%s runs the Job too often: %d times with backoffLimit %d", h.node.Name, run.pods, j.backoffLimit)
	}
}

func (s *simulation) checkReboot(h *simHost, j *simJob) {
	s.checkStart(h, j)
	switch run, name := j.on[h.index], h.node.Name; {
	case run.reboots > 1:
		s.fail("%s reboots twice", name)
	case !j.noPod && !run.succeeded, j.reboot == RebootIfRequired && !h.required:
		s.fail("%s reboots without a reason", name)
	case run.overdue != "":
		s.fail("%s goes down after %s has missed its deadline", name, run.overdue)
	}
	down := 1
	for i, other := range s.hosts {
		if other == h {
			continue
		}
		switch {
		case h.door && other.door && other.rebootedBy != nil && !h.wasOut && !other.wasOut:
			s.fail("two doors are down: %s and %s", h.node.Name, other.node.Name)
		case h.door && other.door && h.failed[i] && !h.roster[i].Out:
			s.fail("door %s reboots although it does not reach door %s", h.node.Name, other.node.Name)
		case other.recovering == j && s.isKnownLost(h, j, other):
			s.fail("%s goes down although %s did not return", h.node.Name, other.node.Name)
		}
		if j.scope.Has(simNames[i]) && h.failed[i] && stateOf(h.known(j, other)) != NotPlaced || other.rebootedBy == j && stateOf(h.known(j, other)) == Rebooting {
			down++
		}
	}
	if down > int(h.jobs[j.index].version.parallelism) {
		s.fail("%s reboots although the hosts that are down use up the parallelism", h.node.Name)
	}
}

// isKnownLost reports whether a host can tell that another one has not returned from its reboot.
func (s *simulation) isKnownLost(h *simHost, j *simJob, other *simHost) bool {
	since, status := h.lostSince[j.index][other.index], h.known(j, other)
	return h.roster[other.index].Out || stateOf(status).IsFailure() || stateOf(status) == Rebooting && !since.IsZero() && s.now.Sub(since) > simDeadline
}

// checkFinish checks that the Job has run on every host that a finish does not list, and that no deadline ends a Job that could continue.
func (s *simulation) checkFinish(j *simJob, f *Finish) {
	if (f.Reason == reasons.ProgressDeadlineExceeded || f.Reason == reasons.HostLost) && !s.healed.IsZero() && s.now.After(s.healed.Add(syncGrace)) {
		s.fail("the Job stalls in a healthy fleet: %s", f.Message)
	}
	for i, h := range s.hosts {
		listed := slices.IndexFunc(f.Hosts, func(l Host) bool { return l.Node == h.node.Name })
		switch run := j.on[i]; {
		case !j.scope.Has(h.node.Name):
		case listed >= 0 && f.IsComplete() && f.Hosts[listed].State != Missed && f.Hosts[listed].State != NotPlaced:
			s.fail("the Job is complete although %s is %s", h.node.Name, f.Hosts[listed].State)
		case listed >= 0 && f.IsComplete() && f.Hosts[listed].State == Missed && j.backoffLimit > 0 && j.reboot == "" && j.scope.Absent[h.node.Name] == 0 && !h.wasOut:
			s.fail("the Job is complete although it did not run on %s", h.node.Name)
		case listed < 0 && (!j.noPod && !run.succeeded || j.reboot == RebootAlways && run.reboots == 0 && h.boots == 0):
			s.fail("the finish counts %s as succeeded, but it has not", h.node.Name)
		}
	}
}

// settle lets the hosts that reach each other exchange data and plan until nothing changes. No time passes.
func (s *simulation) settle() {
	for range 200 {
		for _, h := range s.hosts {
			for _, other := range s.hosts {
				s.detect(h, other)
			}
		}
		if !s.exchange() {
			return
		}
	}
	s.fail("the hosts never stop planning")
}

// exchange is one round of settle, without failure detection. It reports whether a host has planned.
func (s *simulation) exchange() (planned bool) {
	for _, h := range s.hosts {
		for _, other := range s.hosts {
			s.compare(h, other, allParts)
		}
	}
	s.recordFinishes()
	for _, h := range s.hosts {
		if s.isDue(h) {
			s.plan(h)
			planned = true
		}
	}
	return planned
}

// nextWakeUp returns the earliest time at which an agent plans by itself; zero if none does.
func (s *simulation) nextWakeUp() (at time.Time) {
	for _, h := range s.hosts {
		if t := h.wakeUp.Add(-h.skew); h.running && !h.wakeUp.IsZero() && (at.IsZero() || t.Before(at)) {
			at = t
		}
	}
	return at
}

// wait lets time pass. Pods and machines stay as they are.
func (s *simulation) wait(d time.Duration) {
	for end := s.now.Add(d); s.flaw == ""; {
		s.settle()
		at := s.nextWakeUp()
		if at.IsZero() || at.After(end) {
			s.now = end
			return
		}
		s.now = at
	}
}

// run lets everything happen that happens without a user or a new fault.
func (s *simulation) run() {
	for end := s.now.Add(40 * simDeadline); s.flaw == "" && s.now.Before(end); {
		s.settle()
		if slices.ContainsFunc(s.hosts, s.advance) {
			continue
		}
		at := s.nextWakeUp()
		if at.IsZero() {
			return
		}
		if !s.restless || at.Before(s.now.Add(simDeadline/2)) {
			s.now = at
			continue
		}
		s.now = s.now.Add(simDeadline / 2)
		for _, h := range s.hosts {
			if h.door {
				s.stopAgent(h)
				s.startAgent(h)
			}
		}
	}
}

func (s *simulation) report(h *simHost, j *simJob) *Report {
	return Summarize(s.viewOf(h, j), h.node, h.lastStatus(j))
}

// end requires that each Job finishes or asks the user, who then lets it continue. The door must be up.
func (s *simulation) end(door *simHost) {
	for range 4 * maxSimJobs {
		s.run()
		asked, stalled := false, ""
		for k, j := range s.jobs {
			if !door.jobs[k].exists() {
				continue
			}
			switch r := s.report(door, j); {
			case r.State == JobSuspended:
				s.edit(door, j, func(spec *simSpec) { spec.suspend = false })
				asked = true
			case r.State == reasons.Held:
				s.promote(door, j)
				asked = true
			case r.Finished == nil:
				stalled = fmt.Sprintf("%s never ends: %s: %s", j.object.UID, r.State, r.Message)
			case j.ttl > 0 && r.Counts.Running == 0:
				stalled = fmt.Sprintf("%s is never deleted", j.object.UID)
			}
		}
		if !asked && stalled != "" {
			s.fail("%s", stalled)
		}
		if !asked {
			return
		}
	}
	s.fail("a Job never ends, and keeps asking the user")
}
