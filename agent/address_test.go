package agent

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/runtime/runtimetest"
)

// fleetConfig is the configuration of a host that was given the certificate of a fleet; nothing else is there yet.
func fleetConfig(t *testing.T, node string) Config {
	t.Helper()
	dir := t.TempDir()
	cfg := DefaultConfig()
	cfg.DataDir, cfg.RunDir, cfg.Manifests = filepath.Join(dir, "data"), filepath.Join(dir, "run"), filepath.Join(dir, "manifests.d")
	cfg.API.PKI, cfg.Cluster.GossipKeys = filepath.Join(dir, "pki"), ""
	cfg.Cluster.Bind, cfg.API.Listen, cfg.Metrics.Listen = "0.0.0.0:0", "0.0.0.0:0", "0.0.0.0:0"
	cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	authority, err := pki.NewAuthority("prod", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	pair, err := authority.IssueHost(pki.Host{Node: node, Door: true}, time.Now())
	if err == nil {
		err = pki.HostKit{CA: authority.TrustedPEM(), Pair: pair}.Write(cfg.API.PKI, true)
	}
	if err != nil {
		t.Fatal(err)
	}
	return cfg
}

// boots makes an agent as picketd does on a host of that name, but for containerd, and closes it again.
func boots(t *testing.T, cfg Config, hostname string) *Agent {
	t.Helper()
	cfg.FillIn(hostname, func(path string) bool { _, err := os.Stat(path); return err == nil })
	a, err := newAgent(cfg, withoutContainerd())
	if err != nil {
		t.Fatalf("the agent does not start: %v", err)
	}
	a.cleanUps.run(a.log)
	return a
}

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
	cfg := fleetConfig(t, "host-01")
	for advertised, want := range map[string]string{
		"": findAddress(cfg.Cluster).ip, "host-01.lan:9746": findAddress(cfg.Cluster).ip, "203.0.113.9:9746": findAddress(cfg.Cluster).ip,
		"127.0.0.1:9746": "127.0.0.1",
	} {
		cfg.API.Advertise = advertised
		if got := boots(t, cfg, "host-01").loop.localPods.Pods.Config.Host().IPs; len(got) != 1 || got[0] != want {
			t.Errorf("advertised %q: pods are told %q, want %s", advertised, got, want)
		}
	}
}

func TestTheAddressTowardsASeed(t *testing.T) {
	c := ClusterConfig{Join: []string{"nowhere.invalid:9745", "127.0.0.1:9745"}, Profile: "local"}
	if got := findAddress(c); got != (address{ip: "127.0.0.1", from: fromSeed}) {
		t.Errorf("%v on one machine", got)
	}
	if c.Profile = "lan"; findAddress(c).from == fromSeed {
		t.Error("loopback leads to no other host")
	}
}

func TestAFirstHostSeeksNoOther(t *testing.T) {
	for join, want := range map[string]bool{
		"": false, "127.0.0.1:9745": false, "localhost:9745": false, "127.0.0.1:9745 localhost:9745": false,
		"127.0.0.1:9746": true, "127.0.0.1:9745 192.0.2.7:9745": true, "127.0.0.1:9745 nowhere.invalid:9745": true, "nowhere.invalid:9745": true,
	} {
		c := Config{Cluster: ClusterConfig{Join: strings.Fields(join), Profile: "local", Bind: "0.0.0.0:9745"}}
		c.address = findAddress(c.Cluster)
		if got := c.joinsOtherHosts(); got != want {
			t.Errorf("%q: %t", join, got)
		}
	}
}

func TestWhenAHostHasMoved(t *testing.T) {
	for _, c := range []struct {
		was, now address
		gone     bool
		want     bool
		why      string
	}{
		{address{ip: "127.0.0.1", from: fromInterface}, address{ip: "10.0.0.5", from: fromSeed}, false, true, "the network came after the agent"},
		{address{ip: "127.0.0.1", from: fromInterface}, address{ip: "172.17.0.1", from: fromInterface}, false, false, "a bridge is no way to anybody"},
		{address{ip: "192.168.0.5", from: fromDefaultRoute}, address{ip: "10.0.0.5", from: fromSeed}, false, true, "the name server came after the agent"},
		{address{ip: "10.0.0.5", from: fromDefaultRoute}, address{ip: "10.0.0.5", from: fromSeed}, false, false, "it was right"},
		{address{ip: "10.0.0.5", from: fromSeed}, address{ip: "10.0.0.9", from: fromSeed}, true, true, "DHCP gave it another address"},
		{address{ip: "10.0.0.5", from: fromSeed}, address{ip: "192.168.0.5", from: fromSeed}, false, true, "the routes to all seeds have changed"},
		{address{ip: "10.0.0.5", from: fromInterface}, address{ip: "10.0.0.9", from: fromInterface}, true, true, "a single host without a default route got another address"},
		{address{ip: "10.0.0.5", from: fromDefaultRoute}, address{ip: "10.0.0.9", from: fromInterface}, true, true, "a single host got another address and no route"},
		{address{ip: "10.0.0.5", from: fromDefaultRoute}, address{ip: "172.17.0.1", from: fromInterface}, false, false, "only the default route is gone"},
		{address{ip: "10.0.0.5", from: fromSeed}, address{ip: "172.17.0.1", from: fromInterface}, true, false, "a bridge does not lead to the fleet"},
		{address{ip: "10.0.0.5", from: fromSeed}, address{ip: "127.0.0.1", from: fromInterface}, true, false, "the network is gone, and may come back as it was"},
	} {
		if got := c.was.replacedBy(c.now, c.gone); got != c.want {
			t.Errorf("%v, then %v: moved is %v, but %s", c.was, c.now, got, c.why)
		}
	}
}

