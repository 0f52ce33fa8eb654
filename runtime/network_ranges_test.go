//go:build realhost

package runtime_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/picketd/picket/runtime"
	"github.com/picketd/picket/runtime/internal/namespace"
	"github.com/picketd/picket/runtime/internal/network"
)

// rangeHost is a netHost whose ranges change while it runs.
type rangeHost struct {
	*netHost
	ranges atomic.Pointer[runtime.PodRanges]
}

func newRangeHost(t *testing.T) *rangeHost {
	h := &rangeHost{netHost: newNetHost(t)}
	h.setRanges("", "")
	h.config.Pulse, h.config.PodRanges = 50*time.Millisecond, func() runtime.PodRanges { return *h.ranges.Load() }
	h.reopen()
	return h
}

func (h *rangeHost) setRanges(host, fleet string) {
	parse := func(text string) (list []netip.Prefix) {
		for subnet := range strings.FieldsSeq(text) {
			list = append(list, netip.MustParsePrefix(subnet))
		}
		return list
	}
	h.ranges.Store(&runtime.PodRanges{Host: parse(host), Fleet: parse(fleet)})
}

// expectAddresses sets up a pod, or finds it.
func (h *rangeHost) expectAddresses(p runtime.PodConfig, want ...string) {
	h.t.Helper()
	if s, err := h.SetUpPod(h.t.Context(), p); err != nil || !slices.Equal(s.IPs, want) {
		h.t.Fatalf("got %v, %v; want %v", s.IPs, err, want)
	}
}

func (h *rangeHost) expectRejected(want string) {
	h.t.Helper()
	p := aPod()
	if _, err := h.SetUpPod(h.t.Context(), p); err == nil || !strings.Contains(err.Error(), want) {
		h.t.Errorf("got %v, want %q", err, want)
	}
	h.tearDown(p.UID)
}

// awaitBridge waits until the bridge has exactly these addresses, and these pods are outside the host's range.
func (h *rangeHost) awaitBridge(addresses string, outdated ...string) {
	h.t.Helper()
	slices.Sort(outdated)
	eventually(h.t, func() error {
		got := strings.Fields(run(h.t, "ip", "-brief", "addr", "show", "dev", h.config.BridgeName(), "scope", "global"))
		got = slices.Sorted(slices.Values(got[min(2, len(got)):]))
		if s := h.PodRangeStatus(); strings.Join(got, " ") != addresses || s.Err != nil || !slices.Equal(s.Outdated, outdated) {
			return fmt.Errorf("the bridge has %v and the status is %+v, want %s and %v", got, s, addresses, outdated)
		}
		return nil
	})
}

// serveSource answers on port 81 with the client's address.
func serveSource(t *testing.T, netns string) {
	in(t, netns, func() error {
		l, err := net.Listen("tcp", ":81")
		if err != nil {
			return err
		}
		t.Cleanup(func() { l.Close() })
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				_, _ = io.WriteString(c, c.RemoteAddr().(*net.TCPAddr).IP.String())
				c.Close()
			}
		}()
		return nil
	})
}

