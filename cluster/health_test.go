package cluster

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/cluster/clustertest"
	"github.com/picketd/picket/internal/testkit/longtest"
)

func TestAHostThatRefusesObjectsIsOutdated(t *testing.T) {
	withAgents(t, 1, lossless, func(t *testing.T, f *agents) {
		list := f.addMany(3)
		repaired := make(chan struct{})
		f.permit = func(Signer, string) error {
			select {
			case <-repaired:
				return nil
			default:
				return &NotPermittedError{Reason: "not today"}
			}
		}
		picky := f.add("picky", true, list[0])
		f.within(settles, "they meet", f.met)
		list[0].mustPut("Secret/default/login", "v1")
		time.Sleep(time.Minute)
		for range 60 {
			if got := picky.r.Health().Outdated; !strings.Contains(got, `"Secret/default/login"`) || !strings.Contains(got, "not today") {
				t.Fatalf("it reports %q", got)
			}
			time.Sleep(time.Second)
		}
		for _, a := range list {
			if h := a.r.Health(); h != (Health{}) {
				t.Errorf("%s reports %+v", a.name, h)
			}
		}
		close(repaired)
		f.within(time.Minute, "it is healthy", func() bool { return picky.r.Health() == Health{} && picky.has("Secret/default/login", "v1") })
	})
}

// The checks pass, as they do where only jumbo frames are lost.
func TestAHostThatCannotFetchObjectsIsOutdated(t *testing.T) {
	withAgents(t, 1, lossless, func(t *testing.T, f *agents) {
		list := f.addMany(3)
		f.within(settles, "they meet", f.met)
		f.net.Drop(func(p clustertest.Traffic) bool { return p.To == "host-02" && p.Size > 4000 })
		list[0].mustPut("ConfigMap/default/large", strings.Repeat("x", 100<<10))
		f.within(time.Minute, "it reports that", func() bool { return strings.Contains(list[2].r.Health().Outdated, "cannot get changes from host-0") })
		f.net.Heal()
		f.within(time.Minute, "all are healthy", func() bool { return f.everyone(func(a *agent) bool { return a.r.Health() == Health{} }) && alike(list) })
	})
}

// Few hosts talk to each one, and none of them need be the host that is asked.
func TestABlockedHostAmongManyIsReported(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withAgents(t, 1, clustertest.Faults{Loss: 0.05, Delay: time.Millisecond}, func(t *testing.T, f *agents) {
		list := f.addMany(24)
		for i := range 60 {
			list[i%len(list)].mustPut(fmt.Sprint("ConfigMap/default/c-", i%3), fmt.Sprint(i))
			time.Sleep(time.Second)
			if !f.everyone(func(a *agent) bool { return a.r.Health() == Health{} }) {
				t.Fatal("a host reports a problem while the fleet starts and is written to")
			}
		}
		f.net.Drop(func(p clustertest.Traffic) bool { return p.Server == "host-23" && p.Opening })
		time.Sleep(time.Minute)
		reporters := 0
		for _, a := range list {
			if got := a.r.Health().Unreachable; strings.HasPrefix(got, "host-23: ") {
				reporters++
			} else if got != "" {
				t.Errorf("%s reports %q", a.name, got)
			}
		}
		if reporters == 0 {
			t.Error("nobody reports it")
		}
	})
}

func TestCausesDoNotChangeBetweenAttempts(t *testing.T) {
	for want, err := range map[string]error{
		"lookup seeds.example: no such host":       &net.DNSError{Name: "seeds.example", Err: "no such host", Server: "10.0.0.53:53"},
		"lookup seeds.example: connection refused": &net.DNSError{Name: "seeds.example", Err: "read udp 10.0.0.1:41234->10.0.0.53:53: read: connection refused"},
		"a b": &refusedError{text: "a\n\x1bb\n"},
	} {
		if got := causeOf(fmt.Errorf("%w", err)); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// The test's bubble panics if a call outlives the host.
func TestAHostThatStopsWhileItCannotJoinLeavesNoCalls(t *testing.T) {
	withAgents(t, 1, lossless, func(t *testing.T, f *agents) {
		seed := f.add("seed", true)
		f.net.Partition([]string{"seed"}, []string{"new"})
		a := f.add("new", true, seed)
		f.within(time.Minute, "it reports the failure", func() bool { return a.r.Health().NotJoined != "" })
	})
}
