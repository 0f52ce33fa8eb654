package models

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
)

// These values add to those of TestChangeModel.
const (
	// What a daemon does during an episode.
	doesExit       axisValue = "exits" // with a code of 128 or more, it is killed
	doesOverflow   axisValue = "exceeds its storage limit"
	doesUnready    axisValue = "is not ready"
	doesBadSamples axisValue = "has bad samples"
	doesNoSamples  axisValue = "has no samples"
	doesOldSamples axisValue = "stops pushing samples"

	editEarlier axisValue = "earlier file"

	// What happens elsewhere, besides amidAgentRestart and amidReboot.
	amidClosedWindow  axisValue = "closed window"
	amidNoAnswer      axisValue = "Prometheus is down"
	amidPartialAnswer axisValue = "partial answers"
	amidOutage        axisValue = "outage" // of a backend that the pods of all revisions need

	// What is wrong with one host when the change is written.
	beforeUnready  axisValue = "the old pod is not ready"
	beforeUnstable axisValue = "the old pod has crashed twice"
	beforeBroken   axisValue = "no pod becomes ready on the host"

	// What a pipeline writes periodically during an update.
	repeatsFile       axisValue = "the same file"
	repeatsAnnotation axisValue = "the file with a changing annotation"

	// What the user does after a failure.
	thenNothing   axisValue = "nothing"
	thenUndo      axisValue = "undo"
	thenRevert    axisValue = "the last good file"
	thenRetry     axisValue = "retry"
	thenRetryLate axisValue = "retry in a closed window"
)

const (
	forever = 1000 * time.Hour
	// instant is the length of an episode that hits only one process, and how long a process lives that exits at once.
	instant = 10 * time.Millisecond
	// hold is the soak time Hold.
	hold time.Duration = -1
)

// episode is something that a daemon does count times, for some length of time. at is relative to its first start on the host.
type episode struct {
	does              axisValue
	at, length, every time.Duration
	count             int
	code              int32
}

func (e episode) String() string {
	return fmt.Sprintf("{%s at %s for %s, %d times every %s, code %d}", e.does, e.at, e.length, e.count, e.every, e.code)
}

// stateAt returns whether the episode is active at an age, and the time until that may change.
func (e episode) stateAt(age time.Duration) (active bool, lasts time.Duration) {
	if age < e.at {
		return false, e.at - age
	}
	n := 0
	if e.count > 1 {
		n = min(int((age-e.at)/e.every), e.count-1)
	}
	since := age - e.at - time.Duration(n)*e.every
	switch {
	case since < e.length:
		return true, e.length - since
	case n+1 < e.count:
		return false, e.every - since
	}
	return false, forever
}

// timeline is what the daemon of one revision does on one host. Outside its episodes, it runs, is ready and has good samples.
type timeline []episode

// trialEvent is a cause elsewhere. at is relative to the write.
type trialEvent struct {
	kind       axisValue
	at, length time.Duration
	host       int
	does       axisValue // what all daemons do in an outage
}

func (e trialEvent) String() string {
	return fmt.Sprintf("{%s at %s for %s, %s, %s}", e.kind, e.at, e.length, agenttest.ModelHostName(e.host), e.does)
}

// trialChange is one change of the user, with everything that happens until its update has ended.
type trialChange struct {
	edit       axisValue
	unpullable bool
	timelines  []timeline // by host
	before     trialEvent
	events     []trialEvent
	repeats    axisValue
	period     time.Duration // of repeats
	patience   time.Duration // how long the user watches a held or completed update
	then       axisValue
	transient  bool // the timelines do not apply to a retry
}

// trialSequence is a fleet, the settings of its DaemonSet, and the changes that follow the installation.
type trialSequence struct {
	outsiderWave  string // the value of the outsider's label; "" if there is no outsider
	stopsOutsider bool

	waveOf   []int // by host, from 0; the last wave is len(soaks)
	twoDoors bool
	writer   axisValue

	soaks               []time.Duration
	rollback            bool
	query               string
	hints               bool // Prometheus adds hints to its answers
	deadline            time.Duration
	maxRestarts         int // 0 if it is not set
	maxUnavailable      int
	configFrom          int // the first change with restart-on-config; -1 is the installation
	probe, limit        bool
	protected, inSecret bool

	changes []trialChange
}

func oneIn(r *rand.Rand, n int) bool { return r.IntN(n) == 0 }

// drawTime returns whole seconds from least to most.
func drawTime(r *rand.Rand, least, most time.Duration) time.Duration {
	return (least + time.Duration(r.Int64N(int64(most-least+1)))).Truncate(time.Second)
}

