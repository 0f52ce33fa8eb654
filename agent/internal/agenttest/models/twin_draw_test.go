package models

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
)

// These are the flaws of an image.
const (
	flawCrashes  axisValue = "crashes"
	flawMigrates axisValue = "migrates" // and then crashes; earlier images cannot read the data
	flawLeaks    axisValue = "leaks"    // it is killed for its memory after leakTime
	flawHangs    axisValue = "hangs"    // it fails its liveness probe, which begins after the soak
	flawPoisons  axisValue = "poisons"  // its peers and itself are not ready while it runs
	flawLate     axisValue = "late"     // it crashes once all hosts have started it
)

const leakTime = 390 * time.Second

// twinVersion is the user's file.
type twinVersion struct {
	image    int
	flaw     axisValue
	password int
}

// These are the kinds of a twinEvent.
const (
	userWrites     axisValue = "the user writes"
	backendRotates axisValue = "the backend gets the next password"
	backendFails   axisValue = "the backend is down"
	hostSickens    axisValue = "the present image stops working on the host"
	hostBlips      axisValue = "the pod is not ready"
	allCrash       axisValue = "all pods crash"
	agentRestarts  axisValue = "the agent restarts"
)

// twinEvent happens at the same time in both fleets.
type twinEvent struct {
	at, length time.Duration
	kind       axisValue
	host       int
	version    twinVersion
}

func (e twinEvent) String() string {
	return fmt.Sprintf("{at %s %s: %s, %s, %v}", e.at, e.kind, e.length, agenttest.ModelHostName(e.host), e.version)
}

// twinStory is a daemon, and what the user and the world do after its installation.
type twinStory struct {
	size     int
	twoDoors bool
	writer   axisValue
	waves    string
	override bool // only the hosts after the first use the Secret, through an override

	symptom   axisValue     // of a daemon that lacks its backend: doesExit or doesUnready
	connected bool          // a daemon needs its password only when it connects
	cycle     time.Duration // after which the daemon exits with code 0; zero if it does not

	events []twinEvent
	// benign: nothing in the story is a reason for a rollback. undisturbed: nothing follows the last write.
	benign, undisturbed bool
}

// storyteller appends events.
type storyteller struct {
	twinStory
	r    *rand.Rand
	now  time.Duration
	file twinVersion
}

func (s *storyteller) wait(least, most time.Duration) { s.now += drawTime(s.r, least, most) }

func (s *storyteller) add(e twinEvent) {
	e.at = s.now
	s.events = append(s.events, e)
}

func (s *storyteller) writeImage(flaw axisValue) {
	s.file.image, s.file.flaw = s.file.image+1, flaw
	s.add(twinEvent{kind: userWrites, version: s.file})
}

func (s *storyteller) writePassword() {
	s.file.password++
	s.add(twinEvent{kind: userWrites, version: s.file})
}

// awaitUpdate waits until a good update is complete, and still watched.
func (s *storyteller) awaitUpdate() { s.wait(270*time.Second, 6*time.Minute) }

func (s *storyteller) outage(least, most time.Duration) {
	s.add(twinEvent{kind: backendFails, length: drawTime(s.r, least, most)})
}

