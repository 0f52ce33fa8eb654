//go:build realhost

package runtime_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/picketd/picket/runtime"
)

// Docker and ufw have the host forward nothing by default. Pods reach the world all the same, and the world their published ports
// and nothing else of them; what the host's own rules say is still true.
func TestPodNetworkWhereNothingIsForwarded(t *testing.T) {
	if !inside(t) {
		return
	}
	world := aWorld(t)
	run(t, "iptables", "-P", "FORWARD", "DROP")
	run(t, "iptables", "-A", "FORWARD", "-p", "tcp", "--dport", "81", "-j", "REJECT")
	h := newNetHost(t)
	p := aPod()
	p.Ports = []runtime.PortMapping{{HostPort: 8080, ContainerPort: 80, Protocol: "tcp"}}
	address := h.setUp(p)
	serve(t, h.path(p.UID, "net"), ":80", "pod")
	serve(t, world, ":80", "world")
	serve(t, world, ":81", "forbidden")
	run(t, "iptables", "-A", "FORWARD", "-j", "REJECT") // a refusal is heard sooner than silence
	reach := func() {
		t.Helper()
		in(t, h.path(p.UID, "net"), func() error { return expect("192.0.2.2:80", "world") })
		in(t, world, func() error { return errors.Join(expect("192.0.2.1:8080", "pod"), silent(address+":80")) })
	}
	reach()
	in(t, h.path(p.UID, "net"), func() error { return silent("192.0.2.2:81") })
	before := h.traces()
	h.setUp(p)
	if after := h.traces(); after != before {
		t.Errorf("before:\n%s\nafter:\n%s", before, after)
	}
	run(t, "iptables", "-F", "FORWARD") // as who loads a firewall anew
	h.setUp(p)
	run(t, "iptables", "-A", "FORWARD", "-j", "REJECT")
	reach()
	h.tearDown(p.UID)
}

// aWorld is a host beside ours, 192.0.2.2, which has a route to our pods. Ours is 192.0.2.1 to it.
func aWorld(t testing.TB) (netns string) {
	t.Helper()
	run(t, "mount", "-t", "tmpfs", "none", "/run") // ip keeps its namespaces there
	run(t, "ip", "netns", "add", "picket-test-world")
	run(t, "ip", "link", "add", "uplink", "type", "veth", "peer", "name", "eth0", "netns", "picket-test-world")
	run(t, "ip", "addr", "add", "192.0.2.1/24", "dev", "uplink")
	run(t, "ip", "link", "set", "uplink", "up")
	run(t, "ip", "-n", "picket-test-world", "addr", "add", "192.0.2.2/24", "dev", "eth0")
	run(t, "ip", "-n", "picket-test-world", "link", "set", "eth0", "up")
	run(t, "ip", "-n", "picket-test-world", "route", "add", "10.91.7.0/24", "via", "192.0.2.1")
	return "/run/netns/picket-test-world"
}

// Podman's default network is ours, too. The host sends all that is for these addresses to the interface that had them first: where
// it is not our bridge, no pod is set up.
func TestPodNetworkThatAnotherInterfaceHas(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	podman := func() {
		run(t, "ip", "link", "add", "podman0", "type", "bridge")
		run(t, "ip", "addr", "add", "10.91.7.1/24", "dev", "podman0")
		run(t, "ip", "link", "set", "podman0", "up")
	}
	podman()
	p := aPod()
	refused := func(says string) {
		t.Helper()
		if _, err := h.SetUpPod(t.Context(), p); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%v, want %q", err, says)
		}
	}
	refused("runtime.podCIDR: interface podman0 has 10.91.7.1/24")
	run(t, "ip", "link", "del", "podman0")
	h.setUp(p)
	podman()
	h.tearDown(p.UID)
	address := h.setUp(p)
	serve(t, h.path(p.UID, "net"), ":80", "pod")
	in(t, ownNetwork, func() error { return expect(address+":80", "pod") })
	h.tearDown(p.UID)
}