func drawTrialSequence(seed uint64) trialSequence {
	r := rand.New(rand.NewPCG(seed, 1))
	q := trialSequence{
		twoDoors: oneIn(r, 3), writer: drawFrom(r, viaClientSide, viaServerSide), hints: oneIn(r, 4), probe: oneIn(r, 2), limit: oneIn(r, 3),
		deadline: drawFrom(r, 90*time.Second, 2*time.Minute), maxRestarts: drawFrom(r, 0, 0, 0, 1, 2, 3), maxUnavailable: drawFrom(r, 1, 1, 2),
		configFrom: drawFrom(r, -1, -1, 0, 1, 9, 9),
	}
	q.drawWaves(r)
	if seed >= firstTaintedSeed {
		q.outsiderWave = fmt.Sprint(drawFrom(r, q.waveOf...))
		q.stopsOutsider = seed >= firstStopSeed
	}
	isUnprotectedTaint := seed >= firstTaintedSeed && seed%2 == 0
	if seed >= firstProtectedTrial && !isUnprotectedTaint {
		q.protect(r)
	}
	// A good change before a bad one gives the rollback a choice.
	for n, good := range drawFrom(r, []bool{true}, []bool{true}, []bool{false}, []bool{false}, []bool{true, false}, []bool{true, false}, []bool{false, oneIn(r, 2)}) {
		q.changes = append(q.changes, q.drawChange(r, n, good))
	}
	return q
}

// firstProtectedTrial is the first seed whose DaemonSet is protected.
const firstProtectedTrial = 100001

// protect adds protection, with the settings that it implies.
func (q *trialSequence) protect(r *rand.Rand) {
	for len(q.soaks) == 0 {
		q.drawWaves(r)
	}
	q.protected, q.inSecret, q.rollback, q.configFrom = true, oneIn(r, 2), true, -1
	q.maxRestarts = cmp.Or(q.maxRestarts, defaultMaxRestarts)
}

func (q *trialSequence) drawWaves(r *rand.Rand) {
	q.waveOf = drawFrom(r, []int{0, 0, 0}, []int{0, 1, 1}, []int{0, 1, 1}, []int{0, 1, 1}, []int{0, 0, 1}, []int{0, 1, 2}, []int{0, 1, 2, 2})
	waves := slices.Max(q.waveOf)
	r.Shuffle(len(q.waveOf), func(i, j int) { q.waveOf[i], q.waveOf[j] = q.waveOf[j], q.waveOf[i] })
	q.rollback = waves == 0 || !oneIn(r, 4)
	soaks := []time.Duration{hold, time.Minute, time.Minute, 2 * time.Minute, 6 * time.Minute}
	if waves > 0 && oneIn(r, 2) {
		q.query = agenttest.CheckQuery + drawFrom(r, "", " == bool 1", " or vector(1)", " or vector(1)")
		soaks = []time.Duration{hold, 2 * time.Minute, 3 * time.Minute, 4 * time.Minute}
	}
	for range waves {
		q.soaks = append(q.soaks, drawFrom(r, soaks...))
	}
}

// span is the time in which an episode or an event is likely to meet the update.
func (q trialSequence) span() time.Duration {
	if len(q.soaks) == 0 {
		return time.Minute
	}
	return max(q.soaks[0], time.Minute)
}

// drawChange returns the nth change. If it is not good, its timelines are arbitrary, so it may be harmless too.
func (q trialSequence) drawChange(r *rand.Rand, n int, good bool) trialChange {
	c := trialChange{
		edit: editImage, repeats: drawFrom(r, "", "", repeatsFile, repeatsAnnotation), period: drawTime(r, 40*time.Second, 150*time.Second),
		patience: drawFrom(r, 0, 30*time.Second, 150*time.Second), transient: oneIn(r, 2),
		then: drawFrom(r, thenNothing, thenNothing, thenUndo, thenRevert, thenRetry, thenRetryLate),
	}
	if n >= q.configFrom {
		c.edit = drawFrom(r, editImage, editConfigMap, editBoth)
	}
	if n > 0 && n != q.configFrom && oneIn(r, 6) {
		c.edit = editEarlier
	}
	c.unpullable = !good && c.edit != editConfigMap && oneIn(r, 12)
	shared, everywhere := q.drawTimeline(r), oneIn(r, 2)
	for range q.waveOf {
		switch {
		case good, !everywhere && oneIn(r, 2):
			c.timelines = append(c.timelines, q.drawNoise(r))
		case everywhere:
			c.timelines = append(c.timelines, shared)
		default:
			c.timelines = append(c.timelines, q.drawTimeline(r))
		}
	}
	for range drawFrom(r, 0, 1, 1, 2) {
		c.events = append(c.events, q.drawEvent(r))
	}
	if n > 0 && oneIn(r, 2) || oneIn(r, 4) {
		c.before = q.drawBefore(r)
	}
	return c
}

