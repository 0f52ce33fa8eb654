package agent_test

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	goruntime "runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// What one agent keeps of a large fleet, and what each piece of news costs it. The other hosts are only what they say, signed.

// otherHosts are the other hosts.
type otherHosts struct {
	t         *testing.T
	fleet     string
	authority *pki.Authority
	names     []string
	trusted   *x509.CertPool
	pairs     []pki.Pair    // not parsed: the collector would read thousands of certificates again and again, at this host's cost
	now       *pki.Identity // who signs
	scratch   *bbolt.DB     // the disk of the one who signs
}

func newOtherHosts(t *testing.T, fleet string, n int) *otherHosts {
	t.Helper()
	o := &otherHosts{t: t, fleet: fleet}
	var err error
	o.authority, _, err = pki.InitFleet(t.TempDir(), "picket", fleetlevel.Known, time.Now())
	o.must(err)
	o.trusted = x509.NewCertPool()
	o.trusted.AppendCertsFromPEM(o.authority.CertificatePEM())
	o.scratch, err = bbolt.Open(filepath.Join(t.TempDir(), "scratch.db"), 0o600, &bbolt.Options{NoSync: true, NoFreelistSync: true})
	o.must(err)
	t.Cleanup(func() { _ = o.scratch.Close() })
	for i := range n {
		name := fmt.Sprintf("%c-%04d", "az"[i%2], i) // half of them have their turn before host-01
		pair, err := o.authority.IssueHost(pki.Host{Node: name, Door: i < 5}, time.Now())
		o.must(err)
		o.names, o.pairs = append(o.names, name), append(o.pairs, pair)
	}
	return o
}

func (o *otherHosts) must(err error) {
	o.t.Helper()
	if err != nil {
		o.t.Fatal(err)
	}
}

// voice is one of them while it speaks: its disk is empty at first.
func (o *otherHosts) voice(i int) (auth cluster.Authenticator, roster *cluster.Roster, notice cluster.Notice) {
	cert, err := tls.X509KeyPair(o.pairs[i].Cert, o.pairs[i].Key)
	o.must(err)
	o.now = &pki.Identity{Certificate: cert, Authorities: o.trusted}
	o.must(o.scratch.Update(func(tx *bbolt.Tx) error {
		var buckets []string
		_ = tx.ForEach(func(name []byte, _ *bbolt.Bucket) error { buckets = append(buckets, string(name)); return nil })
		for _, name := range buckets {
			if err := tx.DeleteBucket([]byte(name)); err != nil {
				return err
			}
		}
		return nil
	}))
	auth = cluster.Certificates(func() *pki.Identity { return o.now })
	roster, err = cluster.OpenRoster(o.scratch, o.fleet, auth)
	o.must(err)
	notice, err = roster.Say(o.names[i], cluster.RosterMember)
	o.must(err)
	return auth, roster, notice
}

// report is the object in which a host describes itself.
func (o *otherHosts) report(i int, like nodes.Report) []cluster.Object {
	auth, _, _ := o.voice(i)
	store, err := cluster.OpenStore(o.scratch, o.names[i], time.Now)
	o.must(err)
	store.SealWith(&cluster.Seal{Fleet: o.fleet, Auth: auth, Permit: fleet.CheckPermitted})
	like.Addresses = nodes.Addresses(fmt.Sprintf("10.1.%d.%d", i>>8, i&255), o.names[i])
	w, err := like.Write(o.names[i])
	o.must(err)
	stored, err := store.PutAll([]cluster.Write{w})
	o.must(err)
	return stored
}

// statuses are what a host says of units, round after round: the later ones replace the earlier ones. Those of the first round are signed
// together, too.
func (o *otherHosts) statuses(i, rounds int, say func(round int, say func(unit string, body []byte))) []cluster.Status {
	auth, roster, _ := o.voice(i)
	s, err := cluster.OpenStatuses(o.scratch, o.fleet, o.names[i], auth, roster)
	o.must(err)
	var said []cluster.Status
	for round := range rounds {
		say(round, func(unit string, body []byte) {
			st, _, err := s.Say(unit, body)
			o.must(err)
			said = append(said, st)
		})
		if round > 0 {
			continue
		}
		_, _, err = s.SignDue(time.Now())
		o.must(err)
		together, _, err := s.SignDue(time.Now().Add(time.Hour))
		o.must(err)
		said = append(said, together)
	}
	return said
}

