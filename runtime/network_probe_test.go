//go:build realhost

package runtime_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// The firewall check agrees with what happens to a pod's packets, sends nothing to the uplink, and leaves nothing behind.
func TestForwardingCheckAgreesWithTheKernel(t *testing.T) {
	if !inside(t) {
		return
	}
	world := aWorld(t)
	withDebianPackages(t)
	run(t, "sh", "-c", "echo 1 >/proc/sys/net/ipv6/conf/uplink/disable_ipv6") // no router solicitations
	run(t, "ip", "route", "add", "default", "via", "192.0.2.2")
	h := newNetHost(t)
	h.config.Pulse = time.Hour
	h.reopen()
	p := aPod()
	h.setUp(p)
	_ = h.Close() // it would turn forwarding on again
	echo(t, world, ":53", "world")
	const (
		chain  = "nft 'add table inet own; add chain inet own fw { type filter hook forward priority 0; policy drop; }; "
		accept = "add rule inet own fw "
		both   = accept + "ct state established accept'"
	)
	bridge := h.config.BridgeName()
	for _, c := range []struct{ name, rules, undo, want string }{
		{name: "no firewall", rules: "true"},
		{name: "allowed by subnet", rules: chain + accept + "ip saddr 10.91.7.0/24 accept; " + both},
		{name: "allowed by interfaces", rules: chain + accept + `iifname "picket*" oifname uplink accept; ` + accept + "iifname uplink ct state established accept'"},
		{name: "policy", rules: chain + "'", want: "chain fw of table inet own blocks outgoing pod traffic"},
		{name: "the bridge is only mentioned", rules: chain + accept + "iifname " + bridge + " counter'", want: "chain fw of table inet own"},
		{name: "no replies", rules: chain + accept + "iifname " + bridge + " accept'", want: "chain fw of table inet own blocks replies to pods"},
		{name: "rejected replies", rules: "iptables -I FORWARD -i uplink -j REJECT", undo: "iptables -D FORWARD 1", want: "blocks replies to pods"},
		{
			name: "jump", rules: "iptables -N USER && iptables -A USER -j DROP && iptables -I FORWARD -j USER", undo: "iptables -D FORWARD 1",
			want: "chain USER of table ip filter",
		},
		{
			name: "legacy jump", rules: "iptables-legacy -N USER && iptables-legacy -A USER -j DROP && iptables-legacy -I FORWARD -j USER",
			undo: "iptables-legacy -F", want: "iptables-legacy",
		},
		{
			name: "legacy allowed by subnet", undo: "iptables-legacy -P FORWARD ACCEPT",
			rules: "iptables-legacy -P FORWARD DROP && for way in s d; do iptables-legacy -A FORWARD -$way 10.91.7.0/24 -j ACCEPT; done",
		},
		{name: "redirected", rules: "iptables -t nat -I PREROUTING -p udp --dport 53 -j DNAT --to 192.0.2.2", undo: "iptables -t nat -D PREROUTING 1"},
		{name: "strict reverse path", rules: "echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter"},
		{name: "bogons are blocked", rules: "iptables -I FORWARD -d 198.51.100.0/24 -j DROP", undo: "iptables -D FORWARD 1"},
		{name: "forwarding is off", rules: "echo 0 >/proc/sys/net/ipv4/conf/uplink/forwarding", want: "sysctl -w net.ipv4.conf.uplink.forwarding=1"},
	} {
		run(t, "sh", "-c", c.rules)
		state := func() string {
			sent := strings.Fields(run(t, "grep", "uplink:", "/proc/thread-self/net/dev"))[10]
			probes := run(t, "sh", "-c", "grep -c 10.91.7.254 /proc/thread-self/net/nf_conntrack || true")
			return fmt.Sprintf("%s packets sent, %s connections\n%s%s", sent, probes, run(t, "sh", "-c", "nft list tables; ip -brief link"), h.traces())
		}
		run(t, "ip", "neigh", "replace", "192.0.2.2", "dev", "uplink", "nud", "permanent", "lladdr", macOf(t, world, "eth0")) // no ARP either way
		run(t, "ip", "-n", filepath.Base(world), "neigh", "replace", "192.0.2.1", "dev", "eth0", "nud", "permanent", "lladdr", macOf(t, ownNetwork, "uplink"))
		before := state()
		err := h.config.CheckForwarding(t.Context())
		if after := state(); after != before {
			t.Errorf("%s: before the check:\n%s\nafter:\n%s", c.name, before, after)
		}
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.name, err, c.want)
		}
		client := dialUDP(t, h.path(p.UID, "net"), "192.0.2.2:53")
		if c.want == "" {
			err = client.receives("world", 500)
		} else {
			err = client.receives("", 2)
		}
		if err != nil {
			t.Errorf("%s: the pod: %v", c.name, err)
		}
		run(t, "sh", "-c", "nft 'add table inet own; delete table inet own'; "+c.undo)
	}
	run(t, "sh", "-ec", forwardingOn)
	run(t, "sh", "-c", "ip link add idle up type veth && ip addr add 203.0.113.1/24 dev idle && ip route replace default dev idle")
	if err := h.config.CheckForwarding(t.Context()); err != nil {
		t.Errorf("an uplink without a carrier: %v", err)
	}
}

