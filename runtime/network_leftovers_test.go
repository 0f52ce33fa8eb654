//go:build realhost

package runtime_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/runtime"
)

func aPodWithPort(port int32) runtime.PodConfig {
	p := aPod()
	p.Ports = []runtime.PortMapping{{HostPort: port, ContainerPort: 80, Protocol: "tcp"}}
	return p
}

// Running pods keep their addresses, interfaces and ports whatever happens to the files in the data directory, and can be removed.
func TestPodsSurviveLostNetworkFiles(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	h.warmUp()
	before := h.traces()
	dir := filepath.Join(h.config.DataDir, "cni")
	for name, damage := range map[string]string{
		"emptied":             "rm -r *",
		"truncated":           "truncate -s 0 picket-*/* cache/results/*",
		"of an earlier state": `sed -i 's|"address":"10.91.7.|&1|g' cache/results/*; cd picket-*; rm last*; for f in 10.*; do mv $f 10.91.7.1${f##*.}; done`,
	} {
		run(t, "rm", "-r", dir+"/"+h.config.BridgeName()) // the next address is the first one
		adopted, removed, next := aPodWithPort(8080), aPodWithPort(8081), aPod()
		address, other := h.setUp(adopted), h.setUp(removed)
		serve(t, h.path(adopted.UID, "net"), address+":80", "adopted")
		link := func() string {
			return run(t, "nsenter", "--net="+h.path(adopted.UID, "net"), "ip", "-o", "link", "show", "eth0")
		}
		linkBefore := link()
		run(t, "sh", "-c", "cd "+dir+" && "+damage)
		h.reopen()
		if got := h.setUp(next); got == address || got == other {
			t.Errorf("%s: a new pod got %s, the address of a running pod", name, got)
		}
		if got := h.setUp(adopted); got != address || link() != linkBefore {
			t.Fatalf("%s: the running pod had %s on %s, and has %s on %s", name, address, linkBefore, got, link())
		}
		in(t, ownNetwork, func() error { return expect("127.0.0.1:8080", "adopted") })
		for _, p := range []runtime.PodConfig{removed, adopted, next} {
			h.tearDown(p.UID)
		}
		h.leavesOnly(before)
	}
}

// The same holds for a network of runtime.cniConf. Its plugins get the results that they need to remove the pod.
func TestPodsOfPluginsSurviveLostNetworkFiles(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	h.usePlugins()
	h.warmUp()
	before := h.traces()
	adopted, removed := aPodWithPort(8080), aPodWithPort(8081)
	address := h.setUp(adopted)
	h.setUp(removed)
	run(t, "rm", "-r", h.config.DataDir)
	h.reopen()
	h.called()
	if got, calls := h.setUp(adopted), h.called(); got != address || len(calls) != 0 {
		t.Errorf("the running pod had %s and has %s; plugins were called: %v", address, got, calls)
	}
	h.tearDown(adopted.UID)
	h.tearDown(removed.UID)
	h.leavesOnly(before)
	if left := must(filepath.Glob(filepath.Join(h.config.RunDir, "cni", "*"))); len(left) != 0 {
		t.Errorf("left: %v", left)
	}
}

// A running pod that nobody sets up again, because its record is lost too, gets its rules back after a flush.
func TestRulesOfUnclaimedPodComeBack(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	p := aPodWithPort(8080)
	h.setUp(p)
	serve(t, h.path(p.UID, "net"), ":80", "pod")
	run(t, "sh", "-c", "rm -r "+h.config.DataDir+" && iptables -t nat -F")
	h.config.Pulse = 50 * time.Millisecond
	h.reopen()
	eventually(t, func() error { return expect("127.0.0.1:8080", "pod") })
}

// Files that a power loss left empty, and files of pods that are gone, take no address away.
func TestStaleNetworkFilesAreRemoved(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	h.config.PodCIDR = "10.91.7.0/29" // five pods and the bridge
	h.reopen()
	h.warmUp()
	before := h.traces()
	dir, network := filepath.Join(h.config.DataDir, "cni"), h.config.BridgeName()
	files := map[string]string{"cache/results/" + network + "-" + aPod().UID + "-eth0": ""}
	for i, content := range []string{"", "\x00\x00\x00", "../..", aPod().UID[:9], aPod().UID + "\r\neth0"} {
		files[fmt.Sprintf("%s/10.91.7.%d", network, i+2)] = content
	}
	for name, content := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	h.reopen()
	p := aPod()
	if address := h.setUp(p); !slices.Equal(h.leases(), []string{address}) {
		t.Errorf("taken: %v, want only %s", h.leases(), address)
	}
	h.tearDown(p.UID)
	h.leavesOnly(before)
}

// A saved firewall brings back the rules of pods that are gone, and those for the earlier address of a pod that is back. They neither get
// the traffic of a host port nor block a deletion. The rules of other networks stay.
func TestStaleNATRulesAreRemoved(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	h.warmUp()
	run(t, "sh", "-c", `iptables -t nat -N CNI-0123 && iptables -t nat -A POSTROUTING -s 10.1.1.2 -m comment --comment 'name: "podman" id: "1"' -j CNI-0123`)
	before := h.traces()
	gone, back, next := aPodWithPort(8080), aPodWithPort(8081), aPodWithPort(8080)
	h.setUp(gone)
	h.setUp(back)
	saved := filepath.Join(t.TempDir(), "rules.v4")
	run(t, "sh", "-c", "iptables-save >"+saved)
	h.tearDown(gone.UID)
	h.tearDown(back.UID)
	run(t, "iptables-restore", saved)
	h.reopen()
	for _, p := range []runtime.PodConfig{back, next} {
		h.setUp(p)
		l := serve(t, h.path(p.UID, "net"), ":80", p.UID)
		in(t, ownNetwork, func() error { return expect(fmt.Sprint("127.0.0.1:", p.Ports[0].HostPort), p.UID) })
		l.Close()
	}
	h.tearDown(next.UID)
	run(t, "iptables-restore", saved) // while the pod runs
	h.tearDown(back.UID)
	h.config.Pulse = 100 * time.Millisecond
	h.reopen()
	h.leavesOnly(before)
	if chains := run(t, "iptables", "-t", "nat", "-S"); strings.Count(chains, "-N CNI-") != 4 { // three that all ports share, and podman's
		t.Errorf("chains are left:\n%s", chains)
	}
}

// The built-in network, with host ports, needs no plugin program.
func TestPodNetworkWithNoPluginInstalled(t *testing.T) {
	if !inside(t) {
		return
	}
	world := aWorld(t)
	run(t, "ip", "-n", "picket-test-world", "route", "del", "10.91.7.0/24")
	h := newNetHost(t)
	h.config.CNIBin = []string{t.TempDir()}
	h.reopen()
	p := aPodWithPort(8080)
	h.setUp(p)
	serve(t, h.path(p.UID, "net"), ":80", "pod")
	serve(t, world, ":80", "world")
	if err := errors.Join(
		inNetwork(world, func() error { return expect("192.0.2.1:8080", "pod") }),
		inNetwork(ownNetwork, func() error { return expect("127.0.0.1:8080", "pod") }),
		inNetwork(h.path(p.UID, "net"), func() error { return expect("192.0.2.2:80", "world") }),
	); err != nil {
		t.Error(err)
	}
	h.tearDown(p.UID)
}