// New pods follow the host's range. Running pods keep their addresses and connections, also when the agent has lost its records.
func TestPodRangeChangesWhilePodsRun(t *testing.T) {
	if !inside(t) {
		return
	}
	world := aWorld(t)
	in(t, world, func() error { // it is also another host, with the range 10.92.9.0/24
		run(t, "sh", "-ec", "ip addr add 10.92.9.2/32 dev lo; ip link set lo up; ip route add 10.92.0.0/16 via 192.0.2.1")
		return nil
	})
	run(t, "sh", "-ec", "ip route add 10.92.9.0/24 via 192.0.2.2; iptables -P FORWARD DROP")
	serveSource(t, world)
	h := newRangeHost(t)
	old, first, second := aPod(), aPod(), aPod()
	old.Ports = []runtime.PortMapping{{HostPort: 8081, ContainerPort: 81, Protocol: "tcp"}}
	sourceIs := func(from runtime.PodConfig, to, want string) {
		t.Helper()
		eventually(t, func() error {
			return inNetwork(h.path(from.UID, "net"), func() error { return expect(to+":81", want) })
		})
	}
	h.expectAddresses(old, "10.91.7.2")
	serveSource(t, h.path(old.UID, "net"))

	h.setRanges("", "10.92.0.0/16")
	h.expectRejected("waiting for this host's pod range")
	h.expectAddresses(old, "10.91.7.2")
	h.setRanges("192.0.2.128/25", "192.0.2.0/24")
	h.expectRejected("overlaps 192.0.2.1/24 of interface uplink")
	eventually(t, func() error {
		if s := h.PodRangeStatus(); s.Err == nil || !strings.Contains(s.Err.Error(), "interface uplink") {
			return fmt.Errorf("the collision is not reported: %+v", s)
		}
		return nil
	})

	h.setRanges("10.92.1.0/24", "10.92.0.0/16")
	h.expectAddresses(first, "10.92.1.2")
	serveSource(t, h.path(first.UID, "net"))
	h.awaitBridge("10.91.7.1/24 10.92.1.1/24", old.UID)
	sourceIs(first, "10.92.9.2", "10.92.1.2")
	sourceIs(first, "192.0.2.2", "192.0.2.1")
	sourceIs(old, "10.92.9.2", "192.0.2.1")
	sourceIs(old, "10.92.1.2", "10.92.1.1")
	in(t, world, func() error { return expect("10.92.1.2:81", "192.0.2.2") })

	h.setRanges("10.92.2.0/24 fd92:2::/64", "10.92.0.0/16 fd92::/16")
	sourceIs(first, "10.92.9.2", "192.0.2.1") // its range now belongs to another host
	if err := errors.Join(h.Close(), os.RemoveAll(h.config.DataDir)); err != nil {
		t.Fatal(err)
	}
	run(t, "iptables", "-t", "nat", "-F")
	h.open()
	h.expectAddresses(old, "10.91.7.2")
	h.expectAddresses(first, "10.92.1.2")
	h.expectAddresses(second, "10.92.2.2", "fd92:2::2")
	h.awaitBridge("10.91.7.1/24 10.92.1.1/24 10.92.2.1/24 fd92:2::1/64", old.UID, first.UID)
	in(t, world, func() error { return expect("192.0.2.1:8081", "192.0.2.2") })
	run(t, "sh", "-ec", "iptables -t nat -F; iptables -F")
	eventually(t, func() error {
		return containsRules(run(t, "iptables-save"), "-s 10.92.2.2/32", "-d 10.92.0.0/16", "-d 10.92.2.0/24 -o")
	})
	sourceIs(second, "10.92.9.2", "10.92.2.2")
	if err := containsRules(run(t, "ip6tables-save"), "-d fd92::/16", "-d fd92:2::/64 -o"); err != nil {
		t.Error(err)
	}

	run(t, "ip", "addr", "add", "192.168.50.1/24", "dev", h.config.BridgeName()) // an admin's address stays
	h.tearDown(old.UID)
	h.tearDown(first.UID)
	h.awaitBridge("10.92.2.1/24 192.168.50.1/24 fd92:2::1/64")
	h.setRanges("10.92.2.0/24 fd92:2::/64", "") // without a ClusterCIDR, traffic is masqueraded, but still accepted
	sourceIs(second, "10.92.9.2", "192.0.2.1")
	if err := containsRules(run(t, "iptables-save"), "-d 10.92.2.0/24 -o"); err != nil {
		t.Error(err)
	}
	h.setRanges("fd92:2::/64", "")
	h.expectRedirectForOldPods()
	h.setRanges("", "")
	h.tearDown(second.UID)
	h.awaitBridge("192.168.50.1/24")
	eventually(t, func() error {
		if rules := run(t, "iptables-save") + run(t, "ip6tables-save"); strings.Contains(rules, "-range") {
			return fmt.Errorf("rules remain without ranges:\n%s", rules)
		}
		return nil
	})
	h.expectCleanUninstall()
}

