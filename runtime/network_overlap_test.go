//go:build realhost

package runtime_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/runtime"
)

// The results of an overlap for the first pod.
const (
	overlapNone    = "none"
	overlapNoted   = "noted"
	overlapRefused = "refused"
)

// newSiteHost returns a host with the subnets 10.91.7.0/24 and fd91:7::/64, whose default routes lead to the world.
func newSiteHost(t *testing.T) (h *rangeHost, world string) {
	world = aWorld(t)
	run(t, "sh", "-ec", `ip -n picket-test-world route del 10.91.7.0/24; ip -n picket-test-world link set lo up
		ip -n picket-test-world addr add 2001:db8::2/64 dev eth0 nodad; ip addr add 2001:db8::1/64 dev uplink nodad
		ip route add default via 192.0.2.2; ip route add default via 2001:db8::2`)
	h = newRangeHost(t)
	h.config.PodCIDR = "10.91.7.0/24,fd91:7::/64"
	h.reopen()
	return h, world
}

// setPeer makes an address, or none for "", the only peer of the host.
func (h *rangeHost) setPeer(peer string) {
	ranges := *h.ranges.Load()
	ranges.Peers = func(subnet netip.Prefix) map[netip.Addr]string {
		if address, _ := netip.ParseAddr(peer); subnet.Contains(address) {
			return map[netip.Addr]string{address: "host far"}
		}
		return nil
	}
	h.ranges.Store(&ranges)
}

// The bridge is refused if it would take a known network or peer from the host. Setups that work keep working.
func TestFirstPodAndOverlappingNetworks(t *testing.T) {
	if !inside(t) {
		return
	}
	h, _ := newSiteHost(t)
	const via4, via6, hostRange = " via 192.0.2.2", " via 2001:db8::2", "10.92.1.0/24"
	for _, c := range []struct {
		name, route, rule, peer, hostRange string
		want, says                         string
	}{
		{name: "only default routes", peer: "203.0.113.5", want: overlapNone},
		{name: "half of a VPN's default route", route: "0.0.0.0/1" + via4, want: overlapNone},
		{name: "a blackhole", route: "blackhole 10.91.0.0/16", want: overlapNone},
		{name: "another host's pods", route: "10.92.9.0/24" + via4, hostRange: hostRange, want: overlapNone},
		{name: "all hosts' pods", route: "10.92.0.0/16" + via4, hostRange: hostRange, want: overlapNone},
		{name: "this host's pods", route: hostRange + " via 192.0.2.1 metric 100", hostRange: hostRange, want: overlapNone},
		{name: "a peer with a rule", route: "default table 7" + via4, rule: "to 10.91.7.99 table 7", peer: "10.91.7.99", want: overlapNone},

		{name: "a broad route", route: "10.0.0.0/8" + via4, want: overlapNoted, says: "10.91.7.0/24 overlaps the route 10.0.0.0/8 via 192.0.2.2 dev uplink"},
		{name: "a peer with a narrow route", route: "10.91.7.128/25" + via4, peer: "10.91.7.200", want: overlapNoted, says: "route 10.91.7.128/25"},
		{name: "a table for other packets", route: "10.91.7.0/24 table 7" + via4, rule: "fwmark 7 table 7", want: overlapNoted, says: "table 7"},

		{name: "the same route", route: "10.91.7.0/24 metric 100" + via4, want: overlapRefused, says: "route 10.91.7.0/24 via 192.0.2.2"},
		{name: "the same route in IPv6", route: "fd91:7::/64" + via6, want: overlapRefused, says: "route fd91:7::/64 via 2001:db8::2"},
		{name: "a route to the first addresses", route: "10.91.7.0/28" + via4, want: overlapRefused, says: "route 10.91.7.0/28"},
		{name: "a VPN's table", route: "10.91.7.0/24 table 7" + via4, rule: "table 7", want: overlapRefused, says: "dev uplink table 7"},
		{name: "a gateway", route: "203.0.113.0/24 via 10.91.7.1 dev uplink onlink", want: overlapRefused, says: "gateway of the route 203.0.113.0/24"},
		{name: "a peer", peer: "10.91.7.99", want: overlapRefused, says: "runtime.podCIDR 10.91.7.0/24 contains 10.91.7.99, the address of host far"},
		{name: "a peer in IPv6", peer: "fd91:7::99", want: overlapRefused, says: "contains fd91:7::99"},
		{name: "a peer in a broad route", route: "10.0.0.0/8" + via4, peer: "10.91.7.99", want: overlapRefused, says: "host far"},
		{name: "a peer in the host's range", peer: "10.92.1.99", hostRange: hostRange, want: overlapRefused, says: "use a ClusterCIDR"},
		{name: "a route to the host's range", route: hostRange + " metric 100" + via4, hostRange: hostRange, want: overlapRefused, says: "host's pod range"},
	} {
		change := func(verb string) {
			for object, spec := range map[string]string{"route": c.route, "rule": c.rule} {
				if spec != "" {
					run(t, "ip", append([]string{object, verb}, strings.Fields(spec)...)...)
				}
			}
		}
		change("add")
		h.setRanges("", "")
		if c.hostRange != "" {
			h.setRanges(c.hostRange, "10.92.0.0/16")
		}
		h.setPeer(c.peer)

		before, p := h.PodRangeStatus(), aPod()
		_, err := h.SetUpPod(t.Context(), p)
		got, after := overlapNone, h.PodRangeStatus()
		switch {
		case err != nil && strings.Contains(err.Error(), c.says):
			got = overlapRefused
		case err != nil:
			got = err.Error()
		case after.Overlap != "":
			got = overlapNoted
		}
		if got != c.want || !strings.Contains(before.Overlap, c.says) || before.Err != nil || after.Err != nil {
			t.Errorf("%s: got %s, with %+v before and %+v after the pod; want %s, %q and no Err", c.name, got, before, after, c.want, c.says)
		}
		h.tearDown(p.UID)
		change("del")
		run(t, "sh", "-c", "ip link del $0 || true", h.config.BridgeName()) // a refused pod has created none
	}
}

