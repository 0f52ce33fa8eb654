//go:build realhost

package runtime_test

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	goruntime "runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/picketd/picket/runtime"
)

// A client that sends from one port without a pause is one connection to the kernel, which would go on to send it where it began: to a
// pod that is gone, or to the host while no pod had the port.
func TestSteadyClientReachesTheNextPod(t *testing.T) {
	if !inside(t) {
		return
	}
	world := aWorld(t)
	h := newNetHost(t)
	ports := []runtime.PortMapping{{HostPort: 8053, ContainerPort: 53, Protocol: "udp"}}
	client := dialUDP(t, world, "192.0.2.1:8053")
	if err := client.receives("", 10); err != nil { // before any pod has the port
		t.Error(err)
	}
	for _, word := range []string{"first", "second", "third"} {
		p := aPod()
		p.Ports = ports
		h.setUp(p)
		echo(t, h.path(p.UID, "net"), ":53", word)
		if err := client.receives(word, 500); err != nil {
			t.Error(err)
		}
		if word == "second" { // its port goes first, as at the end of every pod
			if err := errors.Join(h.UnpublishPorts(t.Context(), p), client.receives("", 10)); err != nil {
				t.Error(err)
			}
		}
		h.tearDown(p.UID)
	}
}

// Plugins before 0.9 (Ubuntu 20.04) leave the connection of a client that sent while no pod had the port.
func TestSteadyClientWithOldPlugins(t *testing.T) {
	if !inside(t) {
		return
	}
	world := aWorld(t)
	h := newNetHost(t)
	h.usePlugins()
	published, goOn := filepath.Join(t.TempDir(), "published"), filepath.Join(t.TempDir(), "go-on")
	run(t, "mkfifo", published, goOn)
	h.plugin("portmap", fmt.Sprintf("%s || exit\n[ $CNI_COMMAND != ADD ] || { echo >%s; cat %s; }", realPlugin(t, "portmap"), published, goOn))
	client := dialUDP(t, world, "192.0.2.1:8053")
	ours := client.LocalAddr().(*net.UDPAddr)
	go func() {
		_, _ = os.ReadFile(published)
		there := netlink.IPTuple{Protocol: unix.IPPROTO_UDP, SrcIP: ours.IP.To4(), SrcPort: uint16(ours.Port), DstIP: net.IP{192, 0, 2, 1}, DstPort: 8053}
		back := netlink.IPTuple{Protocol: unix.IPPROTO_UDP, SrcIP: there.DstIP, SrcPort: there.DstPort, DstIP: there.SrcIP, DstPort: there.SrcPort}
		flow := netlink.ConntrackFlow{FamilyType: unix.AF_INET, Forward: there, Reverse: back, TimeOut: 100}
		if err := netlink.ConntrackCreate(netlink.ConntrackTable, unix.AF_INET, &flow); err != nil {
			t.Errorf("cannot leave a connection behind: %v", err)
		}
		_ = os.WriteFile(goOn, nil, 0)
	}()
	p := aPod()
	p.Ports = []runtime.PortMapping{{HostPort: 8053, ContainerPort: 53, Protocol: "udp"}}
	h.setUp(p)
	echo(t, h.path(p.UID, "net"), ":53", "pod")
	if err := client.receives("pod", 500); err != nil {
		t.Error(err)
	}
	h.tearDown(p.UID)
}

// trackConnections adds UDP connections to the kernel's table that have nothing to do with pods.
func trackConnections(t testing.TB, n int) {
	t.Helper()
	h := must(netlink.NewHandle(unix.NETLINK_NETFILTER))
	defer h.Close()
	for i := range n {
		there := netlink.IPTuple{Protocol: unix.IPPROTO_UDP, SrcIP: net.IP{100, 64 + byte(i>>16), byte(i >> 8), byte(i)}, SrcPort: 4000, DstIP: net.IP{192, 0, 2, 1}, DstPort: 123}
		back := netlink.IPTuple{Protocol: unix.IPPROTO_UDP, SrcIP: there.DstIP, SrcPort: there.DstPort, DstIP: there.SrcIP, DstPort: there.SrcPort}
		if err := h.ConntrackCreate(netlink.ConntrackTable, unix.AF_INET, &netlink.ConntrackFlow{FamilyType: unix.AF_INET, Forward: there, Reverse: back, TimeOut: 300}); err != nil {
			t.Fatal(err)
		}
	}
}

