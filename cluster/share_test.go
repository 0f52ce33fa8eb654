package cluster

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	goruntime "runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/picketd/picket/cluster/clustertest"
	"github.com/picketd/picket/cluster/internal/wire"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// share is what one host keeps of a fleet: the roster, what each host says of itself in an object and in statuses.
type share struct {
	*otherHosts
	looked   atomic.Int64 // how often a certificate was looked at
	roster   *Roster
	store    *Store
	statuses *Statuses
}

// otherHosts are hosts of which there is nothing but what they say.
type otherHosts struct {
	t         testing.TB
	identity  []*pki.Identity
	sequences uint64
}

const (
	daemonSets = 20
	reportSize = 900 // bytes that a host says of itself in an object
	statusSize = 70
)

// counting counts the certificates that are looked at.
type counting struct {
	*certificates
	n *atomic.Int64
}

func (c counting) Verify(credential, message, signature []byte) (Signer, error) {
	c.n.Add(1)
	return c.certificates.Verify(credential, message, signature)
}

func (c counting) Whose(credential []byte) (Signer, error) {
	c.n.Add(1)
	return c.certificates.Whose(credential)
}

func (s *otherHosts) must(err error) {
	if err != nil {
		s.t.Helper()
		s.t.Fatal(err)
	}
}

func newOtherHosts(t testing.TB, authority *pki.Authority, hosts int) *otherHosts {
	s := &otherHosts{t: t}
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(authority.CertificatePEM())
	for i := range hosts {
		pair, err := authority.IssueHost(pki.Host{Node: fmt.Sprintf("host-%05d", i), Door: i < 5}, time.Now())
		s.must(err)
		cert, err := tls.X509KeyPair(pair.Cert, pair.Key)
		s.must(err)
		s.identity = append(s.identity, &pki.Identity{Certificate: cert, Authorities: pool})
	}
	return s
}

func newShare(t *testing.T, hosts int) *share {
	authority, err := pki.NewAuthority("fleet", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	s := &share{otherHosts: newOtherHosts(t, authority, hosts)}
	db, _, err := OpenDB(filepath.Join(t.TempDir(), "state.db"))
	s.must(err)
	t.Cleanup(func() { _ = db.Close() })
	auth := counting{Certificates(func() *pki.Identity { return s.identity[0] }).(*certificates), &s.looked}
	s.roster, err = OpenRoster(db, "fleet", auth)
	s.must(err)
	s.store, err = OpenStore(db, "host-00000", time.Now)
	s.must(err)
	s.store.SealWith(&Seal{Fleet: "fleet", Auth: auth, Permit: func(Signer, string) error { return nil }})
	s.statuses, err = OpenStatuses(db, "fleet", "host-00000", auth, s.roster)
	s.must(err)
	return s
}

// signAs signs like another host.
func (s *otherHosts) signAs(host int, message func(Signer, []byte) []byte) []byte {
	signature, err := Certificates(func() *pki.Identity { return s.identity[host] }).Sign(message)
	s.must(err)
	return signature
}

// notice returns a new notice of a host, as it comes over the network.
func (s *otherHosts) notice(host int) []Notice {
	s.sequences++
	n := Notice{Entry: s.sequences, At: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 1, byte(host >> 8), byte(host)}), 9745), API: fmt.Sprintf("10.1.%d.%d:9746", host>>8, host&255)}
	n.Signature = s.signAs(host, func(self Signer, credential []byte) []byte {
		n.Node, n.By, n.Fingerprint, n.Issued, n.Credential = self.Node, self.Node, self.Fingerprint, self.Issued, credential
		return n.signedMessage("fleet")
	})
	list, _, err := decodeNotices(encodeNotice(n))
	s.must(err)
	return list
}

func (s *otherHosts) object(host int) []wire.Record {
	s.sequences++
	o := nextVersion(Object{Deleted: true}, Write{Key: fmt.Sprintf("Host//host-%05d", host), Body: []byte(strings.Repeat("x", reportSize)), Hash: hashOf("x")})
	o.Version.Generation, o.Time = s.sequences, recordTime(time.Now())
	o.Signature = s.signAs(host, func(self Signer, credential []byte) []byte {
		o.Origin, o.Credential = self.Node, credential
		return o.signedMessage("fleet")
	})
	return []wire.Record{{Set: setObjects, Key: o.Key, Data: encode(o)}}
}

