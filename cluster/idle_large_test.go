package cluster

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	goruntime "runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/picketd/picket/cluster/clustertest"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/longtest"
)

// crowd is a host's transport among otherHosts, which answer its pings.
type crowd struct {
	*clustertest.Transport
	rest *intruder
}

func (c crowd) WriteToAddress(b []byte, _ memberlist.Address) (time.Time, error) {
	const number = "\xa5SeqNo" // the first field of a ping and of its answer
	if at := bytes.Index(b, []byte(number)); at >= 0 {
		return c.rest.transport.WriteTo(c.rest.labelled(append([]byte{typeAck, 0x81}, b[at:]...)), c.Address())
	}
	return time.Now(), nil
}

// DialTimeout is what the checks of other hosts' ports use. They find them open.
func (c crowd) DialTimeout(string, time.Duration) (net.Conn, error) {
	near, far := net.Pipe()
	go func() { _, _ = io.Copy(io.Discard, far) }()
	return near, nil
}

// replicates starts the replication of the first of the hosts, with an object and the statuses of each other one. It answers its own calls in
// the others' names, and so serves as many as it makes.
func (h *testHost) replicates(hosts *otherHosts) (stop func()) {
	store, err := OpenStore(h.db, h.name, time.Now)
	hosts.must(err)
	store.SealWith(&Seal{Fleet: "fleet", Auth: h.auth, Permit: func(Signer, string) error { return nil }, Revoked: func(node string, issued int64) bool {
		return h.roster.Refused(node, time.Unix(issued, 0)) || h.roster.Replaced(node, time.Unix(issued, 0))
	}})
	statuses, err := OpenStatuses(h.db, "fleet", h.name, h.auth, h.roster)
	hosts.must(err)
	for i := 1; i < len(hosts.identity); i++ {
		(&share{otherHosts: hosts, store: store}).mergeObject(hosts.object(i))
		_, _, err := statuses.Merge(hosts.statusesOf(i))
		hosts.must(err)
	}
	own := hosts.identity[0]
	listener, err := h.host.Listen(apiPort)
	hosts.must(err)
	peers := NewPeers(PeersConfig{
		Identity: func() *pki.Identity { return own }, Roster: h.roster, Address: h.m.API, Heard: h.m.Heard,
		Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return h.host.Dial(ctx, network, listener.Addr().String())
		},
	})
	r := StartReplication(ReplicationConfig{Node: h.name, Store: store, Statuses: statuses, Membership: h.m, Peers: peers, Log: slog.New(slog.DiscardHandler)})
	server := &http.Server{Handler: r, ErrorLog: log.New(io.Discard, "", 0), TLSConfig: &tls.Config{
		ClientCAs: own.Authorities, ClientAuth: tls.RequireAndVerifyClientCert,
		GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			i, err := strconv.Atoi(strings.TrimPrefix(hello.ServerName, "host-"))
			return &hosts.identity[i].Certificate, err
		},
	}}
	go func() { _ = server.ServeTLS(listener, "", "") }()
	return func() {
		if s := r.Stats(); s.Rounds == 0 || s.FailedCalls+s.Differing > 0 {
			hosts.t.Errorf("the comparisons were not those of a quiet fleet: %+v", s)
		}
		if h := r.Health(); h != (Health{}) {
			hosts.t.Errorf("a quiet fleet has the problems %+v", h)
		}
		r.Close()
		_ = server.Close()
	}
}

// measureIdle returns how many bytes a door allocates in a minute without news. That leaves out its exchanges of states, which become rarer as a
// fleet grows: TestShareOfMeeting has their cost.
func measureIdle(t *testing.T, n int) (allocated uint64) {
	inFleet(t, 66, func(t *testing.T, f *testFleet) {
		hosts, rest := certified(t, n), f.intruder(0)
		f.change = func(c *MembershipConfig) {
			c.Gossip.Transport = crowd{c.Gossip.Transport.(*clustertest.Transport), rest}
			c.Gossip.Join, c.ReapAfter = []string{netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 1, 0, 1}), 9745).String()}, 72*time.Hour
		}
		door := f.addWith("host-00000", hosts.keys(0))
		door.roster.RefuseSigners(func(Signer) error { return nil })
		alive := door.lists(hosts, rest, 1)
		defer door.replicates(hosts)()
		unheard := liveMemory()
		rest.stream(door, alive)
		door.m.handleRemoteState(localState{node: "host-00001", rosterDigest: door.roster.Digest()})
		time.Sleep(20 * time.Minute) // gossip has told of them
		t.Logf("%5d hosts | %.1f MB for the members that it hears", n, (liveMemory()-unheard)/1e6)
		goruntime.KeepAlive(alive)
		const minutes = 20
		var before, after goruntime.MemStats
		debug.FreeOSMemory()
		goruntime.ReadMemStats(&before)
		began := processorTime()
		time.Sleep(minutes * time.Minute)
		used := processorTime() - began
		goruntime.ReadMemStats(&after)
		allocated = (after.TotalAlloc - before.TotalAlloc) / minutes
		t.Logf("%5d hosts | %.3f %% of a core | %d kB allocated in a minute", n, 100*used.Minutes()/minutes, allocated/1000)
		if s := door.m.Stats(); s.Alive != n || s.FalseDeaths > 0 {
			t.Fatalf("the fleet was not quiet: %+v", s)
		}
	})
	return allocated
}

// While nothing happens, a host seldom makes a list of the whole fleet: each of them brings the next garbage collection of its large heap closer.
func TestIdleInALargeFleet(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	defer goruntime.GOMAXPROCS(goruntime.GOMAXPROCS(1)) // else idle processors spin, and the time counts
	few := measureIdle(t, 30)
	for _, n := range fleetSizes(t) {
		n = max(n, 400) // among fewer such lists would not stand out
		if allocated := measureIdle(t, n); allocated > 3*few {
			t.Errorf("%d bytes a minute among %d hosts, %d among 30", allocated, n, few)
		}
	}
}