// A peer or route that appears after the bridge is an error, but pods keep running and can be replaced. Without pods, the host gets the
// network back, even if picketd knows nothing about it.
func TestNetworkThatAppearsAfterTheBridge(t *testing.T) {
	if !inside(t) {
		return
	}
	h, world := newSiteHost(t)
	run(t, "sh", "-ec", "for a in 10.91.7.1 10.91.7.99 fd91:7::99; do ip -n picket-test-world addr add $a dev lo; done")
	serve(t, world, ":80", "site")
	awaitSite := func(addresses ...string) {
		t.Helper()
		for _, address := range addresses {
			eventually(t, func() error {
				if route := run(t, "ip", "route", "get", address); !strings.Contains(route, "dev uplink") {
					return fmt.Errorf("the site is hidden: %s", route)
				}
				return expect(netip.AddrPortFrom(netip.MustParseAddr(address), 80).String(), "site")
			})
		}
	}
	startPod := func() runtime.PodConfig {
		t.Helper()
		p := aPod()
		s, err := h.SetUpPod(t.Context(), p)
		if err != nil {
			t.Fatal(err)
		}
		serve(t, h.path(p.UID, "net"), ":80", "pod")
		in(t, ownNetwork, func() error { return expect(s.IPs[0]+":80", "pod") })
		return p
	}
	expectErr := func(says string) {
		t.Helper()
		if s := h.PodRangeStatus(); !strings.Contains(fmt.Sprint(s.Err), says) {
			t.Errorf("got %+v, want an Err with %q", s, says)
		}
	}
	h.tearDown(startPod().UID)
	awaitSite("10.91.7.99", "fd91:7::99")

	h.config.Pulse = time.Hour // the bridge does not become idle during the update
	h.reopen()
	first := startPod()
	h.setPeer("10.91.7.99")
	expectErr("the address of host far")
	h.setPeer("")
	run(t, "ip", "route", "add", "10.91.7.0/24", "via", "192.0.2.2", "metric", "100")
	expectErr("the route 10.91.7.0/24 via 192.0.2.2")
	h.tearDown(first.UID)
	second := startPod()

	h.config.Pulse = 50 * time.Millisecond
	h.reopen()
	h.tearDown(second.UID)
	awaitSite("10.91.7.1", "10.91.7.99")
	h.expectRejected("the route 10.91.7.0/24 via 192.0.2.2")
	if s := h.PodRangeStatus(); s.Err != nil || s.Overlap == "" {
		t.Errorf("without pods: got %+v, want only an Overlap", s)
	}
}
