package cluster

import (
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/picketd/picket/cluster/clustertest"
)

// stallable is the network of an agent that gets no processor time now and then. Its kernel accepts what arrives meanwhile.
type stallable struct {
	*clustertest.Transport
	packets chan *memberlist.Packet
	streams chan net.Conn
	done    chan struct{}
	running chan struct{} // full while the agent stalls
	busy    atomic.Bool   // sending takes a second, and what is sent is lost
}

func stallables(t *testing.T, f *testFleet) map[string]*stallable {
	all := map[string]*stallable{}
	f.change = func(c *MembershipConfig) {
		s := &stallable{
			Transport: c.Gossip.Transport.(*clustertest.Transport), packets: make(chan *memberlist.Packet), streams: make(chan net.Conn),
			done: make(chan struct{}), running: make(chan struct{}, 1),
		}
		t.Cleanup(func() { close(s.done) })
		go forward(s, s.Transport.PacketCh(), s.packets)
		go forward(s, s.Transport.StreamCh(), s.streams)
		c.Gossip.Transport, all[c.Node] = s, s
	}
	return all
}

func forward[T any](s *stallable, from <-chan T, to chan<- T) {
	for {
		select {
		case v := <-from:
			s.running <- struct{}{}
			<-s.running
			select {
			case to <- v:
			case <-s.done:
				return
			}
		case <-s.done:
			return
		}
	}
}

func (s *stallable) PacketCh() <-chan *memberlist.Packet { return s.packets }
func (s *stallable) StreamCh() <-chan net.Conn           { return s.streams }

func (s *stallable) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	if s.busy.Load() {
		time.Sleep(time.Second)
		return time.Now(), nil
	}
	return s.Transport.WriteToAddress(b, a)
}

func (s *stallable) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return s.DialTimeout(a.Addr, timeout)
}

func (s *stallable) DialTimeout(address string, timeout time.Duration) (net.Conn, error) {
	if s.busy.Load() {
		return nil, errors.New("no answer in time")
	}
	return s.Transport.DialTimeout(address, timeout)
}

func TestAnAgentWithoutProcessorTimeIsNotFailed(t *testing.T) {
	for what, stall := range map[string]func(s *stallable) (end func()){
		"it answers late":       func(s *stallable) func() { s.running <- struct{}{}; return func() { <-s.running } },
		"it reads answers late": func(s *stallable) func() { s.busy.Store(true); return func() { s.busy.Store(false) } },
	} {
		t.Run(what, func(t *testing.T) {
			inFleet(t, 90, func(t *testing.T, f *testFleet) {
				transports := stallables(t, f)
				hosts := f.addMany(3)
				f.within(settles, "three agree", func() bool { return agree(hosts...) })
				for range 20 {
					end := stall(transports[hosts[2].name])
					for begun := time.Now(); time.Since(begun) < 15*time.Second; time.Sleep(50 * time.Millisecond) {
						if end != nil && time.Since(begun) >= 2500*time.Millisecond {
							end()
							end = nil
						}
						if !hosts[0].m.members.isAlive(hosts[2].name) || !hosts[2].m.members.isAlive(hosts[0].name) {
							t.Fatalf("a host is failed after %v", time.Since(begun))
						}
					}
				}
			})
		})
	}
}