// Neither the agent nor a plugin reads the connections that are not for a pod's UDP port.
func TestUDPHostPortBesideManyConnections(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	p := aPod()
	p.Ports = []runtime.PortMapping{{HostPort: 8053, ContainerPort: 53, Protocol: "udp"}}
	objects := func() uint64 {
		var before, after goruntime.MemStats
		goruntime.ReadMemStats(&before)
		h.setUp(p)
		h.tearDown(p.UID)
		goruntime.ReadMemStats(&after)
		return after.Mallocs - before.Mallocs
	}
	const connections = 10_000
	alone := objects()
	trackConnections(t, connections)
	if beside := objects(); beside > alone+connections {
		t.Errorf("%d allocations beside %d connections, %d without them", beside, connections, alone)
	}
	if calls := h.called(); len(calls) != 0 { // portmap reads the whole table once for each port
		t.Errorf("plugins were called: %v", calls)
	}
	if count := run(t, "grep", "-c", "dport=123", "/proc/thread-self/net/nf_conntrack"); count != fmt.Sprintln(connections) {
		t.Errorf("%s of the other connections are left", count)
	}
}

// BenchmarkUDPHostPort measures the setup and teardown of a pod with a UDP host port beside 200,000 connections.
func BenchmarkUDPHostPort(b *testing.B) {
	if os.Getenv(envInside) == "" {
		b.Skip("only in a network of its own: unshare -nm env " + envInside + "=1 go test -tags realhost -bench UDPHostPort")
	}
	h := newNetHost(b)
	h.warmUp()
	trackConnections(b, 200_000)
	p := aPod()
	p.Ports = []runtime.PortMapping{{HostPort: 8053, ContainerPort: 53, Protocol: "udp"}}
	b.ReportAllocs()
	defer reportCPU(b)()
	for b.Loop() {
		h.setUp(p)
		h.tearDown(p.UID)
	}
}

// reportCPU returns a function that reports the processor time of this process and its children since the call.
func reportCPU(b *testing.B) func() {
	used := func() (total time.Duration) {
		for _, who := range []int{unix.RUSAGE_SELF, unix.RUSAGE_CHILDREN} {
			var u unix.Rusage
			_ = unix.Getrusage(who, &u)
			total += time.Duration(u.Utime.Nano() + u.Stime.Nano())
		}
		return total
	}
	before := used()
	return func() { b.ReportMetric((used()-before).Seconds()*1000/float64(b.N), "cpu-ms/op") }
}

// udpClient sends from one port.
type udpClient struct{ net.Conn }

func dialUDP(t testing.TB, netns, address string) (c udpClient) {
	t.Helper()
	in(t, netns, func() (err error) {
		c.Conn, err = net.Dial("udp", address)
		return err
	})
	t.Cleanup(func() { c.Close() })
	return c
}

// questions numbers the calls of udpClient.receives.
var questions atomic.Int64

// receives sends up to times datagrams, until it gets the expected reply. With "", it expects no reply. It ignores late replies to earlier
// calls, because they do not show where datagrams go now.
func (c udpClient) receives(word string, times int) error {
	question := fmt.Sprint(questions.Add(1), "?")
	answer, got := make([]byte, 64), ""
	for range times {
		_, _ = c.Write([]byte(question)) // refused while nobody listens
		_ = c.SetReadDeadline(time.Now().Add(20 * time.Millisecond))
		n, err := c.Read(answer)
		for err == nil && !bytes.HasPrefix(answer[:n], []byte(question)) {
			n, err = c.Read(answer)
		}

		if got = strings.TrimPrefix(string(answer[:n]), question); err == nil && got == word {
			return nil
		}
		if err == nil && word == "" {
			return fmt.Errorf("received %q from a port that nobody has", got)
		}
		if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			time.Sleep(time.Millisecond)
		}
	}
	if word == "" {
		return nil
	}
	return fmt.Errorf("received %q, want %q", got, word)
}

// echo answers each datagram with its text and a word.
func echo(t testing.TB, netns, address, word string) {
	t.Helper()
	in(t, netns, func() error {
		l, err := net.ListenPacket("udp", address)
		if err != nil {
			return err
		}
		t.Cleanup(func() { l.Close() })
		go func() {
			for {
				question := make([]byte, 64)
				n, from, err := l.ReadFrom(question)
				if err != nil {
					return
				}
				_, _ = l.WriteTo(append(question[:n], word...), from)
			}
		}()
		return nil
	})
}