// spoken are a host's statuses, most of them in one piece: the collector would read a hundred thousand again and again, at this host's cost.
type spoken struct {
	single   []byte
	together cluster.Status
}

func speak(list []cluster.Status) (s spoken) {
	last := len(list) - 1
	s.together = list[last]
	for _, st := range list[:last] {
		for _, field := range []string{st.Unit, string(st.Body), string(st.Signature)} {
			s.single = append(append(s.single, byte(len(field))), field...)
		}
		s.single = binary.BigEndian.AppendUint64(s.single, st.Sequence)
	}
	return s
}

func (s spoken) statuses() (list []cluster.Status) {
	rest := s.single
	next := func(n int) (field []byte) {
		field, rest = rest[:n:n], rest[n:]
		return field
	}
	for len(rest) > 0 {
		st := cluster.Status{Node: s.together.Node}
		st.Unit = string(next(int(next(1)[0])))
		st.Body = next(int(next(1)[0]))
		st.Signature = next(int(next(1)[0]))
		st.Sequence = binary.BigEndian.Uint64(next(8))
		list = append(list, st)
	}
	return append(list, s.together)
}

// hostShare is one agent among them.
type hostShare struct {
	*agenttest.Host
	*otherHosts
	plans int
	costs map[string]time.Duration // of the steps
	sets  []types.NamespacedName
	turns *turns

	manifest  func(image string) string // of a DaemonSet named web
	overrides int                       // in that manifest
}

// Steps that are compared.
const (
	aSignature   = "one signature is checked"
	aStatus      = "a container of another host was restarted"
	anIdleMinute = "a minute without news"
)

// figures are what TestShareOfAFleet compares.
type figures struct {
	live          float64 // MB
	status, loss  int     // plans for a status that concerns no update, and for a lost host
	acknowledging int     // plans for a status in an update
	costs         map[string]time.Duration
}

// newHostShare starts an agent with a number of DaemonSets. The other hosts have said nothing yet. The caller stops it.
func newHostShare(t *testing.T, hosts, sets int, configure ...func(*hostShare)) *hostShare {
	h := agenttest.NewHost(t)
	s := &hostShare{Host: h, otherHosts: newOtherHosts(t, agent.DefaultFleet, hosts-1), costs: map[string]time.Duration{}}
	own, err := s.authority.IssueHost(pki.Host{Node: "host-01", Door: true}, time.Now())
	s.must(err)
	s.must(pki.HostKit{CA: s.authority.TrustedPEM(), Pair: own}.Write(h.Config.API.PKI, true))
	s.boot()
	s.inLoop(func() {
		_, err = h.Loop.Fleet.Roster.Say("host-01", cluster.RosterMember)
		s.must(err)
		h.Loop.Rollout.ObservePlan = func(time.Duration) { s.plans++ }
	})
	s.manifest = func(image string) string { return agenttest.WebOf(image, "") }
	for _, c := range configure {
		c(s)
	}
	for i := range sets {
		name := fmt.Sprintf("agent-%02d", i)
		s.sets = append(s.sets, types.NamespacedName{Namespace: "default", Name: name})
		h.Apply(strings.ReplaceAll(s.manifest("busybox:1"), "web", name))
	}
	h.After(time.Minute)
	return s
}

// boot starts only the loop: the test measures it alone, and gossip would declare the generated hosts failed.
func (s *hostShare) boot() {
	cfg, log := s.Config, slog.New(slog.NewTextHandler(s.Host.T.Output(), &slog.HandlerOptions{Level: s.Level}))
	s.must(os.MkdirAll(agent.DataDir(cfg.DataDir).PodsDir(), 0o700))
	trust, err := agent.NewTrust(cfg, log)
	s.must(err)
	db, err := agent.OpenStateFile(&cfg, trust)
	s.must(err)
	db.NoSync = true
	f, err := agent.OpenFleet(cfg, log, db, trust.Identity, time.Now)
	s.must(err)
	f.Peers = cluster.NewPeers(cluster.PeersConfig{Identity: f.Identity, Roster: f.Roster, Address: func(string) (string, bool) { return "", false }})
	s.Loop, err = agent.NewLoop(cfg, log, db, s.Fake, f)
	s.must(err)
	s.Loop.LeastWork = s.LeastWork
	ctx, cancel := context.WithCancel(context.Background())
	go s.Loop.Run(ctx)
	s.Stop = func() {
		cancel()
		<-s.Loop.Stopped
		s.must(db.Close())
	}
	s.Quiet()
}

