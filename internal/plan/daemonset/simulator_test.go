package daemonset

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/picketd/picket/internal/protocol/fleetlevel"
)

// A simulator of a fleet that updates: the rule of turn.go on every host, and around it all that may go wrong. It is not told what the
// network did: any message may be lost, doubled, late or overtaken, hosts crash with nothing but their disks, join, leave, fail, come
// back, are suspected wrongly, and several versions are written at once. One seed is one schedule.

// mutant takes one clause of the rule away, or a part of it, to see the simulator find out. docs/design/rollouts.md says which clause.
type mutant string

const (
	intact     mutant = ""
	noAck      mutant = "an acknowledgement of another view counts"
	noRoster   mutant = "an acknowledgement of this version with another roster counts"
	noRank     mutant = "those before it that are not done do not count"
	noTurn     mutant = "who is before it depends on what it alone knows"
	noStranger mutant = "a host starts though a member does not know it"
	noPersist  mutant = "views are told before they are on disk"
	noIntent   mutant = "a stop that has begun is forgotten in a restart"
	noAtomic   mutant = "a permission is kept for later"
	noEntry    mutant = "who said that it shall not start may start"
	noOwnWord  mutant = "a failed host that was not placed under another view does not count"
	noConfig   mutant = "what restarts the pods is not in the view"
	noScope    mutant = "an exclusion lasts beyond its version"
	noVouch    mutant = "an excluded host that is heard is not waited for"
	noWipe     mutant = "a host that lost its disk keeps its entry"
	noUpdating mutant = "a host that updates and is not placed any more does not count"
	noShare    mutant = "a percentage is of all hosts, whether they acknowledged or not"
	noHalt     mutant = "a host that is stuck stops nobody"
	noLate     mutant = "a pod that has failed late halts only the view that its host has acknowledged"
	noLift     mutant = "a view whose exclusion was lifted is the one before that"
	noDoubt    mutant = "who may have forgotten that it shall not start does not ask anew"
	noSecond   mutant = "a host that runs two pods does not count"
	noWord     mutant = "an exclusion holds though a member knows that the host took up the version"
	noWitness  mutant = "a failed host does not have to know the host that starts"
	noAhead    mutant = "a roster tag counts although the peer has a later version"
	noConfirm  mutant = "a host that lost its disk relies on roster tags"

	noTag       mutant = "a failed host has to know the present entry"
	noAbstain   mutant = "a host that a failed host does not know keeps its place in the order"
	noRemember  mutant = "a failed host whose status is lost no longer knows anybody"
	noDeadShare mutant = "a percentage shrinks when a failed host cannot acknowledge a view"

	noPatience mutant = "a live host that acknowledges nothing counts for ever"

	noKeep    mutant = "a pod that the revision does not change takes a turn"
	noRunning mutant = "a pod is compared as it would be created now, and not as it runs"
	noOnce    mutant = "a pod is old again when the labels of its host change"

	noGate  mutant = "a host starts though its wave is not open"
	noWait  mutant = "a wave ends though some in it are not done"
	noStage mutant = "a wave ends though some have not acknowledged its stage"
	noSoak  mutant = "a wave ends before its pods have been available for the soak time"
	noShut  mutant = "a wave opens as soon as the one before is through"
	noTrial mutant = "the first wave ends though nobody in it could try the revision"
	noHold  mutant = "a wave ends by itself though a user is to end it"
	noBound mutant = "the stage of a revision holds for the next one"
	noLost  mutant = "a host that is lost before its wave is waited for"
	noLeft  mutant = "an unreachable host is not left to update"
	noSkip  mutant = "a wave whose hosts are unreachable counts as empty"
	noHome  mutant = "a host of another wave can try the revision for the first wave"

	noInherit mutant = "a stage of an earlier version does not wait for the turns that began since"

	noMajority mutant = "both sides of a partition continue without the hosts that wait for their wave"

	noCanary   mutant = "a relabeled host can try the revision for its wave"
	noKeptGate mutant = "a wave whose hosts are relabeled counts as empty"
	noKeptLost mutant = "a relabeled host that is lost is waited for"

	noAbsent   mutant = "a host that waits for its first pod counts against the budget"
	noFirstPod mutant = "a host that waits for its first pod is not left to update"
	noRedo     mutant = "a canary that has restored its pod starts again under the view in which it was done"
)