// symptoms returns what the sequence's DaemonSet can notice of a daemon that does not work.
func (q trialSequence) symptoms() axisValues {
	all := axisValues{doesExit}
	if q.probe {
		all = append(all, doesUnready)
	}
	if q.query != "" {
		all = append(all, doesBadSamples)
	}
	return all
}

func (q trialSequence) drawEpisode(r *rand.Rand) episode {
	kinds := q.symptoms()
	if q.limit {
		kinds = append(kinds, doesOverflow)
	}
	if q.query != "" {
		kinds = append(kinds, doesBadSamples, drawFrom(r, doesNoSamples, doesOldSamples))
	}
	e := episode{does: drawFrom(r, kinds...), at: drawTime(r, 3*time.Second, q.span()), length: instant, count: 1}
	switch e.does {
	case doesExit:
		e.code = drawFrom(r, 0, 1+r.Int32N(100), 1+r.Int32N(100), 137, 139)
	case doesOverflow:
	default:
		e.length = drawTime(r, scrapeInterval, briefly)
	}
	return e
}

// drawNoise returns the timeline of a daemon that works: it may start slowly, and have a blip.
func (q trialSequence) drawNoise(r *rand.Rand) (t timeline) {
	if q.probe && oneIn(r, 4) {
		t = append(t, episode{does: doesUnready, length: drawTime(r, time.Second, briefly), count: 1})
	}
	e := q.drawEpisode(r)
	switch r.IntN(8) {
	case 0, 1, 2:
		return t
	case 3:
		if e.does == doesExit && q.maxRestarts == 0 { // until its backend answers
			e.at, e.length = 0, drawTime(r, time.Second, briefly)
		}
	case 4:
		if q.maxRestarts != 1 {
			e.count, e.every = 2, rarely
		}
	}
	return append(t, e)
}

// drawTimeline returns any timeline.
func (q trialSequence) drawTimeline(r *rand.Rand) (t timeline) {
	for range drawFrom(r, 1, 1, 2) {
		e := q.drawEpisode(r)
		short := drawTime(r, 15*time.Second, 45*time.Second)
		gap := drawFrom(r, short, short, drawTime(r, time.Minute, 3*time.Minute), drawTime(r, 310*time.Second, 340*time.Second))
		if e.length > instant && oneIn(r, 2) {
			e.length = drawTime(r, briefly, 75*time.Second)
		}
		e.count, e.every = drawFrom(r, 2, 3, 4, 1000, 1000, 1000), e.length.Truncate(time.Second)+gap
		if oneIn(r, 3) || e.does == doesNoSamples || e.does == doesOldSamples {
			e.at, e.length, e.count = drawFrom(r, 0, 0, e.at), drawFrom(r, forever, forever, gap), 1
		}
		t = append(t, e)
	}
	return t
}

func (q trialSequence) drawEvent(r *rand.Rand) trialEvent {
	kinds := axisValues{amidAgentRestart, amidAgentRestart, amidReboot, amidReboot, amidClosedWindow}
	if len(q.soaks) > 0 {
		kinds = append(kinds, amidOutage)
	}
	if q.query != "" {
		kinds = append(kinds, amidNoAnswer, amidPartialAnswer, amidPartialAnswer)
	}
	e := trialEvent{kind: drawFrom(r, kinds...), at: drawTime(r, settleTime, q.span()), length: drawTime(r, 30*time.Second, 4*time.Minute)}
	switch e.kind {
	case amidAgentRestart, amidReboot:
		e.host, e.length = r.IntN(len(q.waveOf)), drawTime(r, time.Second, briefly)
		e.at = drawFrom(r, e.at, e.at, 3*e.at)
	case amidClosedWindow:
		e.at, e.length = drawFrom(r, 0, e.at), e.length/2
	case amidOutage:
		e.does = drawFrom(r, q.symptoms()...)
	}
	return e
}

// drawBefore returns a fault of one host. A fault that outlasts the old pod needs another host that tries the revision first, and an
// unstable old pod needs to be alone in a wave that soaks. Otherwise nothing could tell the host's fault from that of the revision.
func (q trialSequence) drawBefore(r *rand.Rand) trialEvent {
	e := trialEvent{kind: drawFrom(r, beforeUnready, beforeUnready, beforeUnstable, beforeBroken), host: r.IntN(len(q.waveOf)), length: 2 * q.deadline}
	wave := q.waveOf[e.host]
	last, alone := wave == len(q.soaks), len(q.hostsOf(wave)) == 1
	possible := map[axisValue]bool{beforeUnready: q.probe, beforeUnstable: last || alone, beforeBroken: q.probe && last && wave > 0}
	if !possible[e.kind] {
		return trialEvent{}
	}
	return e
}

func (q trialSequence) hostsOf(wave int) (hosts []int) {
	for host, w := range q.waveOf {
		if w == wave {
			hosts = append(hosts, host)
		}
	}
	return hosts
}
