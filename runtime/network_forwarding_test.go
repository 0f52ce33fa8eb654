//go:build realhost

package runtime_test

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/runtime"
)

// twoNetworks is a host between a neighbor and a private network, in both address families. Each side routes everything to the host.
type twoNetworks struct {
	*netHost
	neighbor, private string // network namespaces
	pod               runtime.PodConfig
	podIPs            []string
}

var (
	hostIPs     = []string{"192.0.2.1", "fd00:1::1"}
	neighborIPs = []string{"192.0.2.2", "fd00:1::2"}
	privateIPs  = []string{"203.0.113.2", "fd00:2::2"}
)

func newTwoNetworks(t *testing.T) *twoNetworks {
	t.Helper()
	run(t, "mount", "-t", "tmpfs", "none", "/run")
	withDebianPackages(t)
	n := &twoNetworks{neighbor: plugIn(t, "uplink", "192.0.2", "fd00:1:"), private: plugIn(t, "private", "203.0.113", "fd00:2:"), netHost: newNetHost(t)}
	n.config.PodCIDR, n.config.Pulse = "10.91.7.0/24,fd00:91:7::/64", 100*time.Millisecond
	n.reopen()
	return n
}

// plugIn connects a machine, which answers on port 80, to a new interface of the host. It returns the machine's network namespace.
func plugIn(t *testing.T, link, prefix4, prefix6 string) string {
	t.Helper()
	run(t, "sh", "-ec", `ip netns add $0; echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad
		ip netns exec $0 sh -c 'echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad'
		ip link add $0 up type veth peer name eth0 netns $0; ip address add $1.1/24 dev $0; ip address add $2:1/64 dev $0 nodad
		ip -n $0 link set lo up; ip -n $0 link set eth0 up; ip -n $0 address add $1.2/24 dev eth0; ip -n $0 address add $2:2/64 dev eth0 nodad
		ip -n $0 route add default via $1.1; ip -n $0 route add default via $2:1`, link, prefix4, prefix6)
	serve(t, "/run/netns/"+link, ":80", link)
	return "/run/netns/" + link
}

func (n *twoNetworks) startPod() {
	n.t.Helper()
	n.pod = aPodWithPort(8080)
	n.podIPs = must(n.SetUpPod(n.t.Context(), n.pod)).IPs
	serve(n.t, n.path(n.pod.UID, "net"), ":80", "pod")
}

