package job

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/picketd/picket/agent/daemonset"
)

// maxNext limits Decision.Next.
const maxNext = 64

// Plan decides what this host does for one Job. It is pure, and does not change its arguments. The caller executes the Decision, and calls
// Plan again after a change or at WakeUp.
func Plan(v View, self Self, o Observed, now time.Time) Decision {
	name := self.Node.Name
	p := planner{host: self, observed: o, now: now, inScope: v.Scope.Has(name), isDoor: slices.Contains(v.Doors, name)}
	p.Record = o.Record.forJob(v.Job.UID)
	if !p.inScope && !p.isDoor {
		return p.Decision
	}
	p.fleet = newFleet(&v, name)
	p.wave = daemonset.WaveOf(v.Waves, self.Node.Labels)
	acts, hadResult := p.inScope && !o.PodsUnknown, p.Record.State.isFinal()
	switch {
	case acts:
		p.place()
		p.observe()
	case p.Record.State == Rebooting:
		p.observeReboot()
	case p.inScope && !p.Record.State.isFinal():
		p.cause = causeNoRuntime
	}
	if p.isDoor || !hadResult {
		p.survey(p.buildStatus(), p.wave)
		p.runTimers()
	}
	if acts {
		p.act()
	}
	p.Status, p.Send = p.buildStatus(), p.isStatusNeeded()
	// The status changes at the end of the soak time.
	if p.isSoaking() {
		p.wakeAt(p.soakEnd())
	}
	if p.isDoor {
		p.survey(p.Status, p.wave)
		p.runTimers() // this host's turn may have ended
		p.coordinate()
	}
	p.Next = p.nextHosts()
	p.saveTimers()
	return p.Decision
}

// Unsaved returns what is left of a decision of Plan with Self.CannotSave. saved is the record on disk, and last this host's last status.
// A result that is not saved may be lost, so the host repeats its last status. A host in its turn adds the cause, so that the deadline runs.
func (d Decision) Unsaved(saved Record, last daemonset.Status) Decision {
	changed := d.Record.State != saved.State && d.Record.State != ""
	if changed {
		d.Status, d.Send = last, last.Job.ID == d.Status.Job.ID
		d.Stage, d.Finish = 0, nil
	}
	if s := &d.Status; (changed || !d.Record.Next.Equal(saved.Next)) && stateOf(s.Job).isInTurn() && Cause(s.Job.Cause) != causeHostLost {
		s.Job.Cause, s.Detail, s.Reason = uint8(causeCannotSave), "", causeCannotSave.text("")
	}
	d.Record, d.Save = saved, false
	return d
}

// planner is the state of one call of Plan.
type planner struct {
	fleet
	Decision
	host     Self
	observed Observed
	now      time.Time

	inScope, isDoor bool
	wave            uint
	placement       daemonset.TimedPlacement
	// cause and detail are what the host waits for, if the record does not show it.
	cause  Cause
	detail string
}

func (p *planner) place() {
	p.placement = daemonset.PlaceAt(p.DaemonSet, p.host.Node, p.Record.Evictions, p.now)
	p.Evicts = p.placement.Evicts
	p.wakeAt(p.placement.WakeUp)
	if !maps.Equal(p.Record.Evictions, p.placement.Evictions) {
		p.Record.Evictions, p.Save = p.placement.Evictions, true
	}
}

// observe updates the record with what has happened on this host. It starts nothing.
func (p *planner) observe() {
	r := &p.Record
	if r.State == "" && len(p.observed.Pods) > 0 { // the record is lost: the host reports this pod's result, and starts nothing else
		p.enter(Running)
		r.Attempts, r.Adopted = 1, true
	}
	switch {
	case r.State == "" && p.host.NewState && p.isAtMostOnce():
		p.end(Missed, causeNewState, "") // the host may have run the Job before it lost its records
	case r.State == "" && p.View.Finish == nil && p.placement.ShouldRun && p.Reboots() && p.whyUnable() != "":
		p.end(Failed, causeCannotReboot, p.whyUnable()) // in its first status, so that no other host starts
	case r.State == Running && r.Next.IsZero():
		p.observeAttempt()
	case r.State == Rebooting:
		p.observeReboot()
	case r.State == Succeeded && p.Reboots():
		p.observeRelapse()
	}
}

// act takes the next step of the host's turn, if it may.
func (p *planner) act() {
	switch r := &p.Record; {
	case r.State == "":
		p.awaitTurn()
	case r.State == Running && !r.Next.IsZero():
		p.continueTurn()
	case r.State == Running && slices.ContainsFunc(p.observed.Pods, Pod.isHeld):
		p.awaitHalt()
		p.Release = p.mayContinue()
	case r.State.isFinal():
		p.stopPods("the host has its result")
	}
}

// enter changes the state in the record.
func (p *planner) enter(s State) {
	r := &p.Record
	r.State, r.Since, r.Next, r.Cause, r.Detail, p.Save = s, p.now, time.Time{}, causeNone, "", true
}

// maxDetail limits Record.Detail in bytes.
const maxDetail = 1024

// end records the host's result.
func (p *planner) end(s State, why Cause, detail string) {
	p.enter(s)
	p.cause = causeNone // it no longer waits
	p.Record.Cause, p.Record.Detail = why, detail[:min(len(detail), maxDetail)]
}

// mayStart reports whether a pod or a reboot may start now, apart from the rule.
func (p *planner) mayStart() bool {
	if p.Suspended || !p.mayContinue() {
		return false
	}
	if p.hasOldPod() {
		p.cause = causeOldPod
		return false
	}
	m := p.host.Machine
	if p.Reboots() && m.System.Unknown && m.System.Busy != "" {
		p.cause, p.detail = causeBusy, m.System.Busy
	}
	return !p.Reboots() || (m.Ready && !m.System.Unknown) // only then are the host's daemons and units known
}

