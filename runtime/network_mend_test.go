//go:build realhost

package runtime_test

import (
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/runtime"
)

// Whoever loads a firewall anew flushes the rules of pods with it. They come back without a restart, also for clients and pods that did not pause,
// and end with their pods.
func TestFlushedRulesComeBack(t *testing.T) {
	if !inside(t) {
		return
	}
	world := aWorld(t)
	run(t, "ip", "-n", "picket-test-world", "route", "del", "10.91.7.0/24")
	h := newNetHost(t)
	h.config.Pulse = time.Second
	h.reopen()
	h.warmUp()
	before := h.traces()
	p := aPod()
	p.Ports = []runtime.PortMapping{{HostPort: 8080, ContainerPort: 80, Protocol: "tcp"}, {HostPort: 8053, ContainerPort: 53, Protocol: "udp"}}
	h.setUp(p)
	serve(t, h.path(p.UID, "net"), ":80", "pod")
	echo(t, h.path(p.UID, "net"), ":53", "pod")
	echo(t, world, ":53", "world")
	flush := func() { run(t, "sh", "-c", "printf '*nat\nCOMMIT\n*filter\nCOMMIT\n' | iptables-restore") }
	reach := func() error { return inNetwork(world, func() error { return expect("192.0.2.1:8080", "pod") }) }
	flush()
	eventually(t, reach)
	if err := h.Close(); err != nil {
		t.Fatal(err)
	}
	flush()
	client, sender := dialUDP(t, world, "192.0.2.1:8053"), dialUDP(t, h.path(p.UID, "net"), "192.0.2.2:53")
	if err := errors.Join(client.receives("", 10), sender.receives("", 10)); err != nil {
		t.Error(err)
	}
	h.open()
	eventually(t, func() error { return errors.Join(reach(), client.receives("pod", 10), sender.receives("world", 10)) })
	h.tearDown(p.UID)
	if after := h.traces(); after != before {
		t.Errorf("before:\n%s\nafter:\n%s", before, after)
	}
}

// A firewall can be flushed again while the rules come back: whatever is missing then comes back too, for each pod, address and purpose.
func TestEachLostRuleComesBack(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	h.config.Pulse, h.config.PodCIDR = 100*time.Millisecond, "10.91.7.0/24,fd91:7::/64"
	h.reopen()
	uids := []string{aPod().UID, aPod().UID}
	slices.Sort(uids) // as they are restored
	for i, uid := range uids {
		p := aPod()
		p.UID, p.Ports = uid, []runtime.PortMapping{{HostPort: 8080 + int32(i), ContainerPort: 80, Protocol: "tcp"}}
		if _, err := h.SetUpPod(t.Context(), p); err != nil {
			t.Fatal(err)
		}
	}
	jumps := func(iptables string) (rules []string) { // to the chains of the pods
		for rule := range strings.Lines(run(t, iptables, "--table", "nat", "--list-rules")) {
			if strings.Contains(rule, "-j CNI-") && !strings.Contains(rule, "-j CNI-HOSTPORT-SETMARK") {
				rules = append(rules, rule)
			}
		}
		slices.Sort(rules)
		return rules
	}
	for _, iptables := range []string{"iptables", "ip6tables"} {
		before := jumps(iptables)
		if len(before) != 7 { // two of each pod, and three to the chains that all share
			t.Fatalf("%s: %q", iptables, before)
		}
		back := func() error {
			if now := jumps(iptables); !slices.Equal(now, before) {
				return fmt.Errorf("%s: %q, not %q", iptables, now, before)
			}
			return nil
		}
		for _, rule := range before {
			eventually(t, func() error { // the last repair may still be replacing this rule
				return exec.CommandContext(t.Context(), "sh", "-c", iptables+" --table nat "+strings.Replace(rule, "-A", "--delete", 1)).Run()
			})
			eventually(t, back)
		}
	}
	beforeRestore(t, `case $rules in *"dnat name"*`+uids[0]+`*) exit 1; esac`)
	run(t, "iptables", "--table", "nat", "--flush")
	eventually(t, func() error {
		if now := jumps("iptables"); len(now) != 6 {
			return fmt.Errorf("one pod's ports cannot be restored; the other rules: %q", now)
		}
		return nil
	})
}
