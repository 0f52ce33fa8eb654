package daemonset

import (
	"container/heap"
	"testing"
	"time"
)

// wavedFleet is a large fleet that updates in waves. Every host acknowledges each stage through the tree, and host 0 writes the next one.
type wavedFleet struct {
	*largeFleet
	waves   int
	at      []uint   // the stage that each host knows, plus one
	done    []bool   // it runs the new revision
	told    [][]uint // the stage that each host has heard of each other one, plus one; wavedDone is added when that is done
	agreed  []int    // how many hosts have acknowledged the stage that each host knows, as it has heard
	fresh   [][]int  // of whom each host has news to pass on
	digests []Digest // of the view in each stage
	round   time.Duration
}

const wavedDone = 1 << 16

func (f *wavedFleet) waveOf(i int) uint { return uint(i%f.waves + 1) }

func (f *wavedFleet) viewAt(stage uint) Common {
	view := f.view
	view.Stage = Stage{Waves: uint(f.waves), Number: stage}
	return view
}

// enter brings a stage to host i, which passes it on, acknowledges it, and starts if its wave is open.
func (f *wavedFleet) enter(i int, stage uint) {
	if f.at[i] > stage {
		return
	}
	f.at[i], f.agreed[i] = stage+1, 0
	for _, word := range f.told[i] {
		f.agreed[i] += int(oneIf(word%wavedDone == f.at[i]))
	}
	for _, j := range f.around(i) {
		f.send(j, sizeWord, func() { f.enter(j, stage) })
	}
	f.word(i)
}

// word spreads what host i says of itself.
func (f *wavedFleet) word(i int) {
	word := f.at[i]
	if f.done[i] {
		word += wavedDone
	}
	f.spread(i, i, word)
}

// spread is what host i hears of another one, or says of itself. It passes the last words on together.
func (f *wavedFleet) spread(i, about int, word uint) {
	before := f.told[i][about]
	if before >= word {
		return
	}
	f.told[i][about] = word
	f.agreed[i] += int(oneIf(word%wavedDone == f.at[i])) - int(oneIf(before%wavedDone == f.at[i]))
	f.fresh[i] = append(f.fresh[i], about)
	if len(f.fresh[i]) > 1 {
		return
	}
	f.after(batch, i, func() {
		words := make([]uint, len(f.fresh[i]))
		about := f.fresh[i]
		for k, j := range about {
			words[k] = f.told[i][j]
		}
		f.fresh[i] = nil
		for _, j := range f.around(i) {
			f.send(j, sizeWord*len(words), func() { f.hear(j, about, words) })
		}
	})
}

func (f *wavedFleet) hear(i int, about []int, words []uint) {
	for k, j := range about {
		f.spread(i, j, words[k])
	}
	if f.agreed[i] < len(f.hosts) {
		return
	}
	if f.at[i] == 1 {
		f.round = f.now // the first stage ends when the last host knows that all have acknowledged it: see below
		return
	}
	f.start(i)
	if i == 0 {
		f.advance()
	}
}

// turnOf returns what host i knows of the others, in the stage that it knows.
func (f *wavedFleet) turnOf(i int) Turn {
	stage := f.at[i] - 1
	view, peers := f.viewAt(stage), map[string]Peer{}
	for j, word := range f.told[i] {
		p := Peer{Told: word > 0, Version: view.Version(), Placed: true, Available: true, Done: word >= wavedDone, Old: word < wavedDone, Home: f.waveOf(j)}
		if known := word % wavedDone; known > 0 {
			p.View = f.digests[known-1]
			p.Aside = !p.Done && !f.viewAt(known-1).Stage.isOpen(f.waveOf(j))
		}
		peers[f.names[j]] = p
	}
	return Turn{Self: f.names[i], View: view, Digest: f.digests[stage], Peers: peers, Before: forwards, Budget: func(int) int { return f.budget }}
}

// start lets host i take its turn when its wave is open and all others have acknowledged that.
func (f *wavedFleet) start(i int) {
	stage := f.at[i] - 1
	if f.at[i] == 0 || f.done[i] || f.hosts[i].memory.Updating || !f.viewAt(stage).Stage.isOpen(f.waveOf(i)) {
		return
	}
	f.hosts[i].memory.Updating = true
	f.after(exchange, i, func() {
		f.done[i], f.hosts[i].memory.Updating, f.finished = true, false, f.now
		f.word(i)
	})
}

// advance lets host 0 write the next stage by the rule, once all have acknowledged the present one.
func (f *wavedFleet) advance() {
	stage := f.at[0] - 1
	open := f.viewAt(stage).Stage
	for j, word := range f.told[0] {
		if word%wavedDone != f.at[0] || word < wavedDone && open.isOpen(f.waveOf(j)) {
			return
		}
	}
	t := f.turnOf(0)
	next, ok := t.nextStage(t.Peers[f.names[0]], make([]Wave, f.waves), false)
	if !ok {
		return
	}
	f.enter(0, next)
}

// TestThousandHostsInWaves: beside the containers' own time a wave costs two rounds of acknowledgements.
func TestThousandHostsInWaves(t *testing.T) {
	const n, waves = 1000, 10
	f := &wavedFleet{largeFleet: newLargeFleet(n, n/10), waves: waves, at: make([]uint, n), done: make([]bool, n), agreed: make([]int, n), fresh: make([][]int, n)}
	for range n {
		f.told = append(f.told, make([]uint, n))
	}
	for stage := range uint(2 * waves) {
		f.digests = append(f.digests, f.viewAt(stage).Digest())
	}
	for _, begin := range []func(){func() { f.enter(0, 0) }, f.advance} { // the first stage is by itself, to see how long a round takes
		begin()
		for len(f.queue) > 0 {
			e := heap.Pop(&f.queue).(event)
			f.now = e.at
			e.do()
		}
	}
	for i, done := range f.done {
		if !done {
			t.Fatalf("%s, of wave %d, is not done", f.names[i], f.waveOf(i))
		}
	}
	over := (f.finished - f.round - waves*exchange) / waves
	t.Logf("%d hosts in %d waves: %v, the containers' own time %v; a wave takes %v beside that, a round of acknowledgements %v", n, waves, f.finished, waves*exchange, over, f.round)
	if over > 2*f.round {
		t.Errorf("a wave takes %v beside its containers, more than two rounds of acknowledgements, which take %v", over, f.round)
	}
}