// measureShare measures what the steps cost, or how long the loop's turns take in them. For the turns the loop has a thread of its own, and to
// change between threads costs up to a fifth of a step.
func measureShare(t *testing.T, hosts, sets int, inTurns bool, configure ...func(*hostShare)) (f figures) {
	simtest.Run(t, func(t *testing.T) {
		s := newHostShare(t, hosts, sets, configure...)
		s.turns = &turns{own: inTurns}
		defer func() { s.Stop() }() // of the last start
		f.costs = s.costs
		s.measure(&f)
	})
	return f
}

// inLoop runs f between two turns of the loop, and lets all that follows happen.
func (s *hostShare) inLoop(f func()) {
	s.must(s.Do(func() error { f(); return nil }))
}

// turns measures the loop's turns by the time of the processor. The loop's own clock runs on while it works, as on a real host.
type turns struct {
	own         bool // the loop has its own thread; otherwise only its clock runs on
	last, began time.Duration
	ended       int64 // LastRound
	took        []time.Duration
}

// print prints how long the turns took that have ended since the last call.
func (w *turns) print(s *hostShare, what string) {
	if !w.own {
		return
	}
	s.inLoop(func() {})
	took, all := w.took, time.Duration(0)
	w.took = nil
	slices.Sort(took)
	for _, t := range took {
		all += t
	}
	s.Host.T.Logf("%5d hosts | the loop: %-52s | %9.3f ms | %d turns; 99 of 100 take up to %.1f ms, the longest %.1f ms", len(s.names)+1, what,
		all.Seconds()*1000, len(took), took[len(took)*99/100].Seconds()*1000, took[len(took)-1].Seconds()*1000)
}

// watch begins to measure the turns.
func (w *turns) watch(s *hostShare) {
	s.inLoop(func() {
		used := agenttest.ProcessorTime
		if w.own {
			goruntime.LockOSThread()
			used = threadTime
		}
		w.last, w.ended = used(), s.Loop.LastRound.Load()
		w.began, w.took = w.last, nil
		s.Loop.Now = func() time.Time {
			used := used()
			if ended := s.Loop.LastRound.Load(); ended != w.ended { // a turn ended with the last call
				w.took = append(w.took, w.last-w.began)
				w.began, w.ended = w.last, ended
			}
			w.last = used
			return time.Now().Add(used)
		}
	})
}

// release ends that. The loop's clock does not go back.
func (w *turns) release(s *hostShare) {
	s.inLoop(func() {
		if w.own {
			goruntime.UnlockOSThread()
		}
		s.Loop.Now = func() time.Time { return time.Now().Add(w.last) }
	})
}

// threadTime is what this thread has used.
func threadTime() time.Duration {
	var used unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &used)
	return time.Duration(used.Nano())
}

// step prints what f costs this host, by the processor's time.
func (s *hostShare) step(what string, times int, f func(i int)) (plans int) {
	s.Host.T.Helper()
	debug.FreeOSMemory() // this host neither collects what the test has made nor gets that memory for nothing
	planned, began := s.plans, agenttest.ProcessorTime()
	for i := range times {
		f(i)
		s.Quiet()
	}
	s.costs[what] = (agenttest.ProcessorTime() - began) / time.Duration(max(times, 1))
	s.Host.T.Logf("%5d hosts | %-62s | %9.3f ms | %d plans", len(s.names)+1, what, s.costs[what].Seconds()*1000, s.plans-planned)
	return s.plans - planned
}

