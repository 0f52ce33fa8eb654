package cluster

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/picketd/picket/internal/pki"
)

// certified returns hosts with certificates of a new authority. The first five are doors.
func certified(t *testing.T, n int) *otherHosts {
	authority, err := pki.NewAuthority("fleet", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return newOtherHosts(t, authority, n)
}

func (s *otherHosts) keys(host int) Authenticator {
	return Certificates(func() *pki.Identity { return s.identity[host] })
}

// lists gives a host the notices of other hosts, from the one with the number first on. It returns a push/pull which says that they are alive.
func (h *testHost) lists(hosts *otherHosts, by *intruder, first int) []byte {
	var states [][]byte
	for i := first; i < len(hosts.identity); i++ {
		notices := hosts.notice(i)
		_, _, err := h.roster.Merge(notices)
		hosts.must(err)
		states = append(states, by.state(notices[0].Node, 1, notices[0].At, aboutNode(h.f.t, notices[0].Node, notices[0].API, 1)))
	}
	return by.pushPull(len(states), 0, states, nil)
}

// sharedChecks has one host of a test check each signature for all: else that is most of the test's time.
type sharedChecks struct {
	Authenticator
	checker Authenticator
	good    *sync.Map // what was checked -> Signer
}

func (s sharedChecks) Whose(credential []byte) (Signer, error) { return s.checker.Whose(credential) }

func (s sharedChecks) Verify(credential, message, signature []byte) (Signer, error) {
	key := string(slices.Concat(credential, message, signature))
	if signer, ok := s.good.Load(key); ok {
		return signer.(Signer), nil
	}
	signer, err := s.checker.Verify(credential, message, signature)
	if err == nil {
		s.good.Store(key, signer)
	}
	return signer, err
}

// A new fleet with one seed starts at once. Virtual time stands still while a host computes, so the lines are about as slow as a processor handles
// exchanges (TestShareOfMeeting): 100 Mbit/s for 5,000 hosts, and a tenth of it for a tenth of them, whose exchanges then take as long.
func TestNewFleetOverSlowLines(t *testing.T) {
	const (
		ratePerHost = 100e6 / 8 / 5000
		fits        = 1500 // the memory for hosts that all know each other grows with the square of their number
	)
	for _, n := range fleetSizes(t) {
		inFleet(t, 62, func(t *testing.T, f *testFleet) {
			f.keyed()
			hosts := certified(t, n)
			checker, good := hosts.keys(0), &sync.Map{}
			for i := range n {
				h := f.addWith(fmt.Sprintf("host-%05d", i), sharedChecks{hosts.keys(i), checker, good}, f.hosts[:min(i, 1)]...)
				h.host.SetRate(ratePerHost * float64(n))
			}
			seed, began := f.hosts[0], time.Now()
			await := func(what string, but int, done func(*testHost) bool) {
				f.within(30*time.Second-time.Since(began), what, func() bool { return len(slices.DeleteFunc(slices.Clone(f.hosts), done)) <= but })
				sent, exchanges := 0, 0
				for _, h := range f.hosts {
					sent, exchanges = sent+h.host.Streamed(), exchanges+int(h.m.Stats().JoinsAnswered)
				}
				t.Logf("%5d hosts | %-17s | %6v | a host has begun %d exchanges and sent %d kB, the seed %d kB",
					n, what, time.Since(began), exchanges/n, sent/n/1000, seed.host.Streamed()/1000)
			}
			await("99 % have joined", n/100, func(h *testHost) bool { return h.m.hasJoined() })
			if n > fits {
				t.Logf("%5d hosts | the rest does not fit into memory", n)
				return
			}
			await("all know all", 0, func(h *testHost) bool {
				return h.m.members.aliveCount() == n && h.roster.Digest() == seed.roster.Digest()
			})
		})
	}
}

// A new host gets to know a fleet of any size from one host of it, in a few exchanges. The test prints what that costs the two together.
func TestShareOfMeeting(t *testing.T) {
	for _, n := range fleetSizes(t) {
		inFleet(t, 65, func(t *testing.T, f *testFleet) {
			f.keyed()
			hosts, rest := certified(t, n), f.intruder(1)
			seed, late := f.addWith("host-00000", hosts.keys(0)), f.addWith("host-00001", hosts.keys(1))
			rest.stream(seed, seed.lists(hosts, rest, 2))
			for _, what := range []string{"the roster comes", "all are heard", "nothing is new", "nothing is new"} {
				began, before := processorTime(), seed.host.Streamed()+late.host.Streamed()
				late.m.joins.pushPull(seed.m.members.ownAddress())
				time.Sleep(50 * time.Millisecond)
				t.Logf("%5d hosts | %-16s | %6.1f ms | %5d kB", n, what, (processorTime()-began).Seconds()*1000, (seed.host.Streamed()+late.host.Streamed()-before)/1000)
			}
			if heard := late.m.members.aliveCount(); heard != n || late.roster.Digest() != seed.roster.Digest() {
				t.Errorf("it hears %d hosts of %d, and has %d in its roster", heard, n, len(late.roster.All()))
			}
		})
	}
}