var mutants = []mutant{
	noAck, noRoster, noRank, noTurn, noStranger, noPersist, noIntent, noAtomic, noEntry, noOwnWord, noConfig, noScope, noVouch, noWipe, noUpdating, noShare, noHalt, noLift, noWord, noDoubt, noSecond,
	noLate, noWitness, noAhead, noConfirm, noTag, noAbstain, noRemember, noDeadShare, noPatience,
	noKeep, noRunning, noOnce,
	noGate, noWait, noStage, noSoak, noShut, noTrial, noHold, noBound, noLost, noLeft, noSkip, noHome, noInherit, noMajority, noCanary, noKeptGate, noKeptLost,
	noAbsent, noFirstPod, noRedo,
}

// waveMutants are those of updates in waves.
var waveMutants = mutants[slices.Index(mutants, noGate):]

// stallMutants are safe, but stall an update.
var stallMutants = []mutant{noTag, noAbstain, noRemember, noDeadShare, noPatience, noLost, noKeptLost, noAbsent, noFirstPod}

// overrideMutants are those of DaemonSets with overrides.
var overrideMutants = []mutant{noKeep, noRunning, noOnce, noCanary, noKeptGate, noKeptLost}

// protectionMutants are those of protected DaemonSets.
var protectionMutants = []mutant{noAbsent, noFirstPod, noRedo}

const maxSimHosts = 8

var simNames = [maxSimHosts]string{"a", "b", "c", "d", "e", "f", "g", "h"}

// simContent is what a user writes.
type simContent struct {
	revision   int // of the template
	budget     int // maxUnavailable or, with surge, maxSurge
	percent    bool
	surge      bool // the new pod runs beside the old one until it is available
	backwards  bool // the order of turns
	deleted    bool
	waves      uint8 // which of simWaves; 0 is none
	hold       bool  // a user ends the first wave
	holdSecond bool  // a user ends the second wave
}

type simVersion struct {
	simContent
	generation uint64
	hash       byte
	before     func(a, b string) bool
	allowed    func(placed int) int
}

// simScope is what an exclusion belongs to: a version, and how often what restarts its pods was written.
type simScope struct {
	version uint8
	changes uint64
}

// simConfig is a version of a ConfigMap that restarts the pods.
type simConfig struct {
	generation uint64
	hash       byte
}

// simCommon is Common as numbers: it is copied and compared a lot.
type simCommon struct {
	version, config uint8               // as indices
	out             uint8               // who is out, as bits
	exclusions      [maxSimHosts]uint16 // up to which entry, and in the last bit whether it was lifted
	roster          [maxSimHosts]uint16
	stage           simStage
	upgraded        bool // the fleet has reached the next level, which changes every digest
}

// simView is what follows from a simCommon, made once, and who acknowledged it.
type simView struct {
	common Common
	digest Digest
	placed uint8 // who said that it is placed
	heard  uint8 // who was heard by somebody that acknowledged it
}

type simWord struct {
	sequence uint64
	runs     int
	peer     Peer
}

// noPod is what a host runs where there is none.
const noPod = -1