func (p *planner) hasOldPod() bool { return slices.ContainsFunc(p.observed.OldPods, Pod.isActive) }

// mayContinue reports whether this host knows that the Job has not ended.
func (p *planner) mayContinue() bool {
	if p.isEnding() {
		return false
	}
	why := p.impediment()
	if why != causeNone {
		p.cause = why
		return false
	}
	reason, _ := p.failure()
	return reason == ""
}

// isEnding reports whether the Job has finished, or this host shuts down.
func (p *planner) isEnding() bool { return p.View.Finish != nil || p.host.ShuttingDown }

// impediment returns why this host cannot continue, whatever the state of the Job is; causeNone if it can.
func (p *planner) impediment() Cause {
	switch {
	case p.host.CannotSave:
		return causeCannotSave
	case p.host.Synced.IsZero(), p.Common.Roster[p.self].Out:
		return causeNotSynced
	}
	return causeNone
}

// isStatusNeeded reports whether other hosts need this host's status. A finished Job keeps the last status that had its pod.
func (p *planner) isStatusNeeded() bool {
	if !p.inScope {
		return p.Reboots() // a door outside the scope sends a status, so that only one door reboots at a time
	}
	return !p.observed.PodsUnknown || p.View.Finish == nil || p.Record.InTurn() || p.Reboots()
}

// buildStatus returns this host's status.
func (p *planner) buildStatus() daemonset.Status {
	r := &p.Record
	s := daemonset.StatusOf(p.placement.Placement, p.reportedPod())
	s.Node, s.Tag, s.Generation, s.Since = p.self, p.Common.Version().Tag, p.DaemonSet.Generation, r.Since
	state, why, detail := cmp.Or(r.State, Waiting), r.Cause, r.Detail
	switch {
	case r.State == "" && (!p.inScope || (!p.observed.PodsUnknown && !s.Placed)):
		state = NotPlaced
	case r.Timers.Overdue != "" && !r.State.isFinal():
		why, detail = causeHostLost, r.Timers.Overdue
	case p.cause == causeNoRuntime:
		why, detail = p.cause, ""
	case r.State == "" && !p.Common.Stage.Admits(p.wave):
		s.Aside, why, s.Job.Wave = true, causeWave, uint8(p.awaitedWave())
	case r.State == "" && p.yields():
		why = causeOtherJob
	case p.isSoaking() && r.Cause != causeRelapsed:
		why, detail = causeSoaking, p.soakEnd().UTC().Format(time.RFC3339)
	case p.cause != causeNone:
		why, detail = p.cause, p.detail
	}
	if r.State != "" && !s.HasPod {
		s.Code, s.Detail, s.Reason = daemonset.CodeNone, "", "" // the placement no longer matters
	}
	if why != causeNone {
		s.Detail, s.Reason = why.shortDetail(detail), why.text(detail)
	}
	if p.acknowledges() {
		s.View = p.digest
	}
	// The pod of a host that has failed may still be stopping.
	s.Updating = r.InTurn() || slices.ContainsFunc(p.observed.Pods, Pod.isActive) || (p.observed.PodsUnknown && r.State == Failed) ||
		(p.inScope && p.hasOldPod())
	s.Job.ID, s.Job.State, s.Job.Cause, s.Job.Attempts = p.id, state.encode(), uint8(why), uint16(r.Attempts)
	s.Job.Unavailable = p.Reboots() && (p.yields() || !p.host.Machine.Ready || p.host.ShuttingDown)
	if r.ExitCode != nil {
		s.Job.Exited, s.Job.ExitCode = true, uint8(*r.ExitCode)
	}
	return s
}

// acknowledges reports whether other hosts may rely on this host's status.
func (p *planner) acknowledges() bool {
	r, saved := &p.Record, &p.observed.Record
	switch {
	case p.View.Finish != nil, p.inScope && p.observed.PodsUnknown:
		return false
	case p.host.CannotSave && (r.Away != saved.Away || r.Stale != saved.Stale):
		return false // it would forget that it has promised not to start
	}
	return r.State != "" || !p.common.Excluded(p.self)
}

// reportedPod returns the newest pod that has not ended; nil if there is none.
func (p *planner) reportedPod() (newest *daemonset.Pod) {
	for i := range p.observed.Pods {
		if pod := &p.observed.Pods[i].Pod; !pod.Ended && (newest == nil || pod.Created.After(newest.Created)) {
			newest = pod
		}
	}
	return newest
}

// awaitedWave returns the wave in which this host runs. A host that has missed its wave runs in the last one.
func (p *planner) awaitedWave() uint {
	if stage := p.Common.Stage; stage.HasEnded(p.wave) {
		return stage.Waves
	}
	return p.wave
}

// isSoaking reports whether the host has succeeded, and its wave waits for the soak time after that.
func (p *planner) isSoaking() bool {
	if p.Record.State != Succeeded || p.View.Finish != nil {
		return false
	}
	stage := p.Common.Stage
	holdsLaterWave := stage.Admits(p.wave) && !stage.Admits(stage.Waves)
	return holdsLaterWave && !p.hasPassed(p.soakEnd())
}

func (p *planner) soakEnd() time.Time { return p.Record.Since.Add(p.Waves[p.wave-1].Soak) }

// nextHosts returns the first other hosts that wait for their turn.
func (p *planner) nextHosts() (next []string) {
	for i := 0; i < len(p.hosts) && len(next) < min(2*p.Parallelism, maxNext); i++ {
		if h := &p.hosts[i]; h.name != p.self && h.state == Waiting && !h.aside && !h.failed {
			next = append(next, h.name)
		}
	}
	return next
}