// meet has all others appear.
func (s *hostShare) meet(notices []cluster.Notice, reports []cluster.Object) {
	l := s.Loop
	_, _, err := l.Fleet.Roster.Merge(notices)
	s.must(err)
	_, _, err = l.Store.MergeAll(reports)
	s.must(err)
	s.inLoop(func() {
		for _, name := range s.names {
			s.appear(name, true)
		}
		l.Hosts.PublishChanges()
		l.Hosts.ReadRoster()
		l.Specs.InvalidateViews(false)
	})
}

// hear has statuses arrive.
func (s *hostShare) hear(list ...cluster.Status) {
	_, refused, err := s.Loop.Fleet.Statuses.Merge(list)
	s.must(err)
	if refused != (cluster.StatusRefusals{}) {
		s.Host.T.Fatal(refused)
	}
}

func (s *hostShare) hearAll(all []spoken) {
	for _, said := range all {
		s.hear(said.statuses()...)
	}
}

// signatures returns checks of signatures, each with a key of its own, as statuses have.
func (s *hostShare) signatures(n int) (check []func()) {
	for range n {
		public, private, err := ed25519.GenerateKey(nil)
		s.must(err)
		message := make([]byte, 150)
		signature := ed25519.Sign(private, message)
		check = append(check, func() { ed25519.Verify(public, message, signature) })
	}
	return check
}

func (s *hostShare) measure(f *figures) {
	l := s.Loop
	var notices []cluster.Notice
	var reports []cluster.Object
	for i := range s.names {
		_, _, notice := s.voice(i)
		notices, reports = append(notices, notice), append(reports, s.report(i, l.Node.Report)...)
	}
	s.turns.watch(s)
	s.step("it takes in the roster and what all hosts are", 1, func(int) { s.meet(notices, reports) })
	s.turns.print(s, "it takes in the roster and what all hosts are")
	notices, reports = nil, nil
	said := func(i int, restarts int32) func(set int) []byte {
		uid := uuid.NewSHA1(uuid.Nil, []byte(s.names[i]))
		return func(set int) []byte {
			own := l.Specs.Entries[s.sets[set]].OwnStatus
			uid[0] = byte(set)
			own.PodUID, own.Restarts = types.UID(uid.String()), restarts
			if s.overrides > 0 {
				own.Override = uint8(1 + i%s.overrides)
			}
			return own.Encode()
		}
	}
	few := min(100, len(s.names)/2)
	later := map[int][]cluster.Status{}
	all := make([]spoken, len(s.names))
	for i := range s.names {
		list := s.statuses(i, 3, func(round int, say func(string, []byte)) {
			switch {
			case round == 0:
				say(nodes.StatusUnit, nodes.Status{ContainerdUp: true, Since: time.Now()}.Encode())
				for set := range s.sets {
					say(s.sets[set].String(), said(i, 0)(set))
				}
			case i < few:
				say(s.sets[3].String(), said(i, int32(round))(3))
			}
		})
		if i < few {
			later[i], list = slices.Clone(list[len(s.sets)+2:]), list[:len(s.sets)+2]
		}
		all[i] = speak(list)
	}
	s.pairs = nil // the other hosts' keys are not this one's memory
	s.step("it takes in all statuses", 1, func(int) { s.hearAll(all) })
	s.turns.print(s, "it takes in all statuses")
	s.restart(all)
	l = s.Loop
	all = nil
	s.After(time.Minute)
	for _, set := range s.sets {
		if got := s.DaemonSet(set.Name).Status; int(got.NumberAvailable) != len(s.names)+1 {
			s.Host.T.Fatalf("%s has %d available pods: %+v", set.Name, got.NumberAvailable, got.Conditions)
		}
	}
	var m goruntime.MemStats
	goruntime.GC()
	goruntime.GC()
	goruntime.ReadMemStats(&m)
	f.live = float64(m.HeapAlloc) / 1e6
	s.Host.T.Logf("%5d hosts | live heap: %.1f MB", len(s.names)+1, f.live)

	s.step(anIdleMinute, 20, func(int) { time.Sleep(time.Minute) })
	s.step("a request that asks nothing", 3000, func(int) { s.inLoop(func() {}) })
	signed := s.signatures(few)
	s.step(aSignature, few, func(i int) { signed[i]() })
	f.status = s.step(aStatus, few, func(i int) { s.hear(later[i][0]) })
	lost := min(few, 20)
	f.loss = s.step("another host is lost", lost, func(i int) { s.inLoop(func() { s.appear(s.names[i], false) }) })
	s.step("it is back", lost, func(i int) { s.inLoop(func() { s.appear(s.names[i], true) }) })
	s.step("a DaemonSet is updated", 1, func(int) { s.Apply(strings.ReplaceAll(s.manifest("busybox:2"), "web", s.sets[3].Name)) })
	f.acknowledging = s.step("another host says something of it", few, func(i int) {
		s.hear(later[i][1])
		s.After(50 * time.Millisecond) // plans are batched, see core.BatchPause
	})
	plan := func(set int) func(int) { return func(int) { s.inLoop(l.Specs.Entries[s.sets[set]].MarkDirty) } }
	s.step("a plan during that update", few, plan(3))
	s.step("a plan of another DaemonSet", 30*few, plan(0))
}