type simHost struct {
	simState // common is on disk, words are in memory
	simOverride
	simProtection
	closed bool // the maintenance window, by its clock
	// On disk.
	disk     simCommon // what noPersist falls back to
	sequence uint64
	memory   Memory
	said     AckedViews // unless the disk is full
	// What its containerd has; it outlives the agent.
	exists     bool
	runs       int // a revision, see simulation.current
	available  bool
	placed     bool
	aside      bool
	excused    bool // at some time it was not placed, or could not create a pod
	updating   bool
	second     bool // it runs a new pod beside the old one
	zone       int  // which says its wave
	soaked     int  // the revision that its pod has run for the soak time, plus one
	proved     int  // the last that was
	forgot     bool // noIntent: its agent does not know that it is updating
	stuck      bool
	failedLate bool      // its pod has failed after its turn, and has not recovered
	started    simCommon // the view it took its pod down under
	// In memory.
	lostDisk     bool
	outbid       bool // it has raised its entry above one that it received, and has not applied the rule since
	found        StartupState
	failed       [maxSimHosts]bool // what it thinks of the others
	unresponsive [maxSimHosts]bool // whose acknowledgment it has awaited for too long
	ruling       Ruling            // on how it stands now
	permit       *Ruling           // noAtomic
	turned       bool              // noTurn
	// The world's.
	rosters   [1 << maxSimHosts]bool // the sets of hosts that it has had in its roster, as bits
	amnesia   bool                   // it has lost its memory of acknowledged views
	deadShare uint8                  // who had failed for it when it started, and had reported for that version that it is placed
	down      bool
	mute      bool              // it cannot raise its entry
	frozen    bool              // it cannot do anything, and is heard all the same
	full      bool              // its disk does not take what it says
	cut       [maxSimHosts]bool // who does not hear it
}

// simState is what a host tells.
type simState struct {
	common simCommon
	words  [maxSimHosts]simWord
}

type simMessage struct {
	from, to int
	state    *simState
}

type simulation struct {
	random   *rand.Rand
	without  mutant
	hosts    []*simHost
	versions []simVersion
	configs  []simConfig
	// lost is up to which entries somebody found, while this was the newest that it knew, that it may go on without a host.
	lost     map[simScope][maxSimHosts]uint16
	views    map[simCommon]*simView
	peers    map[string]Peer // that the rule is asked with
	reaped   [maxSimHosts]bool
	flight   []simMessage
	powers   []func(*simulation, int) // what is rare, and may happen in this schedule
	storm    int                      // how rare, in a thousand
	partial  bool                     // in the beginning hosts know some of the others only
	patient  bool                     // no host is excluded at the end, as with picket.io/unreachable: Count
	outlived int                      // how many hosts were updated at the end while others were dead
	outgrown int                      // how many were updated at the end beside hosts that stayed half-broken
	waved    bool                     // updates go in waves
	late     bool                     // a host may have come too late for its wave
	facts    map[int]simFacts         // by revision
	released map[simPlan]uint         // the last wave that may start
	cuts     simCuts
	variants simVariants
	flaw     string
	trace    []string
	tracing  bool
	finished int
}

func newFleet(seed uint64, without mutant, tracing bool) *simulation {
	return &simulation{
		random: rand.New(rand.NewPCG(seed, 1)), without: without, tracing: tracing, configs: []simConfig{{}},
		lost: map[simScope][maxSimHosts]uint16{}, views: map[simCommon]*simView{}, peers: map[string]Peer{}, storm: 20,
		facts: map[int]simFacts{}, released: map[simPlan]uint{},
	}
}

func forwards(a, b string) bool  { return a < b }
func backwards(a, b string) bool { return a > b }

// version adds one.
func (s *simulation) version(generation uint64, c simContent) uint8 {
	v := simVersion{simContent: c, generation: generation, hash: byte(s.random.IntN(8)<<5 | len(s.versions)), before: forwards}
	if c.backwards {
		v.before = backwards
	}
	v.allowed = func(placed int) int {
		if c.percent {
			return max(1, (c.budget*placed+99)/100)
		}
		return c.budget
	}
	s.versions = append(s.versions, v)
	return uint8(len(s.versions) - 1)
}

func (s *simulation) note(format string, args ...any) {
	if s.tracing {
		s.trace = append(s.trace, fmt.Sprintf(format, args...))
	}
}

