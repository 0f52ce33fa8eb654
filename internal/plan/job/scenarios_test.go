package job

import (
	"os"
	"strings"
	"testing"
	"time"
)

// stage is a simulation with names for its hosts.
type stage struct {
	*simulation
	a, b, c, d *simHost
}

// newStage returns a fleet of three or four hosts, of which the first are doors.
func newStage(without mutant, hosts, doors int) stage {
	s := newSimulation(0, without, hosts, doors)
	s.tracing = true
	return stage{s, s.hosts[0], s.hosts[1], s.hosts[2], s.hosts[hosts-1]}
}

// createFor creates a Job whose scope has only the given hosts.
func (s stage) createFor(door *simHost, spec simSpec, hosts ...*simHost) *simJob {
	for _, h := range s.hosts {
		h.relabel(false, 0)
	}
	for _, h := range hosts {
		h.relabel(true, 0)
	}
	j := s.create(door, spec)
	for _, h := range s.hosts {
		h.relabel(true, 0)
	}
	return j
}

// acknowledge gives all hosts the objects and entries, but no statuses, and lets each plan once.
func (s stage) acknowledge() {
	s.share(0)
	for _, h := range s.hosts {
		s.plan(h)
	}
}

// share lets all hosts compare their data, without a plan.
func (s stage) share(parts simParts) {
	for _, h := range s.hosts {
		for _, other := range s.hosts {
			s.compare(h, other, parts)
		}
	}
}

// receive lets a host compare its data with another host, and plan.
func (s stage) receive(h, from *simHost, parts simParts) {
	s.compare(h, from, parts)
	s.plan(h)
}

// complete lets only one host advance, until it has its result.
func (s stage) complete(h *simHost, j *simJob) {
	for i := 0; i < 100 && !h.state[j.index].State.isFinal(); i++ {
		if s.settle(); !s.advance(h) {
			s.wait(firstBackoff)
		}
		s.settle()
	}
}

// advanceTimes lets a host take several steps, and then all hosts settle.
func (s stage) advanceTimes(h *simHost, steps int) {
	for range steps {
		s.advance(h)
	}
	s.settle()
}

// missFinish creates a Job that host c stores, but that fails while c's agent is down.
func (s stage) missFinish() {
	s.create(s.a, simSpec{parallelism: 3})
	s.share(0)
	s.stopAgent(s.c)
	s.wait(2 * simDeadline)
	s.startAgent(s.c)
}

// failDuringPull lets a Job fail on a, while the pod on c has not started. It calls before first.
func (s stage) failDuringPull(before func()) {
	s.a.badCommand, s.c.slowStart = true, true
	s.create(s.a, simSpec{parallelism: 3})
	s.settle()
	before()
	s.advanceTimes(s.a, 1)
}

// breakPromise lets a report that it does not fit, b rely on that, and a fit again.
func (s stage) breakPromise() {
	s.create(s.a, oneByOne)
	s.a.relabel(false, 0)
	s.acknowledge()
	s.share(allParts)
	s.plan(s.b)
	s.a.relabel(true, 0)
	s.a.full = false
	s.plan(s.a)
}

// loseRebootingHost reboots b, which does not return, while the pod on c is still running.
func (s stage) loseRebootingHost() {
	s.b.badKernel = true
	s.createFor(s.a, simSpec{parallelism: 2, reboot: RebootAlways}, s.b, s.c)
	s.settle()
	s.advanceTimes(s.b, 1)
	s.advanceTimes(s.b, 1)
}

// loseOnlyDoor reboots a, which then fails for longer than the deadline. The other agents restart before the deadline and after it.
func (s stage) loseOnlyDoor() {
	j := s.create(s.a, rebootOnly)
	s.settle()
	s.partition(0b001)
	s.complete(s.a, j)
	s.powerOff(s.a)
	for range 2 {
		s.wait(simDeadline * 2 / 3)
		for _, h := range s.hosts[1:] {
			s.stopAgent(h)
			s.startAgent(h)
		}
	}
	s.partition(0)
	s.healed = s.now
	s.end(s.a)
}

var (
	oneByOne   = simSpec{parallelism: 1}
	retried    = simSpec{parallelism: 1, backoffLimit: 1, continues: true}
	rebootOnly = simSpec{parallelism: 1, reboot: RebootAlways, noPod: true}
	// secondReboot is rebootOnly with another name.
	secondReboot = simSpec{name: 1, parallelism: 1, reboot: RebootAlways, noPod: true}
)