func macOf(t *testing.T, netns, link string) string {
	t.Helper()
	fields := strings.Fields(run(t, "nsenter", "--net="+netns, "ip", "-brief", "link", "show", link))
	return fields[2]
}

// Without a default route the check uses the uplink's subnet. It covers each address family of the pods. The agent notices changes of
// iptables-legacy, which has no generation.
func TestForwardingCheckOfBothFamilies(t *testing.T) {
	if !inside(t) {
		return
	}
	aWorld(t)
	run(t, "ip", "addr", "add", "fd00:1::1/64", "dev", "uplink", "nodad")
	h := newNetHost(t)
	h.config.Pulse, h.config.PodCIDR = 20*time.Millisecond, "10.91.7.0/24,fd91:7::/64"
	h.reopen()
	must(h.SetUpPod(t.Context(), aPod()))
	for _, c := range [][3]string{
		{"ip6tables -I FORWARD -j DROP", "table ip6 filter blocks outgoing pod traffic", "ip6tables -D FORWARD 1"},
		{"ip6tables -I FORWARD -i uplink -j DROP", "table ip6 filter blocks replies to pods", "ip6tables -D FORWARD 1"},
		{"iptables-legacy -I FORWARD -j DROP", "iptables-legacy", "iptables-legacy -D FORWARD 1"},
	} {
		run(t, "sh", "-c", c[0])
		h.awaitRefusal(c[1])
		run(t, "sh", "-c", c[2])
		h.awaitRefusal("")
	}
}

// awaitRefusal waits until NetworkRefused contains a text, or for "" until it is empty.
func (h *netHost) awaitRefusal(want string) {
	h.t.Helper()
	eventually(h.t, func() error {
		if got := h.NetworkRefused(); !strings.Contains(got, want) || (got == "") != (want == "") {
			return fmt.Errorf("NetworkRefused is %q, want %q", got, want)
		}
		return nil
	})
}

// BenchmarkCheckForwarding measures the firewall check beside a blocklist of 200,000 addresses.
func BenchmarkCheckForwarding(b *testing.B) {
	if os.Getenv(envInside) == "" {
		b.Skip("only in a network of its own: unshare -nm env " + envInside + "=1 go test -tags realhost -bench CheckForwarding")
	}
	aWorld(b)
	withDebianPackages(b)
	rules := []byte("table inet own {\nset blocked { type ipv4_addr; elements = {")
	for i := range 200_000 {
		rules = fmt.Appendf(rules, "100.%d.%d.%d,", 64+i>>16, i>>8&255, i&255)
	}
	rules = append(rules, "} }\nchain fw { type filter hook forward priority 0; ip saddr @blocked drop; }\n}\n"...)
	file := filepath.Join(b.TempDir(), "blocklist.nft")
	if err := os.WriteFile(file, rules, 0o600); err != nil {
		b.Fatal(err)
	}
	run(b, "nft", "-f", file)
	h := newNetHost(b)
	h.config.Pulse = time.Hour
	h.reopen()
	h.setUp(aPod())
	b.ReportAllocs()
	defer reportCPU(b)()
	for b.Loop() {
		if err := h.config.CheckForwarding(b.Context()); err != nil {
			b.Fatal(err)
		}
	}
}