// newer orders versions.
func (s *simulation) newer(a, b uint8) bool {
	x, y := s.versions[a], s.versions[b]
	return cmp.Or(cmp.Compare(x.generation, y.generation), cmp.Compare(x.hash, y.hash)) > 0
}

func (s *simulation) newerConfig(a, b uint8) bool {
	x, y := s.configs[a], s.configs[b]
	return cmp.Or(cmp.Compare(x.generation, y.generation), cmp.Compare(x.hash, y.hash)) > 0
}

// current is the revision that belongs to a view.
func (s *simulation) current(c simCommon) int {
	if s.versions[c.version].deleted {
		return noPod
	}
	return s.versions[c.version].revision<<8 | int(c.config)
}

func (s *simulation) scope(c simCommon) simScope {
	return simScope{c.version, s.configs[c.config].generation}
}

func (c simCommon) isOut(i int) bool { return c.out&(1<<i) != 0 }

func (c simCommon) excluded(i int) bool {
	return c.exclusions[i]&1 == 0 && c.exclusions[i]>>1 >= max(c.roster[i], 1)
}

func (s *simulation) view(c simCommon) *simView {
	if s.versions[c.version].waves == 0 {
		c.stage = simStage{}
	}
	if v := s.views[c]; v != nil {
		return v
	}
	v := s.versions[c.version]
	view := &simView{common: Common{
		Generation: v.generation, Hash: [32]byte{v.hash}, Configs: []byte{c.config}, Changes: s.configs[c.config].generation,
		Exclusions: map[string]Exclusion{}, Roster: map[string]Entry{}, Level: fleetlevel.Known,
	}}
	if c.upgraded {
		view.common.Level++
	}
	if s.without == noConfig {
		view.common.Configs, view.common.Changes = nil, 0
	}
	for i := range s.hosts {
		if c.roster[i] > 0 {
			view.common.Roster[simNames[i]] = Entry{Number: uint64(c.roster[i]), Out: c.isOut(i)}
		}
		if e := c.exclusions[i]; e > 0 && (e&1 == 0 || s.without != noLift) {
			view.common.Exclusions[simNames[i]] = Exclusion{uint64(c.exclusions[i] >> 1), c.exclusions[i]&1 == 1}
		}
	}
	view.common.Names, view.common.Stage = sortedKeys(view.common.Roster), s.stageOf(c)
	view.digest = view.common.Digest()
	if s.without == noTag {
		copy(view.digest[1:4], view.digest[4:]) // no two views have the same tag
	}
	s.views[c] = view
	return view
}

// turn is what host i asks with. The peers are good until the next call.
func (s *simulation) turn(i int) Turn {
	h := s.hosts[i]
	view, v := s.view(h.common), &s.versions[h.common.version]
	for j := range s.hosts {
		p := h.words[j].peer
		p.Failed = h.regardsAsFailed(j)
		p.Old = p.Told && h.words[j].runs != s.current(h.common) && h.words[j].runs != noPod || p.absent && s.without != noFirstPod
		p.FailedLate = p.FailedLate && !p.Old
		if p.Reaped = h.common.isOut(j) && s.reaped[j]; p.Reaped {
			p.Old, p.Failed = false, true
		}
		p.Home = simWaves[v.waves][s.hosts[j].zone]
		s.peers[simNames[j]] = s.mutate(p, view, j)
	}
	t := Turn{Self: simNames[i], View: view.common, Digest: view.digest, Peers: s.peers, Before: v.before, Budget: v.allowed}
	if v.waves > 0 && v.hash>>5&1 == 1 { // the rule has to be safe whenever the deadline passes
		t.Overdue = func(node string) bool { return !t.Peers[node].Available }
	}
	if s.without == noTurn && h.turned {
		t.Before = func(a, b string) bool { return v.before(b, a) }
	}
	if s.without == noShare {
		t.Budget = func(int) int { return v.allowed(len(view.common.Roster)) }
	}
	return t
}