func (s *share) mergeObject(list []wire.Record) {
	if m := (objectReplica{s.store}).merge("host-00001", list, 1); m.err != nil || len(m.changed) != len(list) {
		s.t.Fatal(m)
	}
}

// status returns a new status of a host. Each body is different, as times and names of pods are.
func (s *otherHosts) status(host, set int) Status {
	s.sequences++
	st := Status{Unit: fmt.Sprintf("default/agent-%02d", set), Sequence: s.sequences, Body: make([]byte, statusSize)}
	binary.BigEndian.PutUint64(st.Body, rand.Uint64())
	st.Signature = s.signAs(host, func(self Signer, _ []byte) []byte {
		st.Node = self.Node
		return st.signedMessage("fleet")
	})
	st, err := decodeStatus(st.encode())
	s.must(err)
	return st
}

// statusesOf returns statuses for all DaemonSets, signed together.
func (s *otherHosts) statusesOf(host int) (list []Status) {
	for set := range daemonSets {
		list = append(list, s.status(host, set))
	}
	hash, _, _ := new(Statuses).jointHash("", signedOf(list))
	s.sequences++
	joint := Status{Node: list[0].Node, Unit: jointUnit, Sequence: s.sequences, extension: hash[:]}
	joint.Signature = s.signAs(host, func(Signer, []byte) []byte { return joint.signedMessage("fleet") })
	return append(list, joint)
}

// refresh is what the replication does after a change of the roster or of a set.
func (s *share) refresh(moved *changedHosts) {
	nodes := moved.drain()
	s.statuses.refreshTree(maps.Keys(nodes))
	s.store.refreshTree(nodes)
	sets := replicas{objectReplica{s.store}, statusReplica{s.statuses}}
	sets.digest()
}

// figures are what a fleet of a size costs one host.
type figures struct {
	heap float64            // bytes
	news map[string]float64 // bytes allocated, and certificates looked at, for one piece of news
}

func processorUsed() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

func liveMemory() float64 {
	goruntime.GC()
	goruntime.GC()
	var m goruntime.MemStats
	goruntime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}

func allocatedMemory() float64 {
	var m goruntime.MemStats
	goruntime.ReadMemStats(&m)
	return float64(m.TotalAlloc)
}

func measureShare(t *testing.T, hosts int) figures {
	s := newShare(t, hosts)
	f := figures{news: map[string]float64{}}
	moved := s.roster.watch()
	before := liveMemory()
	note := func(what string, took time.Duration) {
		live := liveMemory()
		t.Logf("%5d hosts | %-44s | %8.1f ms | %7.0f kB live", hosts, what, took.Seconds()*1000, (live-before)/1024)
	}
	fill := func(what string, take func(host int) func()) {
		var took time.Duration
		for host := range hosts {
			merge := take(host)
			began := processorUsed()
			merge()
			took += processorUsed() - began
		}
		note(what, took)
	}
	fill("roster", func(host int) func() {
		list := s.notice(host)
		return func() { _, _, err := s.roster.Merge(list); s.must(err) }
	})
	fill("an object of each host", func(host int) func() {
		list := s.object(host)
		return func() { s.mergeObject(list) }
	})
	fill("statuses", func(host int) func() {
		list := s.statusesOf(host)
		return func() { _, _, err := s.statuses.Merge(list); s.must(err); s.statuses.TakeNews() }
	})
	s.refresh(moved)
	live := liveMemory()
	f.heap = live - before
	for what, news := range map[string]func(host int) func(){
		"a notice": func(host int) func() {
			list := s.notice(host)
			return func() { _, _, err := s.roster.Merge(list); s.must(err) }
		},
		"an object": func(host int) func() {
			list := s.object(host)
			return func() { s.mergeObject(list) }
		},
		"a status": func(host int) func() {
			list := []Status{s.status(host, 3)}
			return func() { _, _, err := s.statuses.Merge(list); s.must(err); s.statuses.TakeNews() }
		},
	} {
		const times = 50
		var merges []func()
		for i := range times {
			merges = append(merges, news(1+i%(hosts-1)))
		}
		allocatedBefore, lookedBefore, began := allocatedMemory(), s.looked.Load(), processorUsed()
		for _, merge := range merges {
			merge()
			s.refresh(moved)
		}
		took, allocated, looked := processorUsed()-began, allocatedMemory()-allocatedBefore, float64(s.looked.Load()-lookedBefore)
		f.news[what+", bytes"], f.news[what+", certificates"] = allocated/times, looked/times
		t.Logf("%5d hosts | one is new: %-32s | %8.3f ms | %7.1f kB allocated | %.1f certificates looked at", hosts, what, took.Seconds()*1000/times, allocated/times/1024, looked/times)
	}
	one := s.status(1, 1)
	var names []string
	for _, standing := range s.roster.All() {
		names = append(names, standing.Node)
	}
	if n := testing.AllocsPerRun(100, func() { s.statuses.Get(names[hosts-1], "default/agent-07") }); n > 0 {
		t.Errorf("reading a status allocates %f times", n)
	}
	credential, _ := s.roster.credentialOf(one.Node)
	for what, recheck := range map[string]func(){
		"one signature, for comparison": func() {
			_, err := s.statuses.auth.Verify(credential, one.signedMessage("fleet"), one.Signature)
			s.must(err)
		},
		"a status of every host is read": func() {
			for _, name := range names[1:] { // without this host
				if st, ok := s.statuses.Get(name, "default/agent-07"); !ok || len(st.Body) != statusSize {
					t.Fatalf("%+v", st)
				}
			}
		},
		"recheck of all objects": func() { s.store.refreshTree(nil) }, "orphans": func() { s.store.Orphans() }, "digest of the roster": func() {
			s.must(func() error { _, _, err := s.roster.Merge(s.notice(1)); return err }())
			s.roster.Digest()
		},
	} {
		began := processorUsed()
		for range 10 {
			recheck()
		}
		t.Logf("%5d hosts | %-44s | %8.3f ms", hosts, what, (processorUsed()-began).Seconds()*100)
	}
	goruntime.KeepAlive(s)
	return f
}