// reaches returns an error unless each address answers with a word in a network namespace. For "", none may answer.
func reaches(netns string, addresses []string, port, word string) error {
	return inNetwork(netns, func() error {
		for _, address := range addresses {
			c, err := net.DialTimeout("tcp", net.JoinHostPort(address, port), 300*time.Millisecond)
			if (err == nil) != (word != "") {
				return fmt.Errorf("from %s to %s, want %q: %w", netns, address, word, err)
			}
			if err == nil {
				c.Close()
				if err := expect(net.JoinHostPort(address, port), word); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

// expectPodWorks waits until the pod reaches both networks, and the neighbor its published port.
func (n *twoNetworks) expectPodWorks() {
	n.t.Helper()
	pod := n.path(n.pod.UID, "net")
	eventually(n.t, func() error {
		return errors.Join(reaches(pod, neighborIPs, "80", "uplink"), reaches(pod, privateIPs, "80", "private"), reaches(n.neighbor, hostIPs, "8080", "pod"))
	})
}

func (n *twoNetworks) expectNoRouter() {
	n.t.Helper()
	n.expectPodWorks()
	eventually(n.t, func() error {
		return errors.Join(reaches(n.neighbor, privateIPs, "80", ""), reaches(n.private, neighborIPs, "80", ""), reaches(n.neighbor, n.podIPs, "80", ""))
	})
}

func (n *twoNetworks) expectRouter() {
	n.t.Helper()
	n.expectPodWorks()
	eventually(n.t, func() error { return reaches(n.neighbor, privateIPs, "80", "private") })
}

const (
	forwardingOn  = "echo 1 >/proc/sys/net/ipv4/ip_forward; echo 1 >/proc/sys/net/ipv6/conf/all/forwarding"
	forwardingOff = "echo 0 >/proc/sys/net/ipv4/ip_forward; echo 0 >/proc/sys/net/ipv6/conf/all/forwarding"
	listSysctls   = "grep -r . /proc/sys/net/ipv4/ip_forward /proc/sys/net/ipv[46]/conf/*/forwarding /proc/sys/net/ipv6/conf/*/accept_ra"
)

func TestHostForwardsOnlyForPods(t *testing.T) {
	if !inside(t) {
		return
	}
	n := newTwoNetworks(t)
	before := run(t, "sh", "-c", listSysctls)
	n.startPod()
	n.expectNoRouter()
	for _, change := range []func(){
		func() { run(t, "nft", "flush", "ruleset") },
		func() {
			run(t, "sh", "-ec", "nft list table ip $0 >/run/saved; nft flush table ip $0; nft -f /run/saved", n.config.BridgeName())
		},
		func() { _ = n.Close(); n.expectNoRouter(); n.open() },
		func() { run(t, "sh", "-ec", forwardingOn); n.expectRouter(); run(t, "sh", "-ec", forwardingOff) },
	} {
		change()
		n.expectNoRouter()
	}

	vpn := plugIn(t, "vpn", "198.51.100", "fd00:3:")
	eventually(t, func() error {
		return errors.Join(reaches(n.path(n.pod.UID, "net"), []string{"198.51.100.2", "fd00:3::2"}, "80", "vpn"), reaches(vpn, privateIPs, "80", ""))
	})
	run(t, "ip", "link", "delete", "vpn")
	n.awaitRefusal("")
	if warning := n.config.OpenForwarding(t.Context()); warning != "" {
		t.Error(warning)
	}

	n.tearDown(n.pod.UID)
	if err := n.UninstallOrphans(t.Context()); err != nil {
		t.Fatal(err)
	}
	_ = n.Close() // it waits for a test of the firewall, which has an interface of its own
	if after := run(t, "sh", "-c", listSysctls+"; nft list tables | grep picket || true"); after != before {
		t.Errorf("before:\n%s\nafter:\n%s", before, after)
	}
}

// A host port needs route_localnet on the bridge. That must not open the host's loopback services to a pod that sends its own packets.
func TestPodsCannotReachTheHostsLoopback(t *testing.T) {
	if !inside(t) {
		return
	}
	n := newTwoNetworks(t)
	serve(t, ownNetwork, "127.0.0.1:5432", "database")
	run(t, "iptables", "-A", "INPUT", "-j", "ACCEPT")
	n.startPod()
	pod, loopback := n.path(n.pod.UID, "net"), []string{"127.0.0.1"}
	run(t, "nsenter", "--net="+pod, "sh", "-ec", "ip address flush lo; echo 1 >/proc/sys/net/ipv4/conf/eth0/route_localnet")
	for range 2 {
		eventually(t, func() error { return reaches(ownNetwork, loopback, "8080", "pod") })
		eventually(t, func() error { return reaches(pod, loopback, "5432", "") })
		run(t, "nft", "flush", "ruleset")
	}
}

func TestRouterStaysARouter(t *testing.T) {
	if !inside(t) {
		return
	}
	n := newTwoNetworks(t)
	run(t, "sh", "-ec", forwardingOn)
	n.startPod()
	n.reopen()
	n.expectRouter()
	if warning := n.config.OpenForwarding(t.Context()); warning != "" {
		t.Error(warning)
	}
	n.tearDown(n.pod.UID)
	if err := n.UninstallOrphans(t.Context()); err != nil {
		t.Fatal(err)
	}
	eventually(t, func() error { return reaches(n.neighbor, privateIPs, "80", "private") })
}

// A gateway turns forwarding on for single interfaces, as networkd's IPv4Forwarding= does: before or after picketd has seen them.
func TestGatewayRoutesAfterItsTunnelRestarts(t *testing.T) {
	if !inside(t) {
		return
	}
	n := newTwoNetworks(t)
	forward := func(link string) { run(t, "sh", "-ec", "echo 1 >/proc/sys/net/ipv4/conf/$0/forwarding", link) }
	forward("private")
	n.startPod()
	for _, picketdFirst := range []bool{false, true, true} {
		run(t, "sh", "-c", "ip link delete tunnel; ip netns delete tunnel; true")
		tunnel := plugIn(t, "tunnel", "198.51.100", "fd00:3:")
		if picketdFirst {
			eventually(t, func() error {
				return errors.Join(reaches(n.path(n.pod.UID, "net"), []string{"198.51.100.2"}, "80", "tunnel"), reaches(tunnel, privateIPs[:1], "80", ""))
			})
		}
		forward("tunnel")
		n.reopen()
		eventually(t, func() error {
			return errors.Join(reaches(tunnel, privateIPs[:1], "80", "private"), reaches(n.neighbor, privateIPs, "80", ""))
		})
	}
	n.tearDown(n.pod.UID)
	if err := n.UninstallOrphans(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := run(t, "sh", "-c", "cd /proc/sys/net/ipv4/conf; cat tunnel/forwarding private/forwarding uplink/forwarding | xargs"); strings.TrimSpace(got) != "1 1 0" {
		t.Errorf("after the uninstallation, the tunnel, the private network and the uplink have the switches %q", got)
	}
}

// Release 1.0.0 wrote the value 1, like every other program, and had only its record to recognize the interfaces.
func TestInterfacesThatAnEarlierReleaseClosedStayClosed(t *testing.T) {
	if !inside(t) {
		return
	}
	n := newTwoNetworks(t)
	n.startPod()
	_ = n.Close()
	run(t, "sh", "-ec", `sed -i 's/,"marked":true//' $0/forwarding-ipv4.json
		for link in uplink private; do echo 1 >/proc/sys/net/ipv4/conf/$link/forwarding; done`, n.config.RunDir)
	n.open()
	for range 2 {
		n.setUpAgain()
		n.expectNoRouter()
	}
}

// That is the step before a downgrade.
func TestForwardAllAppliesEvenIfTheAgentStopsAtOnce(t *testing.T) {
	if !inside(t) {
		return
	}
	n := newTwoNetworks(t)
	n.startPod()
	n.config.ForwardAll, n.config.PodRanges = true, func() runtime.PodRanges { return runtime.PodRanges{Loading: true} }
	n.reopen()
	_ = n.Close()
	n.expectRouter()
}

// With ForwardAll the host is left as earlier releases left it, except for the records. The suggested command then restricts it.
func TestForwardingOfAnEarlierRelease(t *testing.T) {
	if !inside(t) {
		return
	}
	n := newTwoNetworks(t)
	n.startPod()
	n.config.ForwardAll = true
	n.reopen()
	n.expectRouter()

	_ = n.Close()
	run(t, "sh", "-c", "rm $0/forwarding-*", n.config.RunDir)
	n.config.ForwardAll = false
	n.open()
	n.setUpAgain()
	n.expectRouter()
	const command = "sysctl -w net.ipv4.ip_forward=0 net.ipv6.conf.all.forwarding=0"
	if warning := n.config.OpenForwarding(t.Context()); !strings.Contains(warning, command) {
		t.Fatalf("the warning is %q", warning)
	}
	run(t, "sh", "-c", command)
	n.expectNoRouter()
	if warning := n.config.OpenForwarding(t.Context()); warning != "" {
		t.Error(warning)
	}
}

func (n *twoNetworks) setUpAgain() { must(n.SetUpPod(n.t.Context(), n.pod)) }

func TestOtherHostsReachOnlyThePodRange(t *testing.T) {
	if !inside(t) {
		return
	}
	n := newTwoNetworks(t)
	ranges := []netip.Prefix{netip.MustParsePrefix("10.244.1.0/24"), netip.MustParsePrefix("fd00:244::100/120")}
	n.config.PodRanges = func() runtime.PodRanges { return runtime.PodRanges{Host: ranges, Fleet: ranges} }
	n.reopen()
	n.startPod()
	eventually(t, func() error {
		return errors.Join(reaches(n.neighbor, n.podIPs, "80", "pod"), reaches(n.neighbor, privateIPs, "80", ""))
	})
}

// With br_netfilter, the frames between the ports of a hypervisor's bridge pass the chain forward.
func TestBridgedMachinesAreNotFiltered(t *testing.T) {
	if !inside(t) {
		return
	}
	n := newTwoNetworks(t)
	guest := plugIn(t, "guest", "198.51.100", "fd00:3:")
	run(t, "sh", "-ec", `ip link add br0 up type bridge nf_call_iptables 1; ip address flush uplink; ip address flush guest
		ip link set uplink master br0; ip link set guest master br0; ip address add 192.0.2.1/24 dev br0; ip -n guest address add 192.0.2.3/24 dev eth0`)
	n.startPod()
	eventually(t, func() error {
		return errors.Join(reaches(guest, neighborIPs[:1], "80", "uplink"), reaches(n.neighbor, hostIPs[:1], "8080", "pod"), reaches(n.neighbor, privateIPs[:1], "80", ""))
	})
}

// startDocker runs dockerd with a containerd of its own, and returns the network namespace of a container on its bridge.
func startDocker(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	config := fmt.Sprintf(`{"data-root": "%s/data", "storage-driver": "vfs", "log-level": "warn", "bip": "172.17.0.1/16"}`, dir)
	if err := os.WriteFile(filepath.Join(dir, "daemon.json"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	run(t, "sh", "-c", "mkdir -p /etc/docker; mount -t tmpfs none /etc/docker; mount -t tmpfs none /opt") // it writes to both
	start(t, "dockerd", "--config-file", filepath.Join(dir, "daemon.json"))
	eventually(t, func() error {
		return exec.Command("docker", "--host=unix:///run/docker.sock", "network", "inspect", "bridge").Run()
	})
	run(t, "sh", "-ec", `ip netns add container; ip link add container up master docker0 type veth peer name eth0 netns container
		ip -n container link set eth0 up; ip -n container address add 172.17.0.2/16 dev eth0; ip -n container route add default via 172.17.0.1`)
	return "/run/netns/container"
}

// Docker sets the policy DROP only if it is the one that turns forwarding on.
func testBesideDocker(t *testing.T, dockerFirst bool) {
	if !inside(t) {
		return
	}
	n := newTwoNetworks(t)
	if !dockerFirst {
		n.startPod()
	}
	container := startDocker(t)
	if dockerFirst {
		n.startPod()
	}
	n.expectNoRouter()
	eventually(t, func() error { return reaches(container, neighborIPs[:1], "80", "uplink") })
	if rules := run(t, "iptables", "-S", "FORWARD"); !strings.HasPrefix(rules, "-P FORWARD DROP") {
		t.Errorf("Docker has not protected the host:\n%s", rules)
	}
}

func TestDockerStartsFirst(t *testing.T) { testBesideDocker(t, true) }
func TestDockerStartsLater(t *testing.T) { testBesideDocker(t, false) }

func TestBridgeIsRepaired(t *testing.T) {
	if !inside(t) {
		return
	}
	n := newTwoNetworks(t)
	n.startPod()
	const port = "$(ls /proc/sys/net/ipv4/conf | grep vethpk)"
	for _, damage := range []string{
		"ip link set " + port + " nomaster", "ip link set " + port + " down", "ip address flush $0", "ip link set $0 down", "ip link delete $0",
	} {
		t.Log(damage)
		run(t, "sh", "-ec", damage+"; nsenter --net=$1 ip neighbor flush all", n.config.BridgeName(), n.path(n.pod.UID, "net"))
		n.expectPodWorks()
		eventually(t, func() error { return reaches(ownNetwork, []string{"127.0.0.1"}, "8080", "pod") })
	}
	run(t, "sh", "-ec", "ip link delete "+port)
	n.awaitRefusal("pod default/web is not connected")
	n.tearDown(n.pod.UID)
	n.awaitRefusal("")
}

// The kernel of this machine has the modules, so a script repeats the error of iptables-nft on a cloud image of EL10.
func TestCheckTriesWhatPodsNeed(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	h.config.PodCIDR = "10.91.7.0/24,fd00:91:7::/64"
	before := h.traces()
	if err := h.config.CheckKernel(t.Context()); err != nil {
		t.Error(err)
	}
	h.leavesOnly(before)
	beforeRestore(t, "echo 'Warning: Extension comment revision 0 not supported, missing kernel module?' >&2; exit 4")
	if err := h.config.CheckKernel(t.Context()); err == nil || !strings.Contains(err.Error(), "dnf install kernel-modules-extra") {
		t.Errorf("without the modules: %v", err)
	}
}
