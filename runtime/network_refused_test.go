//go:build realhost

package runtime_test

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/runtime"
)

// suggestedCommands returns the commands in a refusal.
func suggestedCommands(refusal string) (forPods, forHostPorts string) {
	_, forPods, _ = strings.Cut(refusal, ": run ")
	forPods, _, _ = strings.Cut(forPods, ", and add")
	_, forHostPorts, _ = strings.Cut(refusal, ", also run ")
	return forPods, forHostPorts
}

// Where rules of the host refuse what pods send, the agent names them, and the command that it names lets pods through, and nothing else.
func TestRulesThatRefusePods(t *testing.T) {
	if !inside(t) {
		return
	}
	world := aWorld(t)
	withDebianPackages(t)
	h := newNetHost(t)
	h.config.Pulse = 100 * time.Millisecond
	h.reopen()
	p := aPod()
	p.Ports = []runtime.PortMapping{{HostPort: 8080, ContainerPort: 80, Protocol: "tcp"}}
	address := h.setUp(p)
	serve(t, h.path(p.UID, "net"), ":80", "pod")
	serve(t, world, ":80", "world")
	h.awaitRefusal("")
	for _, c := range []struct{ rules, told string }{
		{"nft 'add table inet filter; add chain inet filter forward { type filter hook forward priority 0; policy drop; }'", "chain forward of table inet filter blocks"},
		{"nft 'add table inet last; add chain inet last end { type filter hook forward priority 99; }; add rule inet last end reject'", "chain end of table inet last blocks"},
		{"iptables -I FORWARD -j REJECT; iptables -I FORWARD -p tcp --dport 81 -j REJECT", "chain FORWARD of table ip filter blocks"},
		{"iptables -t raw -A PREROUTING -s " + address + "/24 -j DROP", "chain PREROUTING of table ip raw blocks"},
		{"iptables -N USER; iptables -A USER -j DROP; iptables -I FORWARD 2 -j USER", "chain USER of table ip filter blocks"},
		{"nft 'add table ip6 filter; add chain ip6 filter forward { type filter hook forward priority 0; policy drop; }'", ""}, // pods have none of these addresses
	} {
		run(t, "sh", "-c", c.rules)
		h.awaitRefusal(c.told)
		forPods, forHostPorts := suggestedCommands(h.NetworkRefused())
		run(t, "sh", "-c", forPods)
		h.awaitRefusal("")
		in(t, h.path(p.UID, "net"), func() error { return expect("192.0.2.2:80", "world") })
		if forHostPorts != "" {
			in(t, world, func() error { return silent("192.0.2.1:8080") })
			run(t, "sh", "-c", forHostPorts)
		}
		in(t, world, func() error { return expect("192.0.2.1:8080", "pod") })
	}
	if rules := run(t, "iptables", "-S", "FORWARD"); !regexp.MustCompile(`^-P .*\n-A .* --dport 81 `).MatchString(rules) {
		t.Errorf("the host's earlier rule must still apply to pods:\n%s", rules)
	}
	if rules := run(t, "iptables", "-S", "USER"); strings.Contains(rules, "ACCEPT") {
		t.Errorf("the host's rules behind a chain must still apply to pods:\n%s", rules)
	}

	run(t, "iptables", "-t", "raw", "-A", "PREROUTING", "-i", "uplink", "-p", "udp", "-j", "DROP")
	h.awaitRefusal("change or delete rule 3 of: iptables -t raw -L PREROUTING")
	run(t, "nft", "add table inet first; add chain inet first pre { type filter hook prerouting priority -310; }; "+
		"add rule inet first pre iifname uplink meta l4proto udp drop")
	h.awaitRefusal("change or delete the rule in: nft list chain inet first pre")

	run(t, "nft", "add rule inet filter forward reject") // a refusal is heard sooner than silence
	in(t, world, func() error { return silent(address + ":80") })
	h.tearDown(p.UID)
}

// The check that follows an upgrade cannot wait for the next periodic test.
func TestARestartTestsTheFirewallAtOnce(t *testing.T) {
	if !inside(t) {
		return
	}
	aWorld(t)
	h := newNetHost(t)
	h.config.Pulse = time.Hour
	h.reopen()
	p := aPod()
	h.setUp(p)
	run(t, "iptables", "-A", "FORWARD", "-i", "uplink", "-j", "DROP")

	h.reopen()
	h.awaitRefusal("blocks replies to pods")
	if refusal := h.NetworkRefused(); strings.Contains(refusal, " -i ") {
		t.Errorf("the advice lifts the restrictions of outgoing traffic: %s", refusal)
	}
	eventually(t, func() error {
		select {
		case <-h.NetworkRefusalChanges():
			return nil
		default:
			return errors.New("the change is not signaled")
		}
	})
	h.tearDown(p.UID)
}

// Older plugins need iptables, and one that this kernel knows: an event names the command that gives it to them.
func TestPodNetworkWithoutUsableIptables(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	sbin := t.TempDir()
	t.Setenv("PATH", sbin+":/bin") // real plugins, and only this iptables
	fails := func(says string) {
		t.Helper()
		p := aPod()
		if _, err := h.SetUpPod(t.Context(), p); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%v, want %q", err, says)
		}
	}
	fails("install the package iptables")
	legacy := "#!/bin/sh\n[ $1 != --version ] || exec echo 'iptables v1.8.9 (legacy)'\necho \"iptables v1.8.9 (legacy): can't initialize iptables table \\`nat': Table does not exist (do you need to insmod?)\" >&2\nexit 3\n"
	if err := os.WriteFile(filepath.Join(sbin, "iptables"), []byte(legacy), 0o755); err != nil {
		t.Fatal(err)
	}
	fails("update-alternatives --set iptables /usr/sbin/iptables-nft")
}

// With nft alone the built-in network works and is restored after a flush. A host port needs more: the error names the packages, and the
// pod can be removed, with old plugins and without any.
func TestPodNetworkWithNftablesOnly(t *testing.T) {
	if !inside(t) {
		return
	}
	world := aWorld(t)
	run(t, "ip", "-n", "picket-test-world", "route", "del", "10.91.7.0/24")
	withDebianPackages(t)
	sbin := t.TempDir()
	if err := os.Symlink("/usr/sbin/nft", filepath.Join(sbin, "nft")); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", sbin+":/bin")
	h := newNetHost(t)
	h.plugin("portmap", `echo '{"code": 999, "msg": "neither iptables nor ip6tables usable"}'; exit 1`)
	for _, c := range []struct{ plugins, want string }{{h.plugins, "iptables"}, {t.TempDir(), "install the package iptables"}} {
		h.config.Pulse, h.config.CNIBin = 50*time.Millisecond, []string{c.plugins}
		h.reopen()
		p := aPodWithPort(8080)
		if _, err := h.SetUpPod(t.Context(), p); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%v, want %q", err, c.want)
		}
		h.tearDown(p.UID)
	}
	p := aPod()
	h.setUp(p)
	echo(t, world, ":53", "world")
	run(t, "nft", "flush", "ruleset")
	client := dialUDP(t, h.path(p.UID, "net"), "192.0.2.2:53")
	eventually(t, func() error { return client.receives("world", 10) })
	h.tearDown(p.UID)
	if rules := run(t, "nft", "list", "ruleset"); strings.Contains(rules, p.UID) {
		t.Errorf("left:\n%s", rules)
	}
}