// TestShareOfAFleet holds what one host keeps of a fleet, and what one piece of news costs it. PICKET_HOSTS=500,5000 prints the figures of
// large fleets.
func TestShareOfAFleet(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	if !simtest.InOwnProcess(t) {
		return
	}
	if list, ok := os.LookupEnv("PICKET_HOSTS"); ok {
		for size := range strings.SplitSeq(list, ",") {
			hosts, err := strconv.Atoi(size)
			if err != nil {
				t.Fatal(err)
			}
			measureShare(t, hosts)
		}
		return
	}
	small, large := measureShare(t, 30), measureShare(t, 300)
	if large.heap > 15*small.heap { // ten times the hosts, and tables that grow in steps
		t.Errorf("300 hosts need %.0f bytes of memory, 30 need %.0f", large.heap, small.heap)
	}
	for what, cost := range large.news {
		if cost > 2*small.news[what] {
			t.Errorf("%s: %.0f for 300 hosts, %.0f for 30", what, cost, small.news[what])
		}
	}
}

// A host that starts in a large fleet checks about one signature of each host. It does not push on what it fetches: others have it.
func TestStartInALargeFleet(t *testing.T) {
	hosts := 150
	if list, ok := os.LookupEnv("PICKET_HOSTS"); ok {
		hosts, _ = strconv.Atoi(strings.Split(list, ",")[0])
	}
	withAgents(t, 1, clustertest.Faults{}, func(t *testing.T, f *agents) {
		others := newOtherHosts(t, f.authority, hosts)
		there := []*agent{f.add("a", true)}
		there = append(there, f.add("b", true, there[0]))
		f.within(time.Minute, "both meet", f.met)
		for host := range hosts {
			notices, statuses := others.notice(host), others.statusesOf(host)
			for _, a := range there {
				_, _, err := a.roster.Merge(notices)
				others.must(err)
				_, _, err = a.statuses.Merge(statuses)
				others.must(err)
			}
		}
		f.within(time.Minute, "both agree", func() bool { return alike(there) })
		began := processorUsed()
		late := f.add("late", false, there...)
		f.within(5*time.Minute, "it has everything", func() bool { return f.met() && alike(f.list) })
		t.Logf("%d hosts: %d signatures of statuses checked, %d bytes sent, %.0f ms of processor for all three", hosts, late.checked.Load(), late.r.Stats().BytesSent, (processorUsed()-began).Seconds()*1000)
		if checked, most := late.checked.Load(), int64(hosts+hosts/2); checked > most {
			t.Errorf("%d signatures are checked; %d hosts have %d statuses", checked, hosts, hosts*(daemonSets+1))
		}
		if sent := late.r.Stats().BytesSent; sent > uint64(hosts*daemonSets*100) {
			t.Errorf("%d bytes are sent", sent)
		}
	})
}