// restart starts the agent again. It has the roster and what all hosts are on its disk, and hears all statuses anew.
func (s *hostShare) restart(all []spoken) {
	s.turns.release(s)
	s.Stop()
	s.step("it starts again and takes in all statuses", 1, func(int) {
		s.boot()
		s.turns.watch(s) // the loop paces itself by its clock
		s.inLoop(func() {
			for _, name := range s.names {
				s.appear(name, true)
			}
		})
		s.hearAll(all)
	})
	s.turns.print(s, "it starts again and takes in all statuses")
	s.turns.release(s)
	s.inLoop(func() { s.Loop.Rollout.ObservePlan = func(time.Duration) { s.plans++ } })
}

// appear makes another host alive, or lost, for the loop.
func (s *hostShare) appear(name string, alive bool) {
	l := s.Loop
	was := l.Hosts.Members[name]
	is := hosts.Member{Listed: true, Alive: alive, Since: time.Now()}
	l.Hosts.Members[name] = is
	l.Hosts.EverAlive[name] = true
	news := l.Hosts.PendingChangeOf(name)
	news.Moved, news.Was = true, was
}

// Most of a fleet's news concerns no update. It costs no plan, whatever the fleet's size, and memory grows with the fleet, not faster.
func TestShareOfAFleet(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	if !simtest.InOwnProcess(t) {
		return
	}
	sizes, sets := []int{20, 200}, 5
	if n := agenttest.FleetSize(t, 0); n > 0 {
		sizes, sets = []int{n / 10, n}, 20
	}
	defer debug.SetGCPercent(debug.SetGCPercent(50))    // as in picketd
	defer goruntime.GOMAXPROCS(goruntime.GOMAXPROCS(1)) // else the garbage collector also works on idle processors, and the time counts
	measureShare(t, sizes[1], sets, true)
	alone := measureShare(t, 2, sets, false)
	small, large := measureShare(t, sizes[0], sets, false), measureShare(t, sizes[1], sets, false)
	for _, f := range []figures{small, large} {
		if f.status != 0 || f.loss != 0 {
			t.Errorf("statuses that concern no update cost %d plans, lost hosts %d", f.status, f.loss)
		}
		if f.acknowledging == 0 {
			t.Error("statuses in an update cost no plan: nothing is measured")
		}
	}
	for _, what := range slices.Sorted(maps.Keys(large.costs)) {
		t.Logf("%d hosts cost %4.1f times as much as %d: %s", sizes[1], float64(large.costs[what])/float64(small.costs[what]), sizes[0], what)
	}
	t.Logf("a status costs %.1f times as much as the check of its signature", float64(large.costs[aStatus])/float64(large.costs[aSignature]))
	t.Logf("without news it takes %.3f %% of a core, alone %.3f %%", 100*large.costs[anIdleMinute].Minutes(), 100*alone.costs[anIdleMinute].Minutes())
	if large.live-alone.live > 11*(small.live-alone.live)+1 {
		t.Errorf("%.1f MB in a fleet of %d, %.1f MB in one of %d", small.live, sizes[0], large.live, sizes[1])
	}
}
