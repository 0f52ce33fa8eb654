package job

import (
	"maps"
	"slices"
	"time"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/protect"
)

// A mutant is the planner without one clause of docs/design/jobs.md, or a part of one. It changes the arguments of Plan, or its result, so
// that the clause has no effect.
type mutant string

const intact mutant = ""

// simPlan is one call of Plan.
type simPlan struct {
	View
	Self
	Observed
	host *simHost
	now  time.Time
}

// mutation is the definition of a mutant.
type mutation struct {
	before func(*simPlan)
	after  func(*simPlan, *Decision)
}

func (s *simulation) planWithout(h *simHost, v View, self Self, o Observed) Decision {
	m, p := mutations[s.without], simPlan{v, self, o, h, h.clock(s.now)}
	if m.before != nil {
		p.Job = p.Job.DeepCopy()
		m.before(&p)
	}
	d := Plan(p.View, p.Self, p.Observed, p.now)
	if m.after != nil {
		m.after(&p, &d)
	}
	return d
}

func (p *simPlan) digest() daemonset.Digest { return newFleet(&p.View, p.Node.Name).digest }

// eachOther returns a mutation of what a host knows about the others.
func eachOther(change func(p *simPlan, node string, w *daemonset.PeerStatus)) mutation {
	return mutation{before: func(p *simPlan) {
		for node, w := range p.Others {
			change(p, node, &w)
			p.Others[node] = w
		}
	}}
}

func before(change func(*simPlan)) mutation { return mutation{before: change} }

