package agent_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/network/hostaddress"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/runtime/runtimetest"
)

// withoutNetwork runs f on a thread in a network namespace of its own, where not even loopback is up. The thread ends with it.
func withoutNetwork(t *testing.T, f func()) {
	t.Helper()
	err := runtimetest.InNetwork("", func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		f()
		return nil
	})
	if err != nil {
		t.Skip("needs root: ", err)
	}
}

// The API may be advertised by a name, or at an address that is translated on the way: pods are told one of the host's own, where their
// daemons can listen and where their probes find them.
func TestPodsAreToldAnAddressOfTheHost(t *testing.T) {
	cfg := agenttest.FleetConfig(t, "host-01")
	const own = "127.0.0.5"
	platform := agenttest.WithAddress(agenttest.WithoutContainerd(), own)
	for advertised, want := range map[string]string{
		"": own, "host-01.lan:9746": own, "203.0.113.9:9746": own,
		"127.0.0.1:9746": "127.0.0.1",
	} {
		cfg.API.Advertise = advertised
		if got := agenttest.BootsOn(t, platform, cfg, "host-01").Loop.LocalPods.Pods.Config.Host().IPs; len(got) != 1 || got[0] != want {
			t.Errorf("advertised %q: pods are told %q, want %s", advertised, got, want)
		}
	}
}

func TestTheAgentStartsAnewWhereItsHostHasMoved(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		a := &agent.Agent{Config: h.Config, Loop: h.Loop}
		a.Config.RunOn(agenttest.WithAddress(agent.RealPlatform(), "127.0.0.1"))
		a.Config.Cluster.Bind, a.Config.Cluster.Join, a.Config.Cluster.Profile = "0.0.0.0:9745", []string{"127.0.0.1:9745"}, "local"
		*a.Config.Address() = hostaddress.Choice{IP: "127.0.0.1", From: hostaddress.FromSeed}
		a.Accepted.Store(&a.Config)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := a.AddressTask().Repeat(ctx); err != nil {
			t.Errorf("it is where it was: %v", err)
		}
		a.Config.Address().IP = "192.0.2.7" // which no interface has
		if err := a.AddressTask().Repeat(t.Context()); err == nil || !strings.Contains(err.Error(), "127.0.0.1") {
			t.Errorf("%v", err)
		}
	})
}

// A key file with a wrong mode still has the only key to the Secrets.
func TestOnlyADamagedStateKeyIsToBeReplaced(t *testing.T) {
	cfg := agenttest.FleetConfig(t, "host-01")
	path := cfg.FindStateKeys(time.Now()).Files[0]
	problems := func() string { return fmt.Sprint(cfg.FindStateKeys(time.Now()).Problems) }
	agenttest.MustSucceed(t, os.Chmod(path, 0o644))
	if got := problems(); !strings.Contains(got, "chmod") || strings.Contains(got, "mv ") {
		t.Errorf("with a wrong mode: %s", got)
	}
	agenttest.MustSucceed(t, os.Chmod(path, 0o600))
	agenttest.MustSucceed(t, os.WriteFile(path, []byte("half a file"), 0o600))
	if got := problems(); !strings.Contains(got, "mv "+path) {
		t.Errorf("with damaged content: %s", got)
	}
}

func TestAHostBootsWithGossipKeysThatCannotBeUsed(t *testing.T) {
	cfg := agenttest.FleetConfig(t, "host-01")
	dir := t.TempDir()
	if _, err := pki.FirstGossipKey(dir, time.Now()); err != nil {
		t.Fatal(err)
	}
	cfg.Cluster.GossipKeys = filepath.Join(dir, pki.FileGossipKeys)
	if err := os.Chmod(cfg.Cluster.GossipKeys, 0o644); err != nil {
		t.Fatal(err)
	}
	a := agenttest.Boots(t, cfg, "host-01")
	if err := a.Fleet.Membership.ReloadKeys(); err == nil {
		t.Error("nobody hears of it")
	}
	if err := os.Chmod(cfg.Cluster.GossipKeys, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := a.Fleet.Membership.ReloadKeys(); err != nil {
		t.Error(err)
	}
}

func TestAHostKeepsItsNameWhenItsHostnameChanges(t *testing.T) {
	cfg := agenttest.FleetConfig(t, "host-01")
	for _, hostname := range []string{"localhost", "HOST-01", "web-7.lan", "localhost.localdomain"} {
		if a := agenttest.Boots(t, cfg, hostname); a.Config.Node.Name != "host-01" {
			t.Errorf("%s: the node is %s", hostname, a.Config.Node.Name)
		}
	}
	other := agenttest.FleetConfig(t, "host-03")
	cfg.API.PKI = other.API.PKI
	if a := agenttest.Boots(t, cfg, "localhost"); a.Config.Node.Name != "host-01" {
		t.Errorf("another host's certificate makes it %s", a.Config.Node.Name)
	}
}

var realPorts atomic.Int32

// freeAddress has a port of this process' own. Those that the kernel gives out, from 32768 on, it gives to others too, or here again, before
// the agent listens and while it is away.
func freeAddress(t testing.TB) string {
	t.Helper()
	const ports = 200
	var err error
	for range ports {
		var l net.Listener
		l, err = net.Listen("tcp", fmt.Sprint("127.0.0.1:", 10_000+os.Getpid()%100*ports+int(realPorts.Add(1))%ports))
		if err == nil {
			defer l.Close()
			return l.Addr().String()
		}
	}
	t.Fatal(err)
	return ""
}

func TestAHostBootsWithoutNetwork(t *testing.T) {
	for _, join := range []string{"dns+picket.onion:9745", "10.0.0.1:9745"} { // Go asks no name server about .onion
		cfg := agenttest.FleetConfig(t, "host-01")
		cfg.Cluster.Join = []string{join}
		withoutNetwork(t, func() {
			if a := agenttest.BootsOn(t, agenttest.WithoutContainerd(), cfg, "host-01"); *a.Config.Address() != (hostaddress.Choice{IP: "127.0.0.1", From: hostaddress.FromInterface}) {
				t.Errorf("%s: its address is %v", join, *a.Config.Address())
			}
		})
	}
}
