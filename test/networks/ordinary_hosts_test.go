//go:build realhost

package networks

import (
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/testkit/sandbox"
	"github.com/picketd/picket/test/recipes"
)

// ordinaryHost is a host as people have it. Before its setup, eth0 has $ADDRESS in the fleet's network $NET.0/24, and eth1 has the default
// route, through 198.18.0.1. That router is also the name server, and has 198.19.0.1 on the link of eth0.
type ordinaryHost struct {
	name string
	// setup runs at each boot, before picketd. With wholeSite it runs on all hosts, and a third host is the only seed.
	setup     string
	wholeSite bool
	// namedSeed puts seedName into cluster.join, in place of the seed's address.
	namedSeed bool
	// release is the commit with which all hosts start, if it is not this source.
	release string
	// service runs beside picketd, and whenUp succeeds once it has started.
	service, whenUp string
	// story is what happens to the host while it has its pod.
	story func(*site)
	// problem is what picket status must say about a pod without a network. The remedy in its message must work.
	problem string
	// warning is what an event must say about a pod that resolves no name.
	warning string
}

const (
	secondUplink = "ip address flush dev eth0; ip address add 198.19.0.12/24 dev eth0\n"
	// Tailscale asks table 52 before main.
	table52   = "ip rule add priority 5270 lookup 52; ip route add throw $NET.0/24 table 52\n"
	enableUFW = `mkdir -p /etc/ufw; cp -r $DEBIAN/etc/ufw $DEBIAN/etc/default /etc
		cp /usr/share/ufw/iptables/*.rules /usr/share/ufw/ufw.conf /etc/ufw
		ufw allow 9745; ufw allow 9746/tcp; ufw allow 2222/tcp; ufw --force enable
	`
	manyInterfaces = `for n in $(seq 150); do echo "link add veth$n up type veth peer name peer$n"; echo "link set peer$n up"; done | ip -batch -`
)

var ordinaryHosts = []ordinaryHost{
	{name: "plain"},
	{
		name: "two_uplinks",
		setup: secondUplink + `sysctl net.ipv4.fib_multipath_hash_policy=1
			ip route replace default nexthop via 198.18.0.1 nexthop via 198.19.0.1`,
		story: (*site).preferOtherUplink,
	},
	{name: "backup_uplink", setup: backupUplink, story: func(s *site) {
		s.shell("ip route delete default via 198.18.0.1; sleep 12; ip route add default via 198.18.0.1")
	}},
	{
		name: "VPN_with_a_route_for_each_peer", wholeSite: true, story: (*site).retireFirstDoor,
		setup: `ip address flush dev eth0; ip address add $ADDRESS/32 dev eth0; ip rule add priority 5270 lookup 52
			for peer in 1 $PEERS; do ip route add $NET.$peer dev eth0 table 52; done`,
	},
	{name: "names_of_seeds_are_repointed", namedSeed: true, story: (*site).repointNames},
	{name: "seeds_are_edited", story: (*site).editSeeds},
	{name: "seeds_are_mistyped", story: (*site).mistypeSeed},
	{name: "VPN_with_a_subnet_route", setup: table52 + "ip route add 10.0.0.0/8 via 198.18.0.1 table 52", problem: "10.0.0.0/8 via 198.18.0.1 dev eth1 table 52"},
	{name: "VPN_as_the_way_out", setup: table52 + "ip route add default via 198.18.0.1 table 52", problem: "dev eth1 table 52"},
	{name: "Outline", problem: "table 7113", setup: `ip rule add priority 28958 not fwmark 0x711e lookup 7113
		ip route add throw $NET.0/24 table 7113; ip route add default via 198.18.0.1 table 7113`},
	{name: "wg-quick", setup: `ip route add default via 198.18.0.1 table 51820
		ip rule add not fwmark 51820 lookup 51820; ip rule add lookup main suppress_prefixlength 0`},
	{name: "OpenVPN", setup: "for net in 0.0.0.0/1 128.0.0.0/1 10.0.0.0/8; do ip route add $net via 198.18.0.1; done"},
	{name: "many_interfaces", setup: manyInterfaces},
	{
		name: "Docker",
		service: `echo {} >/run/daemon.json
			exec dockerd --config-file=/run/daemon.json --containerd=$DIR/c/c.sock --data-root=/run/docker-data --storage-driver=vfs \
				--host=unix:///run/dockerd.sock --pidfile=/run/dockerd.pid --exec-root=/run/dockerd`,
		whenUp: "docker --host=unix:///run/dockerd.sock network inspect bridge",
	},
	{name: "libvirt", setup: `sysctl net.ipv4.ip_forward=1; ip link add virbr0 up type bridge; ip address add 192.168.122.1/24 dev virbr0
		iptables -I FORWARD -i virbr0 -j REJECT; iptables -I FORWARD -o virbr0 -j REJECT`},
	{name: "ufw", setup: enableUFW, story: (*site).closePortWithUFW},
	{name: "ufw_after_picket", story: func(s *site) { s.shell(enableUFW); s.closePortWithUFW() }},
	{name: "ufw_that_denies_routing", story: func(s *site) { s.shell(enableUFW); s.blockPodsWithUFW("route deny from any to any") }},
	{name: "ufw_that_rejects_routing", setup: enableUFW, story: func(s *site) { s.blockPodsWithUFW("default reject routed") }},
	{name: "default_policy_after_picket", story: func(s *site) { s.shell("iptables -A FORWARD -j REJECT") }},
	{name: "port_closed_behind_other_rules", story: (*site).closePortBehindOtherRules},
	{name: "systemd-resolved", setup: `mkdir /run/systemd/resolve
		cp /etc/resolv.conf /run/systemd/resolve; echo nameserver 127.0.0.53 >/etc/resolv.conf`},
	{name: "dnsmasq_on_loopback", setup: "echo nameserver 127.0.0.1 >/etc/resolv.conf", warning: "loopback"},
	{name: "statsd_on_loopback", story: (*site).replaceStatsd},
	{name: "web_server", story: (*site).restartWebServer},
}

