//go:build realhost

package network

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

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/sys/thread"
)

func TestRouteThatAppearsAfterTheRedirect(t *testing.T) {
	r, address := NewRedirect(Config{Bridge: "picket0"}, nil), netip.MustParseAddr("10.87.0.1")
	lo := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: 1}}
	addRoute := func(cidr string) error {
		_, subnet, err := net.ParseCIDR(cidr)
		return errors.Join(err, netlink.RouteAdd(&netlink.Route{LinkIndex: lo.Index, Dst: subnet}))
	}
	err := thread.Isolate(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		if err := errors.Join(netlink.LinkSetUp(lo), netlink.RouteAdd(r.localRoute(address)), addRoute("10.0.0.0/8"), r.checkRoute(address)); err != nil {
			return err
		}
		if err := addRoute("10.87.0.0/16"); err != nil {
			return err
		}
		if got := fmt.Sprint(r.checkRoute(address)); !strings.Contains(got, "a route to 10.87.0.0/16") {
			t.Errorf("got %s, want an error about the new route", got)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// countPrograms returns a function that reports how often iptables has run since its last call.
func countPrograms(t *testing.T) func() int {
	dir := t.TempDir()
	log := filepath.Join(dir, "log")
	for _, name := range []string{"iptables", "iptables-restore"} {
		program, err := exec.LookPath(name)
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, name), fmt.Appendf(nil, "#!/bin/sh\necho >>%s\nexec %s \"$@\"\n", log, program), 0o700)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	return func() int {
		lines, _ := os.ReadFile(log) // missing: none
		_ = os.Remove(log)
		return len(lines)
	}
}

func TestRedirectHasEachRuleOnce(t *testing.T) {
	programs := countPrograms(t)
	cfg := Config{Bridge: "picket0", Dir: t.TempDir(), PodCIDR: "10.88.0.0/24", NoTestPackets: true}
	steps := []struct {
		what, before string
		most         int // runs of iptables
	}{
		{"on a new host", ":", 2},
		{"after a restart", ":", 1},
		{"after the loss of the record", "rm " + cfg.Dir + "/redirect.json", 1},
		{"after a flush of one table", "iptables -t nat -F", 8},
	}
	err := thread.Isolate(func() error {
		if err := errors.Join(unix.Unshare(unix.CLONE_NEWNET), exec.Command("ip", "link", "set", "lo", "up").Run()); err != nil {
			return err
		}
		for _, step := range steps {
			if err := exec.Command("sh", "-c", step.before).Run(); err != nil {
				return err
			}
			programs()
			if err := NewRedirect(cfg, nil).Ensure(t.Context(), netip.MustParseAddrPort("10.87.0.1:443"), 9749, 10250); err != nil {
				return err
			}
			if runs := programs(); runs > step.most {
				t.Errorf("%s, iptables ran %d times, want at most %d", step.what, runs, step.most)
			}
			rules, err := exec.Command("iptables-save").Output()
			if err != nil {
				return err
			}
			for rule, want := range map[string]int{"--dport 9749": 1, "--dport 10250": 1, "-j DNAT": 2} {
				if got := strings.Count(string(rules), rule); got != want {
					t.Errorf("%s, %d rules have %q, want %d:\n%s", step.what, got, rule, want, rules)
				}
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
