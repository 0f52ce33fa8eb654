package job

import (
	"cmp"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/window"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// This file has the random schedules.

// simFaults are the rare events. Each schedule has some of them. door is a random door, and h a random host.
var simFaults = []func(s *simulation, door, h *simHost){
	func(s *simulation, _, h *simHost) { s.stopAgent(h) },
	func(s *simulation, _, h *simHost) { s.powerOff(h) },
	func(s *simulation, _, h *simHost) { s.powerOff(h); h.dead = h.index > 1 },
	func(s *simulation, _, h *simHost) { s.loseDisk(h, s.chance(2)) },
	func(s *simulation, _, h *simHost) { h.frozen, h.dirty = !h.frozen && h.index > 0, true },
	func(s *simulation, _, _ *simHost) { s.partition(uint(s.random.IntN(1 << len(s.hosts)))) },
	func(s *simulation, _, h *simHost) { h.cut[s.random.IntN(len(s.hosts))] = true },
	func(s *simulation, _, _ *simHost) {
		s.now = s.now.Add(time.Duration(s.random.Int64N(int64(simDeadline * 3 / 2))))
	},
	func(s *simulation, door, h *simHost) {
		if door.running && door.failed[h.index] && door.roster[h.index].Number > 0 {
			s.takeOut(door, h, h.index > 1 && s.chance(2))
		}
	},
	func(s *simulation, _, h *simHost) {
		h.relabel(!s.chance(3), s.random.IntN(3))
		for _, j := range s.jobs {
			j.relabeled = true
		}
	},
	func(s *simulation, _, h *simHost) {
		for _, j := range s.jobs {
			s.advancePod(h, j, true)
		}
	},
	func(s *simulation, _, h *simHost) { // a user deletes its pods
		for k := range h.pods {
			for i := range h.pods[k] {
				h.pods[k][i].Terminating, h.dirty = true, true
			}
		}
	},
	func(_ *simulation, _, h *simHost) { h.full = !h.full },
	(*simulation).join,
	(*simulation).write,
	(*simulation).write,
}

// partition separates the hosts whose bits are set from the others, and ends all other cuts.
func (s *simulation) partition(side uint) {
	for i, h := range s.hosts {
		for j := range s.hosts {
			h.cut[j] = side>>i&1 != side>>j&1
		}
	}
	s.note(s.hosts[0], "partition %06b", side)
}

// join adds a plain host, which knows what its door knows.
func (s *simulation) join(door, _ *simHost) {
	if len(s.hosts) == maxSimHosts || !door.running {
		return
	}
	h := &simHost{index: len(s.hosts), powered: true, running: true, ready: true, daemon: true, required: true, cut: door.cut}
	h.roster, h.roster[h.index] = door.roster, daemonset.Entry{Number: 2}
	h.relabel(true, s.random.IntN(3))
	s.hosts = append(s.hosts, h)
	for _, j := range s.jobs {
		j.on[h.index].forgot = true
		for i := range j.on {
			j.on[i].late = false // the new host has no finish
		}
	}
	s.note(h, "joins")
}

// write is a user's request to a door.
func (s *simulation) write(door, _ *simHost) {
	if !door.running {
		return
	}
	switch j := s.jobs[s.random.IntN(len(s.jobs))]; s.random.IntN(7) {
	case 0:
		s.edit(door, j, func(spec *simSpec) { spec.parallelism, spec.continues = 1+s.random.Int32N(3), s.chance(2) })
	case 1:
		s.edit(door, j, func(spec *simSpec) { spec.suspend = !spec.suspend })
	case 2:
		s.promote(door, j)
	case 3:
		s.delete(door, j)
		fallthrough
	default:
		if len(s.jobs) < maxSimJobs {
			s.create(door, s.randomSpec(j.reboot != "" && !s.chance(4)))
		}
	}
}

func (s *simulation) randomSpec(reboots bool) simSpec {
	spec := simSpec{name: s.random.IntN(simJobNames), parallelism: 1 + s.random.Int32N(1+s.random.Int32N(4)), continues: s.chance(2), suspend: s.chance(20)}
	if s.chance(2) {
		spec.backoffLimit = 1 + s.random.Int32N(2)
	}
	if reboots {
		spec.reboot, spec.noPod = []string{RebootAlways, RebootAlways, RebootIfRequired}[s.random.IntN(3)], !s.chance(3)
	}
	if s.chance(4) {
		spec.soak = []string{"0s", simSoak.String(), "Hold", "0s, Hold"}[s.random.IntN(4)]
	}
	if s.chance(8) {
		spec.activeDeadline = 30 + s.random.Int64N(600)
	}
	if s.chance(6) {
		spec.ttl = 1 + s.random.Int64N(60)
	}
	return spec
}

// disturb gives a host its labels, its clock and its lasting faults. The first two hosts return, so that a door can sync.
func (s *simulation) disturb(h *simHost) {
	h.relabel(!s.chance(8), s.random.IntN(3))
	h.skew, h.required = time.Duration(s.random.Int64N(int64(2*maxSimSkew)))-maxSimSkew, !s.chance(3)
	h.badImage, h.badCommand, h.badKernel = s.chance(40), s.chance(30), h.index > 1 && s.chance(10)
	h.badDaemon, h.unable, h.hangs, h.disturbs = s.chance(30), s.chance(60), s.chance(60), s.chance(3)
	if h.index > 0 && s.chance(8) {
		s.powerOff(h)
	}
}

// simWindow is open in the first half of each hour.
var simWindow = func() window.Window {
	var text string
	for hour := range 24 {
		text += fmt.Sprintf("%d:00-%[1]d:30 UTC;", hour)
	}
	return window.Of(map[string]string{window.Annotation: text})
}()

// runSchedule runs one random schedule to its end.
func runSchedule(seed uint64, without mutant, tracing bool) *simulation {
	s := newSimulation(seed, without, 3+int(seed%3), 1+int(seed/3%3))
	s.tracing, s.restless = tracing, s.chance(8)
	if seed%5 == 4 && without == intact {
		s.window, s.now = simWindow, s.now.Truncate(time.Hour).Add(time.Duration(s.random.Int64N(int64(time.Hour))))
	}
	doors := slices.DeleteFunc(slices.Clone(s.hosts), func(h *simHost) bool { return !h.door })
	for _, h := range s.hosts {
		s.disturb(h)
	}
	if !s.chance(4) {
		s.settle()
	}
	s.create(doors[0], s.randomSpec(s.chance(2)))
	faults := slices.DeleteFunc(slices.Clone(simFaults), func(func(*simulation, *simHost, *simHost)) bool { return !s.chance(3) })
	s.crashes = []int{0, 0, 20, 100}[s.random.IntN(4)]
	storm := []int{10, 20, 40, 80}[s.random.IntN(4)]
	for range 50 + s.random.IntN(300) {
		h := s.hosts[s.random.IntN(len(s.hosts))]
		if len(faults) > 0 && s.random.IntN(1000) < storm {
			faults[s.random.IntN(len(faults))](s, doors[s.random.IntN(len(doors))], h)
		} else {
			s.step(h)
		}
		s.recordFinishes()
	}
	s.crashes, s.flight = 0, nil
	s.partition(0)
	for _, h := range s.hosts {
		h.frozen, h.full, h.dirty = h.frozen && s.chance(2), false, h.dirty || h.frozen
	}
	if len(doors) == 1 && s.chance(10) {
		s.leaveAlone(doors[0])
	}
	if !slices.ContainsFunc(s.hosts, func(h *simHost) bool { return h.dead || h.removed || h.frozen || h.badKernel || h.badDaemon || h.hangs }) {
		s.healed = s.now
	}
	if s.chance(4) {
		s.breakForGood()
	}
	s.end(doors[0])
	return s
}

// breakForGood breaks a link in one or both directions, or a disk. The first door still reaches all hosts, and can save.
func (s *simulation) breakForGood() {
	others := s.hosts[1:]
	at := s.random.IntN(len(others))
	a, b := others[at], others[(at+1)%len(others)]
	if a.readOnly = s.chance(3); !a.readOnly {
		a.cut[b.index], b.cut[a.index] = true, s.chance(2)
	}
	s.healed = time.Time{}
	s.note(a, "breaks for good: read-only %t, cut %v", a.readOnly, a.cut)
}

// leaveAlone ends all other hosts for good, and restarts the door's agent, which then cannot sync.
func (s *simulation) leaveAlone(door *simHost) {
	for _, h := range s.hosts {
		if h != door {
			s.powerOff(h)
			h.dead = true
		}
	}
	s.stopAgent(door)
	s.startAgent(door)
}

// maxFlight is how many messages may be on their way.
const maxFlight = 40

// step does one ordinary thing.
func (s *simulation) step(h *simHost) {
	s.now = s.now.Add(time.Duration(s.random.IntN(1000)) * time.Millisecond)
	other := s.hosts[s.random.IntN(len(s.hosts))]
	switch p := s.random.IntN(100); {
	case p < 35:
		if s.isDue(h) {
			s.plan(h)
		}
	case p < 50:
		s.broadcast(h)
	case p < 70:
		s.deliver()
		s.deliver()
	case p < 78:
		s.compare(h, other, simParts(s.random.IntN(2))*partStatuses)
	case p < 89:
		s.advance(h)
	case p < 99:
		s.detect(h, other)
	default:
		s.partition(0)
	}
}

// broadcast sends a host's data to the others. Each message may be lost, late, or have only some parts.
func (s *simulation) broadcast(h *simHost) {
	data := new(h.simData)
	for i, to := range s.hosts {
		parts := allParts
		if s.chance(2) {
			parts = simParts(s.random.IntN(int(allParts) + 1))
		}
		switch {
		case to == h || !s.reaches(h, to) || s.chance(8):
		case s.chance(2):
			s.merge(to, data, parts)
		case len(s.flight) < maxFlight:
			s.flight = append(s.flight, simMessage{i, parts, data})
		}
	}
}

func (s *simulation) deliver() {
	if len(s.flight) == 0 {
		return
	}
	at := s.random.IntN(len(s.flight))
	m := s.flight[at]
	if s.flight = slices.Delete(s.flight, at, at+1); s.hosts[m.to].running {
		s.merge(s.hosts[m.to], m.data, m.parts)
	}
}

// TestSimulatedJobs runs random schedules. PICKET_SCHEDULES sets their number, and PICKET_SEED replays one.
func TestSimulatedJobs(t *testing.T) {
	count, first := uint64(300), uint64(0)
	switch {
	case os.Getenv("PICKET_SOAK") == "1":
		count = 100_000
	case longtest.Enabled():
		count = 3000
	}
	if n, err := strconv.ParseUint(os.Getenv("PICKET_SCHEDULES"), 10, 64); err == nil {
		count = n
	}
	if seed, err := strconv.ParseUint(os.Getenv("PICKET_SEED"), 10, 64); err == nil {
		first, count = seed, 1
	}
	defer debug.SetGCPercent(debug.SetGCPercent(1000)) // little of a schedule is kept
	const maxFlaws = 5
	seen, flaws := map[string]int{}, 0
	for seed := first; seed < first+count; seed++ {
		s := runSchedule(seed, intact, false)
		if s.flaw != "" {
			t.Errorf("PICKET_SEED=%d: %s\n%s", seed, s.flaw, strings.Join(runSchedule(seed, intact, true).trace, "\n"))
			if flaws++; flaws == maxFlaws {
				t.FailNow()
			}
		}
		for _, j := range s.jobs {
			seen[cmp.Or(j.finish, &Finish{Reason: "deleted or lost"}).Reason]++
			for _, run := range j.on {
				seen["pods"] += run.pods
				seen["reboots"] += run.reboots
			}
		}
	}
	t.Logf("%d schedules: %v", count, seen)
	if count >= 300 && (seen[ReasonCompleted] < int(count)/4 || seen["reboots"] < int(count)/2) {
		t.Errorf("the schedules hardly run a Job: %v", seen)
	}
}