const backupUplink = secondUplink + "ip route add default via 198.19.0.1 metric 200"

// PICKET_RELEASE=COMMIT runs the rows with the programs of a release.
func TestRealOrdinaryHosts(t *testing.T) {
	t.Parallel()
	for _, host := range ordinaryHosts {
		t.Run(host.name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, host)
			s.followRemedy()
			s.expectService("after the start")

			if host.story != nil {
				host.story(s)
			}
			s.stayQuiet(12 * time.Second) // one pass of each periodic check
			s.expectService("after the story")

			s.update()
			s.expectService("after an update")

			s.reboot()
			s.followRemedy()
			s.expectService("after a reboot")
		})
	}
}

// A host gives up an address at which nobody reaches it any more.
func TestRealUplinkFailsForGood(t *testing.T) {
	t.Parallel()
	s := newSite(t, ordinaryHost{setup: backupUplink})
	s.Timeout = 2 * time.Minute
	container := s.awaitContainer("")
	s.shell("ip link set eth1 down")
	began := time.Now()
	s.awaitAddress(netip.MustParseAddr("198.19.0.12"))
	t.Logf("the fleet has the address after %s", since(began))
	s.keepsContainer(container)
}

// Behind NAT, no address of the host works. picket status names the remedy.
func TestRealHostThatIsNotReached(t *testing.T) {
	t.Parallel()
	s := newSite(t, ordinaryHost{setup: secondUplink + `ip link set eth1 down; ip route add default via 198.19.0.1
		sysctl net.ipv4.conf.all.accept_redirects=0 net.ipv4.conf.eth0.accept_redirects=0`})
	s.Timeout = 2 * time.Minute
	container := s.awaitContainer("")

	const public = "203.0.113.12"
	nat := fmt.Sprintf(`iptables -t nat -A POSTROUTING -s %[1]s -j SNAT --to-source %[2]s
		iptables -t nat -A PREROUTING -d %[2]s -j DNAT --to-destination %[1]s
		iptables -t raw -A PREROUTING -d %[1]s -j DROP`, s.address, public)
	s.Must(s.subject.Stop())
	s.Must(sandbox.Run(s.RouterNamespace(), exec.Command("sh", "-ec", nat)))
	s.Must(s.subject.Start(t.Context()))

	remedy := fmt.Sprintf("cannot reach %s at %s, set cluster.advertise and api.advertise", s.subject.Name, s.address)
	s.Eventually("picket status names the remedy", func() error {
		time.Sleep(time.Second) // each poll starts a program
		if status, _ := s.Try(s.subject, "", "status"); !strings.Contains(status, remedy) {
			return fmt.Errorf("want %q:\n%s", remedy, status)
		}
		return nil
	})
	for _, h := range s.Hosts {
		status, _ := s.Try(h, "", "status")
		t.Logf("picket status on %s:\n%s", h.Name, status)
	}
	s.stayQuiet(0)

	s.Must(s.subject.Configure(func(config map[string]any) {
		config["cluster.advertise"] = public + ":9745"
		config["api.advertise"] = public + ":9746"
	}))
	s.Must(s.subject.Restart(t.Context()))
	s.awaitHealth()
	s.keepsContainer(container)
}

// preferOtherUplink first leaves both uplinks equal. Then most lookups of the route return the address that the host has not chosen.
func (s *site) preferOtherUplink() {
	s.stayQuiet(40 * time.Second)
	own, other := "198.18.0.1", "198.19.0.1"
	if s.address.String() == "198.19.0.12" {
		own, other = other, own
	}
	s.shell("ip route replace default nexthop via " + own + " weight 1 nexthop via " + other + " weight 50")
	s.stayQuiet(80 * time.Second)
}

func (s *site) retireFirstDoor() {
	first := s.Hosts[2]
	s.Run(first, "", "leave")
	s.Run(s.witness, "", "delete", "node", first.Name, "--ignore-not-found")
	s.Must(first.Crash())
	s.peers = "11 12"
	for _, h := range s.Hosts[:2] {
		s.shellOn(h, "ip route delete $NET.13 table 52")
	}
	s.stayQuiet(80 * time.Second)
}

