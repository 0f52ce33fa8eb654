package job

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/picketd/picket/internal/plan/daemonset"
)

// maxNext limits Decision.Next.
const maxNext = 64

// Plan decides what this host does for one Job. It is pure, and does not change its arguments. The caller executes the
// Decision, and calls Plan again after a change or at WakeUp.
func Plan(v View, self Self, o Observed, now time.Time) Decision {
	name := self.Node.Name
	p := planner{host: self, observed: o, now: now, inScope: v.Scope.Has(name), isDoor: slices.Contains(v.Doors, name)}
	p.Record = o.Record.forJob(v.Job.UID)
	if !p.inScope && !p.isDoor {
		return p.Decision
	}
	p.fleet = newFleet(&v, name)
	p.wave = daemonset.WaveOf(v.Waves, self.Node.Labels)

	canAct := p.inScope && !o.PodsUnknown
	hadResult := p.Record.State.isFinal()
	switch {
	case canAct:
		p.place()
		p.observe()
	case p.Record.State == Rebooting:
		p.observeReboot()
	case p.inScope && !hadResult:
		p.cause = causeNoRuntime
	}

	if p.isDoor || !hadResult {
		p.survey(p.buildStatus(), p.wave)
		p.runTimers()
	}
	if canAct {
		p.act()
	}

	p.Status = p.buildStatus()
	p.Send = p.isStatusNeeded()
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

// Unsaved returns what is left of a decision of Plan with Self.CannotSave. saved is the record on disk, and last this
// host's last status. A result that is not saved may be lost, so the host repeats its last status.
func (d Decision) Unsaved(saved Record, last daemonset.Status) Decision {
	stateChanged := d.Record.State != saved.State && d.Record.State != notBegun
	if stateChanged {
		d.Send = last.Job.ID == d.Status.Job.ID
		d.Status = last
		d.Stage = 0
		d.Finish = nil
	}

	// A host in its turn reports that it cannot save, so that the progress deadline runs.
	s := &d.Status
	stepChanged := stateChanged || !d.Record.Next.Equal(saved.Next)
	isStuckInTurn := stepChanged && stateOf(s.Job).isInTurn()
	if isStuckInTurn && Cause(s.Job.Cause) != causeHostLost {
		s.Job.Cause = uint8(causeCannotSave)
		s.Detail = ""
		s.Reason = causeCannotSave.text("")
	}

	d.Record = saved
	d.Save = false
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

// waitFor sets what the host waits for. Only its status shows that; the record does not change.
func (p *planner) waitFor(why Cause, detail string) {
	p.cause = why
	p.detail = detail
}

func (p *planner) place() {
	p.placement = daemonset.PlaceAt(p.DaemonSet, p.host.Node, p.Record.Evictions, p.now)
	p.Evicts = p.placement.Evicts
	p.wakeAt(p.placement.WakeUp)
	if !maps.Equal(p.Record.Evictions, p.placement.Evictions) {
		p.Record.Evictions = p.placement.Evictions
		p.Save = true
	}
}

// observe updates the record with what has happened on this host. It starts nothing.
func (p *planner) observe() {
	// A pod without a record means that the record is lost. The host reports this pod's result, and starts nothing.
	r := &p.Record
	if r.State == notBegun && len(p.observed.Pods) > 0 {
		p.enter(Running)
		r.Attempts = 1
		r.Adopted = true
	}

	mustNotRepeat := p.host.NewState && p.isAtMostOnce()
	isDueToReboot := p.Reboots() && p.placement.ShouldRun && p.View.Finish == nil
	cannotReboot := isDueToReboot && p.whyUnable() != ""
	switch {
	case r.State == notBegun && mustNotRepeat:
		p.end(Missed, causeNewState, "") // the host may have run the Job before it lost its records
	case r.State == notBegun && cannotReboot:
		p.end(Failed, causeCannotReboot, p.whyUnable()) // in its first status, so that no other host starts
	case r.isInAttempt():
		p.observeAttempt()
	case r.State == Rebooting:
		p.observeReboot()
	case r.State == Succeeded && p.Reboots():
		p.observeRelapse()
	}
}

// act takes the next step of the host's turn, if it may.
func (p *planner) act() {
	r := &p.Record
	switch {
	case r.State == notBegun:
		p.awaitTurn()
	case r.isBetweenSteps():
		p.continueTurn()
	case r.isInAttempt() && slices.ContainsFunc(p.observed.Pods, Pod.isHeld):
		p.awaitHalt()
		p.explainImpediment()
		p.Release = p.mayContinue()
	case r.State.isFinal():
		p.stopPods("the host has its result")
	}
}

// enter changes the state in the record.
func (p *planner) enter(s State) {
	p.Record.State = s
	p.Record.Since = p.now
	p.Record.Next = time.Time{}
	p.saveCause(causeNone, "")
}

// maxDetail limits Record.Detail in bytes.
const maxDetail = 1024

// saveCause sets the cause in the record, and has the record saved.
func (p *planner) saveCause(why Cause, detail string) {
	p.Record.Cause = why
	p.Record.Detail = detail[:min(len(detail), maxDetail)]
	p.Save = true
}

// end records the host's result.
func (p *planner) end(s State, why Cause, detail string) {
	p.enter(s)
	p.saveCause(why, detail)
	p.cause = causeNone // the host no longer waits
}

// mayStart reports whether a pod or a reboot may start now, provided that it is this host's turn.
func (p *planner) mayStart() bool {
	jobIsActive := !p.Suspended && p.mayContinue()
	if !jobIsActive || p.hasOldPod() {
		return false
	}

	knowsDaemonsAndUnits := p.host.Machine.Ready && !p.host.Machine.System.Unknown
	return !p.Reboots() || knowsDaemonsAndUnits
}

// explainDelayedStart sets what the host waits for while mayStart is false.
func (p *planner) explainDelayedStart() {
	system := p.host.Machine.System
	inspectionFailed := system.Unknown && system.Busy != ""
	switch {
	case p.Suspended:
		// The Job's own state explains the delay.
	case !p.mayContinue():
		p.explainImpediment()
	case p.hasOldPod():
		p.cause = causeOldPod
	case p.Reboots() && inspectionFailed:
		p.waitFor(causeBusy, system.Busy)
	}
}

func (p *planner) hasOldPod() bool { return slices.ContainsFunc(p.observed.OldPods, Pod.isActive) }

// mayContinue reports whether this host knows that the Job has not ended.
func (p *planner) mayContinue() bool {
	if p.isEnding() || p.impediment() != causeNone {
		return false
	}
	reason, _ := p.failure()
	return reason == ""
}

// explainImpediment sets the host's impediment, if it has one, as what the host waits for.
func (p *planner) explainImpediment() {
	why := p.impediment()
	if why != causeNone && !p.isEnding() {
		p.cause = why
	}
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

// isStatusNeeded reports whether other hosts need this host's status.
func (p *planner) isStatusNeeded() bool {
	if !p.inScope {
		return p.Reboots() // a door outside the scope sends a status, so that only one door reboots at a time
	}
	// After the finish, a host that cannot list its pods does not replace the last status that had its pod.
	keepsLastStatus := p.View.Finish != nil && p.observed.PodsUnknown && !p.Record.InTurn()
	return p.Reboots() || !keepsLastStatus
}

// buildStatus returns this host's status.
func (p *planner) buildStatus() daemonset.Status {
	r := &p.Record
	s := daemonset.StatusOf(p.placement.Placement, p.reportedPod())
	s.Node = p.self
	s.Tag = p.Common.Version().Tag
	s.Generation = p.DaemonSet.Generation
	s.Since = r.Since

	state := cmp.Or(r.State, Waiting)
	why := r.Cause
	detail := r.Detail
	doesNotFit := !p.inScope || (!p.observed.PodsUnknown && !s.Placed)
	switch {
	case r.State == notBegun && doesNotFit:
		state = NotPlaced
	case r.Timers.Overdue != "" && !r.State.isFinal():
		why = causeHostLost
		detail = r.Timers.Overdue
	case p.cause == causeNoRuntime:
		why = causeNoRuntime
		detail = ""
	case r.State == notBegun && !p.Common.Stage.Admits(p.wave):
		why = causeWave
		s.Aside = true
		s.Job.Wave = uint8(p.awaitedWave())
	case r.State == notBegun && p.yields():
		why = causeOtherJob
	case p.isSoaking() && r.Cause != causeRelapsed:
		why = causeSoaking
		detail = p.soakEnd().UTC().Format(time.RFC3339)
	case p.cause != causeNone:
		why = p.cause
		detail = p.detail
	}

	// Once the host has begun, its placement no longer explains why it has no pod.
	if r.State != notBegun && !s.HasPod {
		s.Code = daemonset.CodeNone
		s.Detail = ""
		s.Reason = ""
	}
	if why != causeNone {
		s.Detail = why.shortDetail(detail)
		s.Reason = why.text(detail)
	}
	if p.acknowledges() {
		s.View = p.digest
	}

	hasActivePod := slices.ContainsFunc(p.observed.Pods, Pod.isActive)
	mayStillBeStopping := r.State == Failed && p.observed.PodsUnknown
	runsEarlierJob := p.inScope && p.hasOldPod()
	mayRunPod := hasActivePod || mayStillBeStopping || runsEarlierJob
	s.Updating = r.InTurn() || mayRunPod

	s.Job.ID = p.id
	s.Job.State = state.encode()
	s.Job.Cause = uint8(why)
	s.Job.Attempts = uint16(r.Attempts)
	isOutOfService := !p.host.Machine.Ready || p.host.ShuttingDown
	s.Job.Unavailable = p.Reboots() && (isOutOfService || p.yields())
	if r.ExitCode != nil {
		s.Job.Exited = true
		s.Job.ExitCode = uint8(*r.ExitCode)
	}
	return s
}

// acknowledges reports whether other hosts may rely on this host's status.
func (p *planner) acknowledges() bool {
	r := &p.Record
	lacksPodList := p.inScope && p.observed.PodsUnknown
	hasNewPromise := r.Away != p.observed.Record.Away || r.Stale != p.observed.Record.Stale
	switch {
	case p.View.Finish != nil, lacksPodList:
		return false
	case p.host.CannotSave && hasNewPromise:
		return false // after a restart, the host would forget that it has promised not to start
	}
	return r.State != notBegun || !p.common.Excluded(p.self)
}

// reportedPod returns the newest pod that has not ended; nil if there is none.
func (p *planner) reportedPod() (newest *daemonset.Pod) {
	for i := range p.observed.Pods {
		pod := &p.observed.Pods[i].Pod
		isNewer := newest == nil || pod.Created.After(newest.Created)
		if isNewer && !pod.Ended {
			newest = pod
		}
	}
	return newest
}

// awaitedWave returns the wave in which this host runs. A host that has missed its wave runs in the last one.
func (p *planner) awaitedWave() uint {
	if p.Common.Stage.HasEnded(p.wave) {
		return p.Common.Stage.Waves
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
	limit := min(2*p.Parallelism, maxNext)
	for i := 0; i < len(p.hosts) && len(next) < limit; i++ {
		h := &p.hosts[i]
		couldStart := h.state == Waiting && !h.aside && !h.failed
		if couldStart && h.name != p.self {
			next = append(next, h.name)
		}
	}
	return next
}