// mutate makes of what is known of host j what the rule takes for it without one of its clauses.
func (s *simulation) mutate(p Peer, view *simView, j int) Peer {
	switch s.without {
	case noWord:
		if p.Failed && view.common.Excluded(simNames[j]) {
			p = Peer{Failed: true}
		}
	case noVouch:
		p.Failed = p.Failed || view.common.Excluded(simNames[j])
	case noAck:
		p.View = view.digest
	case noRoster:
		if p.Version == view.common.Version() && p.View != (Digest{}) {
			p.View = view.digest
		}
	case noStranger:
		if !p.Told {
			p.Told, p.View = true, Digest{1}
		}
	case noRank:
		p.Done = true
	case noOwnWord:
		if p.Failed && p.Told && !p.Placed {
			p.View = view.digest
		}
	case noAhead:
		if p.Version.Generation > view.common.Generation {
			p.Version = view.common.Version()
		}
	case noDeadShare:
		p.Placed = p.Placed && (!p.Failed || p.View == view.digest)
	case noHalt:
		p.Stuck = false
	case noLate:
		p.FailedLate = p.FailedLate && p.View == view.digest
	case noAbsent:
		p.absent = false
	case noLost:
		p.Wave = 0
	case noKeptLost:
		p.Kept = p.Kept && !p.Failed
	case noMajority:
		waitsForWave := p.Wave > 0 && !p.Updating
		if p.Failed && waitsForWave && view.common.Excluded(simNames[j]) {
			p.Version = Version{}
		}
	case noSkip:
		if view.common.Excluded(simNames[j]) {
			p.Home = 0
		}
	}
	return p
}

// ask is the rule, asked by host i.
func (s *simulation) ask(i int) Ruling {
	h, t := s.hosts[i], s.turn(i)
	aside := h.aside || s.isEarly(i) && s.without != noGate
	old := h.runs != s.current(h.common) && h.runs != noPod
	own := SelfState{Placed: s.places(i), Aside: aside, Old: old, Wants: h.available && old && (!h.updating || h.forgot) && !s.isUndecided(i), Stuck: h.stuck}
	own.Wants, own.Old = own.Wants && !h.closed && !h.restoring, old || s.awaitsPod(i)
	own.Unsure = s.without != noDoubt && h.found == StartupState{t.View.Version(), t.View.Roster[t.Self].Number}
	own.LostDisk = h.lostDisk && h.outbid
	memory, said := h.memory, s.mutateAcks(t, h.said)
	switch s.without {
	case noEntry:
		memory.Away, own.Unsure = Digest{}, false
	case noConfirm, noWipe:
		own.LostDisk = false
	}
	if s.without != noStranger {
		r := t.Rule(own, memory, said)
		r.Abstain = r.Abstain && s.without != noAbstain
		return r
	}
	met := t.dropStaleAcks(said)
	for _, p := range t.Peers {
		met.Views = append(slices.Clip(met.Views), p.View)
	}
	r := t.Rule(own, memory, met)
	r.Said = t.Rule(own, memory, said).Said
	return r
}

// mutateAcks returns a host's memory for clause 7 as it is without a part of that clause.
func (s *simulation) mutateAcks(t Turn, said AckedViews) AckedViews {
	switch s.without {
	case noConfirm:
		said = t.dropStaleAcks(said)
	case noRemember:
		said.KnownBy = nil
	case noTag:
		said.KnownBy, said.Rosters = nil, nil
	case noWitness:
		said.KnownBy = slices.DeleteFunc(slices.Clone(t.View.Names), func(node string) bool { return !t.Peers[node].Failed })
	}
	return said
}

// places says whether the DaemonSet is to run on host i.
func (s *simulation) places(i int) bool {
	h := s.hosts[i]
	return h.placed && !h.common.isOut(i) && !s.versions[h.common.version].deleted
}