// closePortWithUFW runs the rule that SECURITY.md and picket check suggest.
func (s *site) closePortWithUFW() {
	command, err := recipes.Command("../../SECURITY.md", "What is exposed without credentials", "ufw route")
	s.Must(err)
	rule := strings.TrimPrefix(command, "ufw route ")

	s.shell("ufw deny 8080")
	s.expectService("after ufw deny")
	if note := s.shell("picket check - 2>&1 <<END\n" + webDaemon + "END"); !strings.Contains(note, "ufw route "+rule) {
		s.T.Errorf("picket check does not say how to close the port:\n%s", note)
	}

	s.shell("ufw route " + rule)
	s.Until("the port is closed", func() bool { return s.answers(s.witness, s.address, 8080, "pod") != nil })
	s.shell("ufw reload")
	if s.answers(s.witness, s.address, 8080, "pod") == nil {
		s.T.Error("the port is open after ufw reload")
	}
	s.Must(s.podFetches(router))
	s.shell("ufw route delete " + rule)
}

// closePortBehindOtherRules appends a rule for the pod's port behind a rule that does not concern pods.
func (s *site) closePortBehindOtherRules() {
	const rule = "FORWARD -o picket+ -p tcp -m tcp --dport 80 -j DROP"
	s.shell("iptables -A FORWARD -i wg0 -j DROP; iptables -A " + rule)

	s.Until("the port is closed", func() bool { return s.answers(s.witness, s.address, 8080, "pod") != nil })
	s.awaitOutput("iptables -A "+rule, "get", "events", "--field-selector=reason=FirewallRulesMoved")
	s.Must(s.podFetches(router))

	s.shell("iptables -D " + rule)
}

// blockPodsWithUFW follows the remedy for a rule that takes the pods' network. It must leave ufw working, and open no port by itself.
func (s *site) blockPodsWithUFW(rule string) {
	s.shell("ufw " + rule)
	status := s.awaitOutput("ufw blocks", "status")
	commands := regexp.MustCompile(`ufw route [-\w ]+`).FindAllString(status, 2)
	if len(commands) != 2 {
		s.T.Fatalf("picket status lacks the commands for outgoing traffic and for a port:\n%s", status)
	}

	s.shell(commands[0] + "; ufw reload; ufw status | grep -x 'Status: active'")
	s.Must(s.podFetches(router))
	if s.answers(s.witness, s.address, 8080, "pod") == nil {
		s.T.Error("the remedy for outgoing traffic has opened the port")
	}
	s.shell(strings.Replace(commands[1], "CONTAINER_PORT", "80", 1))
	s.awaitOutput("Nothing is wrong", "status")
}

// replaceStatsd moves a sender that keeps its socket from a program to the pod, and back.
func (s *site) replaceStatsd() {
	const address = "127.0.0.1:8125"
	program := s.listenUDP(s.subject.Namespace, address)
	sender, err := s.subject.Dial(s.T.Context(), "udp", address)
	s.Must(err)
	defer sender.Close()
	reaches := func(what string, receiver net.PacketConn) {
		s.Eventually("a line reaches "+what, func() error {
			_, _ = sender.Write([]byte("logins:1|c")) // it fails while nothing listens
			_ = receiver.SetReadDeadline(time.Now().Add(200 * time.Millisecond))
			_, _, err := receiver.ReadFrom(make([]byte, 100))
			return err
		})
	}
	s.update()
	reaches("the program", program)

	s.Must(program.Close())
	var uid string
	s.Until("the replaced pod is no longer listed", func() bool {
		uid = s.Run(s.subject, "", "get", "pods", "-o", "jsonpath={.items[*].metadata.uid}")
		return len(strings.Fields(uid)) == 1
	})
	reaches("the pod", s.listenUDP(fmt.Sprintf("/proc/%d/root%s/run/pods/%s/net", s.subject.PID(), s.subject.Dir, uid), ":8125"))
	reaches("the restarted program", s.listenUDP(s.subject.Namespace, address))
}

// restartWebServer lets a waiting pod take the port of a program that restarts.
func (s *site) restartWebServer() {
	server := s.serve(s.subject.Namespace, ":80", "program")
	proxy := strings.NewReplacer("web", "proxy", "8080", "80", "8125", "8126").Replace(webDaemon)
	s.Run(s.witness, proxy, "apply", "-f", "-")
	s.awaitOutput("used by a program", "get", "events")
	s.Must(s.answers(s.witness, s.address, 80, "program"))

	s.Must(server.Close())
	s.Eventually("the pod has the port", func() error { return s.answers(s.witness, s.address, 80, "pod") })
	s.serve(s.subject.Namespace, ":80", "program")
	s.awaitOutput("gets that program's traffic", "status")
	s.awaitOutput("gets that program's traffic", "get", "events")

	s.Run(s.witness, "", "delete", "daemonset/proxy")
	s.Eventually("the program has the port", func() error { return s.answers(s.witness, s.address, 80, "program") })
}