// twinPlots are the kinds of work. Times, hosts and the daemon vary in each.
var twinPlots = []func(*storyteller){
	func(s *storyteller) { // the Secret changes before the backend
		s.writePassword()
		s.wait(time.Second, drawFrom(s.r, 90*time.Second, 5*time.Minute))
		s.add(twinEvent{kind: backendRotates})
		if oneIn(s.r, 2) {
			s.wait(time.Second, 2*time.Minute)
			s.outage(time.Second, time.Minute)
		}
	},
	func(s *storyteller) { // an outage follows a complete rotation
		s.add(twinEvent{kind: backendRotates})
		s.wait(time.Second, time.Minute)
		s.writePassword()
		s.awaitUpdate()
		if s.benign = oneIn(s.r, 2); s.benign {
			s.outage(5*time.Second, 40*time.Second)
		} else {
			s.outage(time.Minute, 3*time.Minute)
		}
	},
	func(s *storyteller) { // a fix for sick hosts
		for range 1 + s.r.IntN(s.size) {
			s.add(twinEvent{kind: hostSickens, host: s.r.IntN(s.size)})
		}
		s.wait(30*time.Second, 3*time.Minute)
		s.writeImage("")
		s.benign, s.undisturbed = true, true
	},
	func(s *storyteller) { // bad images, and their correction
		for range drawFrom(s.r, 1, 1, 2) {
			s.writeImage(drawFrom(s.r, flawMigrates, flawMigrates, flawCrashes, flawPoisons))
			s.wait(20*time.Second, 3*time.Minute)
		}
		s.writeImage("")
		s.undisturbed = true
	},
	func(s *storyteller) { // one host has blips after an update
		s.writeImage("")
		s.awaitUpdate()
		host := s.r.IntN(s.size)
		for range 2 + s.r.IntN(2) {
			s.add(twinEvent{kind: hostBlips, host: host, length: drawTime(s.r, probePeriod, 25*time.Second)})
			s.wait(40*time.Second, 2*time.Minute)
		}
		s.benign = true
	},
	func(s *storyteller) { // a bad change that nobody corrects
		if oneIn(s.r, 4) {
			s.writePassword()
			return
		}
		s.writeImage(drawFrom(s.r, flawLeaks, flawHangs, flawPoisons, flawCrashes))
		if s.file.flaw == flawLeaks || s.file.flaw == flawHangs {
			s.cycle = 0
		}
	},
	func(s *storyteller) { // a proven image has trouble just before a bad one
		s.writeImage("")
		s.wait(16*time.Minute, 18*time.Minute)
		for range 2 {
			s.add(twinEvent{kind: allCrash})
			s.wait(12*time.Second, 20*time.Second)
		}
		s.writeImage(flawLate)
	},
	func(s *storyteller) { // an outage at any time of an update
		s.writeImage(drawFrom(s.r, "", "", flawCrashes))
		s.wait(0, 5*time.Minute)
		s.outage(5*time.Second, 3*time.Minute)
	},
	func(s *storyteller) { // the backend rotates first, or while the canary starts
		began := s.now + time.Minute
		s.wait(0, 70*time.Second)
		s.add(twinEvent{kind: backendRotates})
		s.undisturbed, s.now = s.now < began, began
		s.writePassword()
	},
}

func drawTwinStory(seed uint64) twinStory {
	r := rand.New(rand.NewPCG(seed, 2))
	s := storyteller{r: r, twinStory: twinStory{
		size: drawFrom(r, 2, 3, 3, 3, 4), twoDoors: oneIn(r, 3), writer: drawFrom(r, viaClientSide, viaServerSide, viaFile),
		waves: drawFrom(r, "", "1 host; 50%"), override: oneIn(r, 4), symptom: drawFrom(r, doesExit, doesExit, doesUnready), connected: oneIn(r, 3),
	}}
	if oneIn(r, 10) {
		s.cycle = drawTime(r, 30*time.Second, 100*time.Second)
		s.now = 3 * s.cycle
	}
	began := s.now
	twinPlots[seed%uint64(len(twinPlots))](&s)
	if oneIn(r, 4) {
		s.now = drawTime(r, began, s.now+2*time.Minute)
		s.add(twinEvent{kind: agentRestarts, host: r.IntN(s.size)})
	}
	slices.SortStableFunc(s.events, func(a, b twinEvent) int { return cmp.Compare(a.at, b.at) })
	return s.twinStory
}

// mentions reports whether the story has an event of a kind, or an image with a flaw.
func (s twinStory) mentions(what ...axisValue) bool {
	return slices.ContainsFunc(s.events, func(e twinEvent) bool { return slices.Contains(what, e.kind) || slices.Contains(what, e.version.flaw) })
}

func (s twinStory) hasReadinessProbe() bool {
	return s.symptom == doesUnready || s.mentions(hostBlips, flawPoisons)
}
