//go:build realhost

package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/runtime"
	"github.com/picketd/picket/runtime/runtimetest"
)

// After a reboot the namespaces, the bridge and the rules are gone; the files on disk say that addresses are taken.
func TestPodsAfterReboot(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	back, lost := aPod(), aPod()
	lost.Ports = []runtime.PortMapping{{HostPort: 8080, ContainerPort: 80, Protocol: "tcp"}}
	h.setUp(back)
	h.setUp(lost)
	forgotten := aPod()
	address := h.setUp(forgotten)
	for _, file := range must(filepath.Glob(filepath.Join(h.config.DataDir, "cni", "cache", "results", "*"+forgotten.UID+"*"))) {
		if err := os.Remove(file); err != nil { // the agent was killed before libcni took note
			t.Fatal(err)
		}
	}
	if !slices.Contains(h.leases(), address) {
		t.Fatal("no lease to be lost")
	}
	h.reboot()
	// A run directory on a disk keeps the files that were mounted on.
	for _, file := range []string{"net", "ipc", "uts"} {
		if err := errors.Join(os.MkdirAll(h.path(back.UID, ""), 0o700), os.WriteFile(h.path(back.UID, file), nil, 0o400)); err != nil {
			t.Fatal(err)
		}
	}
	h.open()
	address = h.setUp(back)
	if got := h.leases(); !slices.Equal(got, []string{address}) {
		t.Errorf("taken: %v, want only %s", got, address)
	}
	if left := must(filepath.Glob(filepath.Join(h.config.DataDir, "cni", "cache", "results", "*"))); len(left) != 1 {
		t.Errorf("remembered: %v", left)
	}
	serve(t, h.path(back.UID, "net"), ":80", "back")
	in(t, ownNetwork, func() error { return expect(address+":80", "back") })
	h.tearDown(lost.UID)
	h.tearDown(back.UID)
	if got := h.leases(); len(got) != 0 {
		t.Errorf("left: %v", got)
	}
}

// reboot takes away what no disk keeps.
func (h *netHost) reboot() {
	h.t.Helper()
	if err := h.Close(); err != nil {
		h.t.Fatal(err)
	}
	for _, m := range runtimetest.Mounts(h.config.RunDir) {
		if err := unix.Unmount(m, unix.MNT_DETACH); err != nil {
			h.t.Fatal(err)
		}
	}
	for line := range strings.Lines(run(h.t, "ip", "-o", "link")) {
		if name := strings.TrimSuffix(strings.Fields(line)[1], ":"); strings.HasPrefix(name, "picket") {
			run(h.t, "ip", "link", "del", name)
		}
	}
	run(h.t, "iptables", "-t", "nat", "-F")
	run(h.t, "iptables", "-t", "nat", "-X")
}

// A pod whose namespace somebody unmounted leaves nothing either, and can be set up anew.
func TestLostNamespace(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	h.warmUp()
	before := h.traces()
	p := aPod()
	p.Ports = []runtime.PortMapping{{HostPort: 8080, ContainerPort: 80, Protocol: "tcp"}}
	for range 2 {
		h.setUp(p)
		run(t, "umount", h.path(p.UID, "net"))
	}
	h.setUp(p)
	l := serve(t, h.path(p.UID, "net"), ":80", "web")
	in(t, ownNetwork, func() error { return expect("127.0.0.1:8080", "web") })
	l.Close() // like a process it would keep the namespace
	run(t, "umount", h.path(p.UID, "net"))
	h.tearDown(p.UID)
	h.leavesOnly(before)
}

// An agent that is killed at any moment leaves nothing that the next one does not find, and no pod that it cannot set up.
func TestKilledAtAnyMoment(t *testing.T) {
	if os.Getenv(envChurn) != "" {
		churn(t)
		return
	}
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	h.warmUp()
	beforeRestore(t, "sleep 0.03") // a slow process outlives the agent that started it
	before := h.traces()
	for round := range 12 {
		if err := h.Close(); err != nil { // two agents at a time are kept apart
			t.Fatal(err)
		}
		cmd := exec.Command(os.Args[0], "-test.run=^TestKilledAtAnyMoment$", "-test.v")
		cmd.Env = append(os.Environ(), envChurn+"="+h.config.RunDir+":"+h.config.DataDir+":"+h.plugins)
		output := must(cmd.StdoutPipe())
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		for uid := ""; uid == ""; { // the pod that it begins with
			var line [64]byte
			n, err := output.Read(line[:])
			if err != nil {
				t.Fatal(err)
			}
			_, uid, _ = strings.Cut(string(line[:n]), "churn ")
		}
		time.Sleep(time.Duration(15*round) * time.Millisecond)
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		h.open()
		uids := must(h.PodUIDs(t.Context()))
		for i, uid := range uids {
			if i%2 == round%2 {
				p := aPod()
				p.UID, p.Ports = uid, churnPorts
				h.setUp(p)
			}
			h.tearDown(uid)
		}
		p := aPod() // the first pod of an agent gives back what was lost
		h.setUp(p)
		h.tearDown(p.UID)
		if after := h.traces(); after != before {
			t.Fatalf("round %d, before:\n%s\nafter:\n%s", round, before, after)
		}
	}
}

// A plugin that is given up goes with what it has started, and is not waited for where that has left it.
func TestHungPlugin(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	h.usePlugins()
	hangs, ended := filepath.Join(t.TempDir(), "hangs"), filepath.Join(t.TempDir(), "ended")
	if err := unix.Mkfifo(hangs, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, child := range []string{"sh", "setsid sh"} {
		h.reopen() // the next agent waits until all that an earlier one's plugins have started is gone
		h.plugin("bridge", fmt.Sprintf("[ $CNI_COMMAND = DEL ] || %s -c 'echo > %s; sleep 15; echo > %s'", child, hangs, ended))
		ctx, cancel := context.WithCancel(t.Context())
		go func() {
			_, _ = os.ReadFile(hangs)
			cancel()
		}()
		if _, err := h.SetUpPod(ctx, aPod()); err == nil {
			t.Errorf("%s: a pod has a network that no plugin made", child)
		}
		if isFile(ended) {
			t.Errorf("%s: the plugin was waited for", child)
		}
	}
	h.plugin("bridge", "sleep 15 &\nexec "+realPlugin(t, "bridge")) // one that is done, and leaves something behind
	h.setUp(aPod())
}

const envChurn = "PICKET_TEST_CHURN"

var churnPorts = []runtime.PortMapping{{HostPort: 8080, ContainerPort: 80, Protocol: "tcp"}}

// churn sets up pods and tears them down until it is killed.
func churn(t *testing.T) {
	dirs := strings.Split(os.Getenv(envChurn), ":")
	h := &netHost{t: t, config: runtime.Config{
		Address: dirs[0] + "/none.sock", Namespace: "net-test", RunDir: dirs[0], DataDir: dirs[1], CNIBin: dirs[2:], PodCIDR: "10.91.7.0/24",
	}}
	h.open()
	for {
		p := aPod()
		p.Ports = churnPorts
		fmt.Println("churn", p.UID)
		h.setUp(p)
		h.tearDown(p.UID)
	}
}

// The same with a configuration of the user's own, whose rules the plugin finds only in the pod's namespace.
func TestLostNamespaceInAnotherNetwork(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	h.usePlugins()
	h.warmUp()
	before := h.traces()
	p := aPod()
	h.setUp(p)
	run(t, "umount", h.path(p.UID, "net"))
	h.tearDown(p.UID)
	h.leavesOnly(before)
}