// scenario is a fixed schedule that the planner survives, and in which its mutant has the flaw.
type scenario struct {
	why, flaw    string
	hosts, doors int // 3 and 1 by default
	run          func(s stage)
}

var scenarios = map[mutant]scenario{
	"noScope": {why: "b is reaped while its pod is running", flaw: "exceeds the parallelism", run: func(s stage) {
		s.createFor(s.a, retried, s.b, s.c)
		s.settle()
		s.partition(0b010)
		s.takeOut(s.a, s.b, false)
		s.settle()
	}},
	"noReaped": {why: "c is reaped before the Job is created", flaw: "use up the parallelism", run: func(s stage) {
		s.powerOff(s.c)
		s.takeOut(s.a, s.c, false)
		s.settle()
		s.create(s.a, rebootOnly)
		s.settle()
	}},
	"noID": {why: "the hosts still have the results of an earlier Job of that name", flaw: "exceeds the parallelism", run: func(s stage) {
		j := s.create(s.a, oneByOne)
		s.run()
		s.delete(s.a, j)
		s.create(s.a, oneByOne)
		s.run()
	}},
	"noOldPod": {why: "a Job is deleted and created again while its pod is running", flaw: "two pods", run: func(s stage) {
		s.a.slowStop = true
		j := s.create(s.a, oneByOne)
		s.settle()
		s.delete(s.a, j)
		s.create(s.a, oneByOne)
		s.end(s.a)
	}},
	"noBegun": {why: "a loses power while its pod is running", flaw: "too often", run: func(s stage) {
		s.create(s.a, oneByOne)
		s.settle()
		s.powerOff(s.a)
		s.run()
	}},
	"noLimit": {why: "the command always fails, and each failed pod is deleted", flaw: "too often", run: func(s stage) {
		s.a.badCommand = true
		s.create(s.a, retried)
		s.run()
	}},
	"noNewState": {why: "a loses its disk after it has succeeded", flaw: "too often", run: func(s stage) {
		s.complete(s.a, s.create(s.a, oneByOne))
		s.loseDisk(s.a, false)
		s.run()
	}},
	"noAdopt": {why: "a loses its state, but its pod keeps running", flaw: "two pods", run: func(s stage) {
		s.create(s.a, retried)
		s.settle()
		s.loseDisk(s.a, true)
		s.advanceTimes(s.a, 1)
	}},
	"noLastPod": {why: "a loses its state after its last attempt, and finds the failed pod in b's turn", flaw: "exceeds the parallelism", run: func(s stage) {
		s.a.badCommand = true
		j := s.create(s.a, retried)
		s.complete(s.a, j)
		s.loseDisk(s.a, true)
		s.startAgent(s.a)
		s.complete(s.a, j)
	}},
	"noConfirm": {why: "b and c return, and each takes the other for absent", flaw: "exceeds the parallelism", run: func(s stage) {
		s.powerOff(s.b)
		s.powerOff(s.c)
		s.settle()
		s.create(s.a, simSpec{parallelism: 2})
		s.plan(s.a)
		for _, h := range []*simHost{s.b, s.c} {
			s.boot(h)
			s.receive(h, s.a, allParts)
			s.plan(h)
		}
	}},
	"noRerun": {why: "b loses its disk and runs again, while d still has its result", flaw: "exceeds the parallelism", hosts: 4, run: func(s stage) {
		j := s.createFor(s.a, retried, s.b, s.c, s.d)
		s.complete(s.b, j)
		s.loseDisk(s.b, false)
		s.boot(s.b)
		s.advance(s.c)
		s.acknowledge()
		s.compare(s.d, s.c, allParts)
		s.receive(s.b, s.d, allParts)
		s.plan(s.d)
	}},
	"noPromise": {why: "a reports that it does not fit, and fits again when b has started", flaw: "exceeds the parallelism", run: stage.breakPromise},
	"noSoak": {why: "the first wave has a soak time", flaw: "before the wave of a has ended", run: func(s stage) {
		s.a.relabel(true, 1)
		s.create(s.a, simSpec{parallelism: 1, soak: simSoak.String()})
		s.end(s.a)
	}},
	"noSync": {why: "c's agent starts after the finish", flaw: "starts late", run: func(s stage) {
		s.missFinish()
		s.plan(s.c)
	}},
	"noFinish": {why: "c receives the finish before its turn", flaw: "starts late", run: func(s stage) {
		s.missFinish()
		s.receive(s.c, s.a, allParts)
	}},
	"noHold": {why: "c's agent stops during the pull, and starts after the finish", flaw: "starts late", run: func(s stage) {
		s.failDuringPull(func() { s.stopAgent(s.c) })
		s.startAgent(s.c)
		s.plan(s.c)
		s.advance(s.c)
		s.end(s.a)
	}},
	"noPending": {why: "the Job fails while c pulls the image", flaw: "starts late", run: func(s stage) {
		s.failDuringPull(func() {})
		s.end(s.a)
	}},
	"noSuspend": {why: "the Job is suspended", flaw: "suspended", run: func(s stage) {
		s.create(s.a, simSpec{parallelism: 1, suspend: true})
		s.end(s.a)
	}},
	"noHalt": {why: "a's failure reaches b before the finish does", flaw: "knows that a has failed", run: func(s stage) {
		s.a.badCommand = true
		s.create(s.a, oneByOne)
		s.settle()
		s.advance(s.a)
		s.plan(s.a)
		s.merge(s.b, &s.a.simData, partStatuses)
		s.plan(s.b)
	}},
	"noClock": {why: "the active deadline passes, and the finish is late", flaw: "active deadline", run: func(s stage) {
		s.createFor(s.a, simSpec{parallelism: 1, activeDeadline: 30}, s.b, s.c)
		s.acknowledge()
		s.share(allParts)
		s.now = s.now.Add(time.Minute)
		s.plan(s.b)
	}},
	"noWithdraw": {why: "c returns after the finish, and syncs with a host that lacks it", flaw: "it returned after", run: func(s stage) {
		s.powerOff(s.c)
		s.c.dead = true
		s.settle()
		s.create(s.a, oneByOne)
		s.run()
		s.c.dead = false
		s.boot(s.c)
		s.merge(s.c, &s.a.simData, partJobs)
		s.c.synced, s.jobs[0].on[s.c.index].late = s.now, false
		s.plan(s.c)
		for _, h := range []*simHost{s.a, s.b} {
			s.receive(h, s.c, allParts)
			s.merge(s.c, &h.simData, partStatuses)
		}
		s.plan(s.c)
	}},
	"noUnsaved": {why: "a cannot save that it has reported that it does not fit", flaw: "exceeds the parallelism", run: func(s stage) {
		s.a.full = true
		s.breakPromise()
	}},
	"noLost": {why: "b does not return, and the budget has room for c", flaw: "after b has missed its deadline", run: func(s stage) {
		s.loseRebootingHost()
		s.wait(simDeadline + time.Minute)
		s.end(s.a)
	}},
	"noStall": {why: "c is reachable, but never acknowledges the Job", flaw: "never ends", run: func(s stage) {
		s.create(s.a, oneByOne)
		s.c.frozen = true
		s.end(s.a)
	}},
	"noTimers": {why: "c is dead, and the door's agent keeps restarting", flaw: "never ends", run: func(s stage) {
		s.create(s.a, oneByOne)
		s.powerOff(s.c)
		s.c.dead, s.restless = true, true
		s.end(s.a)
	}},
	"noAlone": {why: "the only door reboots, and the other hosts are dead", flaw: "never ends", run: func(s stage) {
		s.createFor(s.a, rebootOnly, s.a)
		s.settle()
		s.leaveAlone(s.a)
		s.end(s.a)
	}},
	"noRestraint": {why: "door a is cut off while the Job completes", flaw: "the isolated door a", doors: 2, run: func(s stage) {
		s.createFor(s.a, oneByOne, s.b, s.c)
		s.settle()
		s.partition(0b001)
		s.run()
		s.partition(0)
		s.end(s.a)
	}},
	"noPatience": {why: "a cannot pull the image", flaw: "never ends", run: func(s stage) {
		s.a.badImage = true
		s.create(s.a, oneByOne)
		s.end(s.a)
	}},
	"noRequest": {why: "a reboots", flaw: "reboots twice", run: func(s stage) {
		s.create(s.a, rebootOnly)
		s.end(s.a)
	}},
	"noBootID": {why: "a is still up after its request", flaw: "exceeds the parallelism", run: func(s stage) {
		s.create(s.a, rebootOnly)
		s.settle()
	}},
	"noReady": {why: "a has booted, but is not Ready", flaw: "exceeds the parallelism", run: func(s stage) {
		s.a.daemon = false
		s.create(s.a, rebootOnly)
		s.settle()
		s.advanceTimes(s.a, 2)
	}},
	"noDaemons": {why: "a is Ready, but its daemon is not available", flaw: "lost its daemon", run: func(s stage) {
		s.create(s.a, rebootOnly)
		s.settle()
		s.advanceTimes(s.a, 3)
	}},
	"noEarlyDaemons": {why: "a's pod breaks its daemon for good", flaw: "lost its daemon", run: func(s stage) {
		s.a.disturbs, s.a.badDaemon = true, true
		s.create(s.a, simSpec{parallelism: 1, reboot: RebootAlways})
		s.end(s.a)
	}},
	"noReadyFirst": {why: "a does not know its daemons yet, and its pod breaks one", flaw: "lost its daemon", run: func(s stage) {
		s.a.disturbs, s.a.badDaemon, s.a.ready = true, true, false
		s.create(s.a, simSpec{parallelism: 1, reboot: RebootAlways})
		s.end(s.a)
	}},
	"noSkipWait": {why: "a's pod breaks its daemon, and no reboot is required", flaw: "lost its daemon", run: func(s stage) {
		s.a.disturbs, s.a.badDaemon, s.a.required = true, true, false
		s.create(s.a, simSpec{parallelism: 1, reboot: RebootIfRequired})
		s.end(s.a)
	}},
	"noRecount": {why: "c fails while b's pod is running", flaw: "use up the parallelism", run: func(s stage) {
		s.createFor(s.a, simSpec{parallelism: 1, reboot: RebootAlways}, s.b, s.c)
		s.settle()
		s.powerOff(s.c)
		s.settle()
		s.advanceTimes(s.b, 1)
	}},
	"noStop": {why: "b's daemon does not recover, and the Job has Continue", flaw: "exceeds the parallelism", run: func(s stage) {
		s.b.badDaemon = true
		s.createFor(s.a, simSpec{parallelism: 1, reboot: RebootAlways, noPod: true, continues: true}, s.b, s.c)
		s.end(s.a)
	}},
	"noRemoved": {why: "b does not return, and a user removes it", flaw: "b did not return", run: func(s stage) {
		s.loseRebootingHost()
		s.takeOut(s.a, s.b, true)
		s.end(s.a)
	}},
	"noAbsent": {why: "c is down before the Job is created", flaw: "use up the parallelism", run: func(s stage) {
		s.powerOff(s.c)
		s.settle()
		s.create(s.a, rebootOnly)
		s.settle()
	}},
	"noAside": {why: "c fails while it waits for its wave", flaw: "use up the parallelism", run: func(s stage) {
		s.createFor(s.a, simSpec{parallelism: 1, reboot: RebootAlways, noPod: true, soak: "0s"}, s.b, s.c)
		s.b.relabel(true, 1)
		s.acknowledge()
		s.share(allParts)
		s.plan(s.a)
		s.acknowledge()
		s.share(allParts)
		s.powerOff(s.c)
		s.settle()
	}},
	"noDoors": {why: "the budget has room for two doors", flaw: "two doors", doors: 2, run: func(s stage) {
		s.create(s.a, simSpec{parallelism: 2, reboot: RebootAlways, noPod: true})
		s.settle()
	}},
	"noOutsideDoors": {why: "each door creates a Job for itself", flaw: "two doors", doors: 2, run: func(s stage) {
		s.createFor(s.a, rebootOnly, s.a)
		s.createFor(s.b, secondReboot, s.b)
		for range 2 {
			s.plan(s.a)
			s.plan(s.b)
		}
	}},
	"noLastLook": {why: "door b fails while the pod of door a is running", flaw: "does not reach door b", doors: 2, run: func(s stage) {
		s.create(s.a, simSpec{parallelism: 2, reboot: RebootAlways})
		s.settle()
		s.powerOff(s.b)
		s.settle()
		s.advanceTimes(s.a, 1)
	}},
	"noOlder": {why: "two doors create a Job each, and the older one is suspended", flaw: "before an older Job", doors: 2, run: func(s stage) {
		s.create(s.a, simSpec{parallelism: 1, reboot: RebootAlways, noPod: true, suspend: true})
		s.create(s.b, secondReboot)
		s.end(s.a)
	}},
	"noOtherTurn": {why: "a is about to go down for a deleted Job", flaw: "two doors", doors: 2, run: func(s stage) {
		j := s.create(s.a, rebootOnly)
		s.settle()
		s.delete(s.b, j)
		s.createFor(s.b, secondReboot, s.b)
		s.settle()
	}},
	"noFirstRaise": {why: "each door has an old acknowledgment of its own Job from the other door", flaw: "two doors", doors: 2, run: func(s stage) {
		older := s.createFor(s.a, rebootOnly, s.b)
		s.plan(s.a)
		late := s.a.simData
		s.delete(s.a, older)
		s.createFor(s.b, secondReboot, s.a)
		s.plan(s.b)
		s.receive(s.a, s.b, allParts)
		s.merge(s.b, &late, allParts)
		s.plan(s.b)
	}},
	"noLaterRaise": {why: "a yields to an older Job, which is deleted while b reboots for it", flaw: "two doors", doors: 2, run: func(s stage) {
		older := s.createFor(s.b, rebootOnly, s.b)
		late := s.b.jobs[0] // as if a third door had written it
		s.b.jobs[0] = simStored{}
		s.createFor(s.a, secondReboot, s.a)
		s.receive(s.b, s.a, allParts)
		s.receive(s.a, s.b, allParts) // a raises its entry
		s.receive(s.b, s.a, allParts)
		acknowledgment := s.b.simData
		s.a.jobs[0], s.b.jobs[0] = late, late
		for range 2 { // b raises its entry, and then reboots
			s.receive(s.a, s.b, 0)
			s.receive(s.b, s.a, allParts)
		}
		s.delete(s.a, older)
		s.merge(s.a, &acknowledgment, partStatuses)
		s.plan(s.a)
	}},
	"noMemory":  {why: "the only door returns after the deadline", flaw: "after a has missed its deadline", run: stage.loseOnlyDoor},
	"noWitness": {why: "the only door does not know that it was away", flaw: "stalls in a healthy fleet", run: stage.loseOnlyDoor},
	"noLoneFinish": {why: "door a reboots, and door b reaches no host from then on", flaw: "never ends", doors: 2, run: func(s stage) {
		s.create(s.a, rebootOnly)
		s.settle()
		s.leaveAlone(s.b)
		s.end(s.b)
	}},
	"noLateReturn": {why: "all hosts lose power during a's reboot", flaw: "succeeds although it has missed", run: func(s stage) {
		s.create(s.a, rebootOnly)
		s.settle()
		for _, h := range s.hosts {
			s.powerOff(h)
		}
		s.wait(2 * simDeadline)
		s.advanceTimes(s.a, 3)
		s.end(s.a)
	}},
}

func TestScenarios(t *testing.T) {
	for name := range mutations {
		t.Run(string(name), func(t *testing.T) {
			c, ok := scenarios[name]
			if !ok {
				t.Fatal("the mutant has no scenario")
			}
			run := func(without mutant) (flaw, trace string) {
				s := newStage(without, max(c.hosts, 3), max(c.doors, 1))
				c.run(s)
				return s.flaw, strings.Join(s.trace, "\n")
			}
			if flaw, trace := run(intact); flaw != "" {
				t.Errorf("%s: the planner fails:\n%s", c.why, trace)
			}
			if flaw, trace := run(name); !strings.Contains(flaw, c.flaw) {
				t.Errorf("%s: the mutant has the flaw %q, want %q:\n%s", c.why, flaw, c.flaw, trace)
			}
		})
	}
}

func TestDesignListsEveryMutant(t *testing.T) {
	page, err := os.ReadFile("../../../docs/design/jobs.md")
	if err != nil {
		t.Fatal(err)
	}
	for name := range mutations {
		if !strings.Contains(string(page), "`"+string(name)+"`") {
			t.Errorf("docs/design/jobs.md lacks the mutant %s", name)
		}
	}
}