// expectRedirectForOldPods checks that a host with an IPv6-only range keeps the redirect for its IPv4 pods, and reports that new pods
// cannot use it.
func (h *rangeHost) expectRedirectForOldPods() {
	h.t.Helper()
	redirect, from := h.config.NewRedirect(), netip.MustParseAddrPort("10.87.0.1:443")
	if err := redirect.Check(from.Addr()); err != nil {
		h.t.Error(err)
	}
	err := redirect.Ensure(h.t.Context(), from, 9749)
	if !errors.Is(err, runtime.ErrPodsCannotConnect) || !strings.Contains(err.Error(), "add an IPv4 subnet") {
		h.t.Errorf("got %v, want the advice to add an IPv4 subnet", err)
	}
}

// expectCleanUninstall uninstalls the network, and checks that nothing of it remains. Runtime.Uninstall would also remove the parent
// cgroup, which other tests use.
func (h *rangeHost) expectCleanUninstall() {
	h.t.Helper()
	c := h.config
	cfg := network.Config{Bridge: c.BridgeName(), PodCIDR: c.PodCIDR, CNIConf: c.CNIConf, Dir: filepath.Join(c.DataDir, "cni"), Log: c.Log}
	n := network.New(cfg, namespace.NewDir(c.RunDir))
	defer n.Close()
	if err := errors.Join(h.Close(), n.Uninstall(h.t.Context())); err != nil {
		h.t.Fatal(err)
	}
	left := run(h.t, "sh", "-ec", `iptables-save; ip6tables-save; ip -brief link; ip route show table local; ls "$0"`, c.RunDir)
	for _, trace := range []string{cfg.Bridge, "10.87.0.1", "gateways"} {
		if strings.Contains(left, trace) {
			h.t.Errorf("%s remains:\n%s", trace, left)
		}
	}
}

func containsRules(rules string, parts ...string) error {
	for _, part := range parts {
		if !strings.Contains(rules, part) {
			return fmt.Errorf("no rule has %q:\n%s", part, rules)
		}
	}
	return nil
}

// The firewall check covers connections from other hosts' pods, and kube-proxy's need for br_netfilter. Its commands repair both.
func TestPodRangeFirewallCheck(t *testing.T) {
	if !inside(t) {
		return
	}
	aWorld(t)
	withDebianPackages(t)
	run(t, "ip", "route", "add", "10.92.9.0/24", "via", "192.0.2.2")
	h := newRangeHost(t)
	h.setRanges("10.92.1.0/24", "10.92.0.0/16")
	server, client := aPod(), aPod()
	h.expectAddresses(server, "10.92.1.2")
	h.expectAddresses(client, "10.92.1.3")
	run(t, "nft", "add table inet own; add chain inet own fw { type filter hook forward priority 0; policy drop; }; "+
		`add rule inet own fw iifname "picket*" accept; add rule inet own fw ct state established accept`)
	h.awaitRefusal("chain fw of table inet own blocks traffic from the pods of other hosts on uplink")
	forPods, _ := suggestedCommands(h.NetworkRefused())
	run(t, "sh", "-c", forPods)
	h.awaitRefusal("")

	const sysctl = "/proc/sys/net/bridge/bridge-nf-call-iptables" // of the test's network namespace
	hasModule := os.WriteFile(sysctl, []byte("0"), 0) == nil
	run(t, "sh", "-ec", `nat="iptables -t nat"; $nat -N KUBE-SEP-A; $nat -A PREROUTING -d 10.96.0.9 -j KUBE-SEP-A
		$nat -A KUBE-SEP-A -s 10.92.1.2 -j MARK --set-mark 0x4000; $nat -I POSTROUTING -m mark --mark 0x4000 -j MASQUERADE
		$nat -A KUBE-SEP-A -p tcp -j DNAT --to-destination 10.92.1.2:81`)
	h.awaitRefusal("sysctl -w net.bridge.bridge-nf-call-iptables=1")
	if !hasModule {
		t.Skip("the rest needs the kernel module br_netfilter")
	}
	run(t, "sh", "-c", "echo 1 >"+sysctl)
	h.awaitRefusal("")
	serveSource(t, h.path(server.UID, "net"))
	in(t, h.path(client.UID, "net"), func() error { return expect("10.96.0.9:81", "10.92.1.3") })
	in(t, h.path(server.UID, "net"), func() error { return expect("10.96.0.9:81", "10.92.1.1") }) // hairpin
}