var mutations = map[mutant]mutation{
	"noScope": before(func(p *simPlan) {
		p.Scope.Hosts = slices.DeleteFunc(slices.Clone(p.Scope.Hosts), func(node string) bool { return p.Common.Roster[node].Out })
	}),
	"noReaped": before(func(p *simPlan) {
		isReaped := func(node string) bool { return p.Scope.Absent[node] > 0 && p.Common.Roster[node].Out }
		p.Scope.Hosts = slices.DeleteFunc(slices.Clone(p.Scope.Hosts), isReaped)
		p.Scope.Absent = maps.Clone(p.Scope.Absent)
		maps.DeleteFunc(p.Scope.Absent, func(node string, _ uint64) bool { return isReaped(node) })
	}),
	"noID":     eachOther(func(p *simPlan, _ string, w *daemonset.PeerStatus) { w.Status.Job.ID = idOf(p.Job) }),
	"noOldPod": before(func(p *simPlan) { p.OldPods = nil }),
	"noBegun":  {after: func(_ *simPlan, d *Decision) { d.Save = d.Save && d.Record.State != Running }},
	"noLimit": before(func(p *simPlan) {
		if len(p.Pods) == 0 && !p.Record.Next.IsZero() {
			p.Record.Attempts = 0
		}
	}),
	"noNewState": before(func(p *simPlan) { p.NewState = false }),
	"noAdopt": before(func(p *simPlan) {
		if p.Record.State == "" {
			p.Pods = nil
		}
	}),
	"noLastPod": before(func(p *simPlan) {
		if p.Record.State == "" && len(p.Pods) > 0 {
			p.Record = Record{UID: p.Job.UID, State: Running, Attempts: 1}
		}
	}),
	"noConfirm": before(func(p *simPlan) {
		if p.Common.Roster[p.Node.Name].Number > p.Scope.Absent[p.Node.Name] {
			p.Scope.Absent = maps.Clone(p.Scope.Absent)
			delete(p.Scope.Absent, p.Node.Name)
		}
	}),
	"noRerun": eachOther(func(p *simPlan, _ string, w *daemonset.PeerStatus) {
		if stateOf(w.Status.Job).isFinal() {
			w.Status.View = p.digest()
		}
	}),
	"noPromise": before(func(p *simPlan) { p.Record.Away = daemonset.Digest{} }),
	"noSoak": before(func(p *simPlan) {
		p.Waves = slices.Clone(p.Waves)
		for i := range p.Waves {
			p.Waves[i].Soak = 0
		}
	}),
	"noSync": before(func(p *simPlan) { p.Synced = t0 }),
	"noFinish": before(func(p *simPlan) {
		if !p.host.door {
			p.Finish = nil
		}
	}),
	"noHold": {after: func(_ *simPlan, d *Decision) { d.Release = true }},
	"noPending": before(func(p *simPlan) {
		p.Pods = slices.Clone(p.Pods)
		for i := range p.Pods {
			p.Pods[i].Started = true
		}
	}),
	"noSuspend": before(func(p *simPlan) { p.Job.Spec.Suspend = nil }),
	"noHalt": before(func(p *simPlan) {
		if !p.host.door {
			p.Job.Annotations[protect.OnFailure] = OnFailureContinue
		}
	}),
	"noClock": before(func(p *simPlan) {
		if !p.host.door {
			p.Job.Spec.ActiveDeadlineSeconds = nil
		}
	}),
	"noWithdraw": {after: func(p *simPlan, d *Decision) {
		if p.Finish != nil {
			d.Status.View = p.digest()
		}
	}},
	"noUnsaved": {after: func(p *simPlan, d *Decision) {
		if p.CannotSave {
			d.Status.View = p.digest()
		}
	}},
	"noLost":   before(func(p *simPlan) { p.Record.Timers.Lost = nil; forgetRebootTimes(p) }),
	"noStall":  before(func(p *simPlan) { p.Record.Timers.Idle = time.Time{} }),
	"noTimers": {after: func(p *simPlan, d *Decision) { d.Save = d.Save && d.Record.State != p.Record.State }},
	"noAlone": before(func(p *simPlan) {
		if p.Synced.IsZero() {
			p.Isolated = time.Time{}
		}
	}),
	"noRestraint": before(func(p *simPlan) {
		if !p.Synced.IsZero() {
			p.Isolated = time.Time{}
		}
	}),
	"noPatience": before(func(p *simPlan) {
		p.Pods = slices.Clone(p.Pods)
		for i := range p.Pods {
			p.Pods[i].Created = p.now
		}
	}),
	"noRequest": {after: func(_ *simPlan, d *Decision) { d.Save = d.Save && !d.Reboot }},
	"noBootID":  before(func(p *simPlan) { p.Record.BootID = "none" }),
	"noReady":   before(func(p *simPlan) { p.Machine.Ready = true }),
	"noDaemons": before(func(p *simPlan) { p.Machine.Daemons = nil }),
	"noEarlyDaemons": before(func(p *simPlan) {
		if p.Record.State == "" {
			p.Machine.Daemons = nil
		}
	}),
	"noReadyFirst": before(func(p *simPlan) {
		if p.Record.State == "" && !p.Machine.Ready {
			p.Machine.Ready, p.Machine.Daemons = true, nil
		}
	}),
	"noSkipWait": before(func(p *simPlan) {
		if p.Machine.Required != nil && !*p.Machine.Required {
			p.Machine.Daemons = nil
		}
	}),
	"noRecount": before(func(p *simPlan) {
		if p.Record.State == Running {
			*p.Job.Spec.Parallelism = maxSimHosts
		}
	}),
	"noStop": eachOther(func(_ *simPlan, _ string, w *daemonset.PeerStatus) {
		if Cause(w.Status.Job.Cause).isFailedReboot() {
			w.Status.Job.Cause = uint8(causePodFailed)
		}
	}),
	"noRemoved": before(func(p *simPlan) {
		for node, e := range p.Common.Roster {
			p.Common.Roster[node] = daemonset.Entry{Number: e.Number}
		}
	}),
	"noAbsent": before(func(p *simPlan) { *p.Job.Spec.Parallelism += int32(len(p.Scope.Absent)) }),
	"noAside":  eachOther(func(_ *simPlan, _ string, w *daemonset.PeerStatus) { w.Failed = w.Failed && !w.Status.Aside }),
	"noDoors": before(func(p *simPlan) {
		p.Doors = slices.DeleteFunc(p.Doors, func(door string) bool { return door != p.Node.Name })
	}),
	"noOutsideDoors": before(func(p *simPlan) {
		p.Doors = slices.DeleteFunc(p.Doors, func(door string) bool { return door != p.Node.Name && !p.Scope.Has(door) })
	}),
	"noLastLook":  eachOther(func(p *simPlan, _ string, w *daemonset.PeerStatus) { w.Failed = w.Failed && p.Record.State == "" }),
	"noOlder":     before(func(p *simPlan) { p.Older = "" }),
	"noOtherTurn": before(func(p *simPlan) { p.Machine.OtherTurn = false }),
	"noFirstRaise": before(func(p *simPlan) { // entries begin at 2
		p.Record.UID, p.Record.Stale = p.Job.UID, max(p.Record.Stale, 1)
	}),
	"noMemory": before(func(p *simPlan) {
		t := &p.Record.Timers
		t.Overdue, t.Lost = "", maps.Clone(t.Lost)
		maps.DeleteFunc(t.Lost, func(node string, _ time.Time) bool { return !p.Others[node].Failed })
	}),
	"noWitness": eachOther(func(_ *simPlan, _ string, w *daemonset.PeerStatus) {
		if Cause(w.Status.Job.Cause) == causeHostLost {
			w.Status.Job.Cause = uint8(causeNone)
		}
	}),
	"noLoneFinish": {after: func(p *simPlan, d *Decision) {
		if !p.Isolated.IsZero() && len(p.Doors) > 1 {
			d.Finish = nil
		}
	}},
	"noLateReturn": before(func(p *simPlan) {
		if p.Record.State == Rebooting && p.Machine.Ready {
			p.Record.Since = p.now
		}
	}),
	"noLaterRaise": {after: func(p *simPlan, d *Decision) {
		if p.Record.Stale > 0 {
			d.Record.Stale = p.Record.Stale
		}
	}},
}

func forgetRebootTimes(p *simPlan) {
	eachOther(func(_ *simPlan, _ string, w *daemonset.PeerStatus) { w.Status.Since = time.Time{} }).before(p)
}