func TestTheAgentStartsAnewWhereItsHostHasMoved(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		a := &Agent{cfg: h.cfg, loop: h.loop}
		a.cfg.runsOn = realPlatform()
		a.cfg.Cluster.Bind, a.cfg.Cluster.Join, a.cfg.Cluster.Profile = "0.0.0.0:9745", []string{"127.0.0.1:9745"}, "local"
		a.cfg.address = address{ip: "127.0.0.1", from: fromSeed}
		a.accepted.Store(&a.cfg)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := a.addressTask().repeat(ctx); err != nil {
			t.Errorf("it is where it was: %v", err)
		}
		a.cfg.address.ip = "192.0.2.7" // which no interface has
		if err := a.addressTask().repeat(t.Context()); err == nil || !strings.Contains(err.Error(), "127.0.0.1") {
			t.Errorf("%v", err)
		}
	})
}

// A key file with a wrong mode still has the only key to the Secrets.
func TestOnlyADamagedStateKeyIsToBeReplaced(t *testing.T) {
	cfg := fleetConfig(t, "host-01")
	path := cfg.findStateKeys(time.Now()).Files[0]
	problems := func() string { return fmt.Sprint(cfg.findStateKeys(time.Now()).Problems) }
	mustSucceed(t, os.Chmod(path, 0o644))
	if got := problems(); !strings.Contains(got, "chmod") || strings.Contains(got, "mv ") {
		t.Errorf("with a wrong mode: %s", got)
	}
	mustSucceed(t, os.Chmod(path, 0o600))
	mustSucceed(t, os.WriteFile(path, []byte("half a file"), 0o600))
	if got := problems(); !strings.Contains(got, "mv "+path) {
		t.Errorf("with damaged content: %s", got)
	}
}

func TestAHostBootsWithGossipKeysThatCannotBeUsed(t *testing.T) {
	cfg := fleetConfig(t, "host-01")
	dir := t.TempDir()
	if _, err := pki.FirstGossipKey(dir, time.Now()); err != nil {
		t.Fatal(err)
	}
	cfg.Cluster.GossipKeys = filepath.Join(dir, pki.FileGossipKeys)
	if err := os.Chmod(cfg.Cluster.GossipKeys, 0o644); err != nil {
		t.Fatal(err)
	}
	a := boots(t, cfg, "host-01")
	if err := a.fleet.Membership.ReloadKeys(); err == nil {
		t.Error("nobody hears of it")
	}
	if err := os.Chmod(cfg.Cluster.GossipKeys, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := a.fleet.Membership.ReloadKeys(); err != nil {
		t.Error(err)
	}
}

func TestAHostKeepsItsNameWhenItsHostnameChanges(t *testing.T) {
	cfg := fleetConfig(t, "host-01")
	for _, hostname := range []string{"localhost", "HOST-01", "web-7.lan", "localhost.localdomain"} {
		if a := boots(t, cfg, hostname); a.cfg.Node.Name != "host-01" {
			t.Errorf("%s: the node is %s", hostname, a.cfg.Node.Name)
		}
	}
	other := fleetConfig(t, "host-03")
	cfg.API.PKI = other.API.PKI
	if a := boots(t, cfg, "localhost"); a.cfg.Node.Name != "host-01" {
		t.Errorf("another host's certificate makes it %s", a.cfg.Node.Name)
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
	for _, join := range []string{"dns+picket.invalid:9745", "10.0.0.1:9745"} {
		cfg := fleetConfig(t, "host-01")
		cfg.Cluster.Join = []string{join}
		withoutNetwork(t, func() {
			if a := boots(t, cfg, "host-01"); a.cfg.address != (address{ip: "127.0.0.1", from: fromInterface}) {
				t.Errorf("%s: its address is %v", join, a.cfg.address)
			}
		})
	}
}
