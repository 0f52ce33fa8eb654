//go:build realhost

package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"io"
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

// Pods have addresses at which they reach each other and the host reaches them, keep them over an agent's restart without a
// plugin being run, and leave nothing.
func TestPodNetwork(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	h.warmUp()
	before := h.traces()
	a, b := aPod(), aPod()
	addressA, addressB := h.setUp(a), h.setUp(b)
	if addressA == addressB {
		t.Fatalf("both pods have %s", addressA)
	}
	serve(t, h.path(b.UID, "net"), ":80", "b")
	serve(t, h.path(a.UID, "net"), "127.0.0.1:80", "loopback")
	serve(t, ownNetwork, "10.91.7.1:80", "host")
	in(t, h.path(a.UID, "net"), func() error {
		return errors.Join(expect(addressB+":80", "b"), expect("127.0.0.1:80", "loopback"), expect("10.91.7.1:80", "host"))
	})
	in(t, ownNetwork, func() error { return expect(addressB+":80", "b") })
	traffic := h.Traffic([]string{a.UID, b.UID, "gone"})
	for _, uid := range []string{a.UID, b.UID} {
		if i := traffic[uid]; len(i) != 1 || i[0].Name != "eth0" || i[0].ReceivedBytes == 0 || i[0].ReceivedPackets == 0 || i[0].SentBytes == 0 || i[0].SentPackets == 0 {
			t.Errorf("the interfaces of pod %s: %+v", uid, i)
		}
	}
	if len(traffic) != 2 {
		t.Errorf("traffic of %d pods", len(traffic))
	}
	h.called()
	for range 2 {
		if again := h.setUp(a); again != addressA {
			t.Errorf("%s became %s", addressA, again)
		}
		h.reopen()
	}
	if calls := h.called(); len(calls) != 0 {
		t.Errorf("plugins were called for pods that are set up: %v", calls)
	}
	uids, err := h.PodUIDs(t.Context())
	if want := []string{a.UID, b.UID}; err != nil || len(uids) != 2 || !slices.Contains(want, uids[0]) || !slices.Contains(want, uids[1]) {
		t.Errorf("%v, %v", uids, err)
	}
	for range 2 {
		h.tearDown(a.UID)
		h.tearDown(b.UID)
	}
	if after := h.traces(); after != before {
		t.Errorf("before:\n%s\nafter:\n%s", before, after)
	}
}

// A pod that never got a network because a plugin is missing can be ended all the same.
func TestPodEndsWithoutThePlugins(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	h.config.CNIBin = []string{t.TempDir()}
	h.usePlugins()
	p := aPod()
	for range 2 {
		if _, err := h.SetUpPod(t.Context(), p); err == nil || !strings.Contains(err.Error(), "CNI plugin bridge is not in runtime.cniBin") {
			t.Errorf("%v", err)
		}
	}
	h.tearDown(p.UID)
	if uids, err := h.PodUIDs(t.Context()); len(uids) != 0 || err != nil {
		t.Errorf("left %v, %v", uids, err)
	}
}

// A pod's namespaces are its own, with its name; what it shares with the host is not made.
func TestPodNamespaces(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	h.config.CNIBin = nil // pods on the host's network need no plugin
	h.reopen()
	for _, c := range []struct {
		name                 string
		hostNetwork, hostIPC bool
		made                 []string
	}{
		{"hostNetwork", true, false, []string{"ipc", "shm"}},
		{"hostNetwork and hostIPC", true, true, nil},
	} {
		p := aPod()
		p.HostNetwork, p.HostIPC = c.hostNetwork, c.hostIPC
		for range 2 {
			s, err := h.SetUpPod(t.Context(), p)
			if err != nil || len(s.IPs) != 0 {
				t.Fatalf("%s: %+v, %v", c.name, s, err)
			}
		}
		files, _ := filepath.Glob(h.path(p.UID, "*"))
		var made []string
		for _, f := range files {
			made = append(made, filepath.Base(f))
		}
		if mounts := runtimetest.Mounts(h.path(p.UID, "")); !slices.Equal(made, c.made) || len(mounts) != len(c.made) {
			t.Errorf("%s: %v, mounted %v", c.name, made, mounts)
		}
		if uids, _ := h.PodUIDs(t.Context()); !slices.Equal(uids, []string{p.UID}) {
			t.Errorf("%s: %v", c.name, uids)
		}
		h.tearDown(p.UID)
		if uids, _ := h.PodUIDs(t.Context()); len(uids) != 0 {
			t.Errorf("%s: left %v", c.name, uids)
		}
	}
	for _, uid := range []string{"", ".", "..", "../x", "a/b"} {
		_, err := h.SetUpPod(t.Context(), runtime.PodConfig{UID: uid, HostNetwork: true})
		want(t, err, runtime.ErrConfig)
		want(t, h.TearDownPod(t.Context(), runtime.PodConfig{UID: uid}), runtime.ErrConfig)
	}
}

// The host's port leads to the pod from the host itself and from other pods, until the pod is gone. A crash in the middle of
// publishing leaves nothing either.
func TestHostPort(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	h.warmUp()
	before := h.traces()
	p, other := aPod(), aPod()
	p.Ports = []runtime.PortMapping{{HostPort: 8080, ContainerPort: 80, Protocol: "tcp", HostIP: "0.0.0.0"}, {HostPort: 8081, ContainerPort: 81, Protocol: "udp"}}
	h.setUp(p)
	serve(t, h.path(p.UID, "net"), ":80", "web")
	h.setUp(other)
	in(t, ownNetwork, func() error { return errors.Join(expect("127.0.0.1:8080", "web"), expect("10.91.7.1:8080", "web")) })
	in(t, h.path(other.UID, "net"), func() error { return expect("10.91.7.1:8080", "web") })
	in(t, h.path(p.UID, "net"), func() error { return expect("10.91.7.1:8080", "web") }) // round the hairpin
	rival := aPod()
	rival.Ports = []runtime.PortMapping{{HostPort: 8081, ContainerPort: 81, Protocol: "udp", HostIP: "10.91.7.1"}}
	if _, err := h.SetUpPod(t.Context(), rival); err == nil || !strings.Contains(err.Error(), "8081/udp is taken by pod "+p.Namespace+"/"+p.Name) {
		t.Errorf("a port that another pod has: %v", err)
	}
	h.called()
	h.setUp(p)
	if calls := h.called(); len(calls) != 0 {
		t.Errorf("published again: %v", calls)
	}
	h.tearDown(p.UID)
	h.setUp(rival)
	h.tearDown(rival.UID)
	in(t, ownNetwork, func() error {
		if got, err := ask("127.0.0.1:8080"); err == nil {
			return fmt.Errorf("a port that nobody has any more answers %q", got)
		}
		return nil
	})
	h.setUp(p)
	for _, file := range must(filepath.Glob(filepath.Join(h.config.DataDir, "cni", "cache", "results", "*-ports-"+p.UID+"-eth0"))) {
		if err := os.Remove(file); err != nil { // as if libcni had not come so far
			t.Fatal(err)
		}
	}
	h.reopen()
	h.tearDown(p.UID)
	h.tearDown(other.UID)
	if after := h.traces(); after != before {
		t.Errorf("before:\n%s\nafter:\n%s", before, after)
	}
}

// A pod that was set up without its ports publishes them when the one before it has given them back; both stay on the network.
func TestHostPortChangesHands(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	h.warmUp()
	before := h.traces()
	old, next := aPod(), aPod()
	old.Ports = []runtime.PortMapping{{HostPort: 8080, ContainerPort: 80, Protocol: "tcp"}}
	h.setUp(old)
	h.setUp(next)
	serve(t, h.path(old.UID, "net"), ":80", "old")
	serve(t, h.path(next.UID, "net"), ":80", "next")
	next.Ports = old.Ports
	if _, err := h.SetUpPod(t.Context(), next); err == nil || !strings.Contains(err.Error(), "8080/tcp is taken") {
		t.Errorf("a port that another pod has: %v", err)
	}
	in(t, ownNetwork, func() error { return expect("127.0.0.1:8080", "old") })
	h.called()
	for range 2 { // what is free stays free
		if err := h.UnpublishPorts(t.Context(), old); err != nil {
			t.Fatal(err)
		}
	}
	h.setUp(next)
	in(t, ownNetwork, func() error { return expect("127.0.0.1:8080", "next") })
	in(t, h.path(next.UID, "net"), func() error { return expect("10.91.7.1:8080", "next") })
	h.tearDown(old.UID)
	in(t, ownNetwork, func() error { return expect("127.0.0.1:8080", "next") })
	h.tearDown(next.UID)
	if after := h.traces(); after != before {
		t.Errorf("before:\n%s\nafter:\n%s", before, after)
	}
}

func TestNetworkTrouble(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	h.config.PodCIDR = "10.91.7.0/29" // five pods and the bridge
	h.reopen()
	h.warmUp()
	fails := func(says ...string) {
		t.Helper()
		p := aPod()
		_, err := h.SetUpPod(t.Context(), p)
		for _, s := range says {
			if err == nil || !strings.Contains(err.Error(), s) {
				t.Errorf("%v, want %q", err, s)
			}
		}
		h.tearDown(p.UID)
	}
	var pods []runtime.PodConfig
	for range 5 {
		p := aPod()
		h.setUp(p)
		pods = append(pods, p)
	}
	full := h.traces()
	fails("addresses", "runtime.podCIDR 10.91.7.0/29")
	if after := h.traces(); after != full {
		t.Errorf("before:\n%s\nafter:\n%s", full, after)
	}
	h.tearDown(pods[0].UID)
	h.setUp(pods[0])

	h.usePlugins()
	h.called()
	h.plugin("portmap", "echo portmap $CNI_COMMAND >> "+h.calls+"\n[ $CNI_COMMAND = DEL ] || { echo '{\"cniVersion\":\"1.0.0\",\"code\":100,\"msg\":\"no luck\"}'; exit 1; }")
	pods[0].Ports = []runtime.PortMapping{{HostPort: 8080, ContainerPort: 80, Protocol: "tcp"}}
	_, err := h.SetUpPod(t.Context(), pods[0])
	if calls := h.called(); err == nil || !strings.Contains(err.Error(), "no luck") || !slices.Equal(calls, []string{"portmap ADD\n", "portmap DEL\n"}) {
		t.Errorf("%v, %v", err, calls)
	}
	for _, p := range pods {
		h.tearDown(p.UID)
	}
	if err := os.Remove(filepath.Join(h.plugins, "host-local")); err != nil {
		t.Fatal(err)
	}
	p := aPod()
	_, err = h.SetUpPod(t.Context(), p)
	for _, s := range []string{"host-local", h.plugins, "containernetworking-plugins"} {
		if err == nil || !strings.Contains(err.Error(), s) {
			t.Errorf("%v, want %q", err, s)
		}
	}
	h.config.CNIConf, h.config.PodCIDR = "", "nonsense"
	h.reopen()
	fails("runtime.podCIDR")
}

// A configuration of the host's own is used: the first file of a directory. Its portmap runs apart from the rest.
func TestConfiguredNetwork(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	dir := t.TempDir()
	conf := func(file, name, more string) {
		content := fmt.Sprintf(`{"cniVersion": "0.4.0", "name": %q, "plugins": [
			{"type": "bridge", "bridge": "br-%s", "isGateway": true, "ipam": {"type": "host-local", "dataDir": %q, "subnet": "10.91.7.0/24"}}%s]}`,
			name, name, filepath.Join(dir, "ipam"), more)
		if err := os.WriteFile(filepath.Join(dir, file), []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	conf("20-second.conflist", "second", "")
	conf("10-first.conflist", "first", `, {"type": "portmap", "capabilities": {"portMappings": true}, "snat": false}`)
	h.config.CNIConf = dir
	h.reopen()
	p := aPod()
	p.Ports = []runtime.PortMapping{{HostPort: 8080, ContainerPort: 80, Protocol: "tcp"}}
	h.setUp(p)
	if calls := h.called(); !slices.Equal(calls, []string{"bridge ADD\n", "host-local ADD\n", "portmap ADD\n"}) {
		t.Errorf("%v", calls)
	}
	if links := run(t, "ip", "-o", "link"); !strings.Contains(links, "br-first") || strings.Contains(links, "br-second") {
		t.Errorf("%s", links)
	}
	serve(t, h.path(p.UID, "net"), ":80", "web")
	in(t, ownNetwork, func() error { return expect("10.91.7.1:8080", "web") })
	// What a pod was attached with is what it is detached with.
	h.config.CNIConf = filepath.Join(dir, "20-second.conflist")
	h.reopen()
	h.tearDown(p.UID)
	if leases := must(filepath.Glob(filepath.Join(dir, "ipam", "*", "10.*"))); len(leases) != 0 {
		t.Errorf("left: %v", leases)
	}
	h.setUp(p) // without a portmap in the file there is the usual one
	if calls := h.called(); !slices.Contains(calls, "portmap ADD\n") {
		t.Errorf("%v", calls)
	}
	h.config.CNIConf = filepath.Join(dir, "none")
	h.reopen()
	h.setUp(p) // an attached pod needs no configuration
	h.tearDown(p.UID)
	if leases := must(filepath.Glob(filepath.Join(dir, "ipam", "*", "10.*"))); len(leases) != 0 {
		t.Errorf("left: %v", leases)
	}
}

// Neither containers that see the host's files nor services with a mount tree of their own hold on to pods that are gone.
func TestPodsMountsStayHere(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	p := aPod()
	h.setUp(p)
	view := t.TempDir()
	if err := unix.Mount(filepath.Dir(h.config.RunDir), view, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Unmount(view, unix.MNT_DETACH) }()
	if mounts := runtimetest.Mounts(view); len(mounts) != 1 { // itself
		t.Errorf("a hostPath holds on to %v", mounts)
	}
	ctx, cancel := context.WithCancel(t.Context())
	service := exec.CommandContext(ctx, "unshare", "--mount", "--propagation", "slave", "sh", "-c", "echo ready; exec sleep 1000")
	output := must(service.StdoutPipe())
	if err := service.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		cancel()
		_ = service.Wait()
	}()
	if _, err := io.ReadFull(output, make([]byte, len("ready\n"))); err != nil {
		t.Fatal(err)
	}
	mounts := func() string {
		return string(must(os.ReadFile(fmt.Sprintf("/proc/%d/mountinfo", service.Process.Pid))))
	}
	if !strings.Contains(mounts(), p.UID) {
		t.Error("the service's mount tree is no copy of the host's: nothing is tested")
	}
	h.tearDown(p.UID)
	if strings.Contains(mounts(), p.UID) {
		t.Errorf("a service holds on to a pod's mounts:\n%s", mounts())
	}
}

// What a start pays for its pod, and its end.
func BenchmarkSetUpPod(b *testing.B) {
	for name, hostNetwork := range map[string]bool{"hostNetwork": true, "bridge": false} {
		b.Run(name, func(b *testing.B) {
			h := newNetHost(b)
			if !hostNetwork && os.Getenv(envInside) == "" {
				b.Skip("only in a network of its own: unshare -nm env " + envInside + "=1 go test -tags realhost -bench SetUpPod")
			}
			h.config.CNIBin = []string{"/usr/lib/cni", "/opt/cni/bin"}
			h.reopen()
			for b.Loop() {
				p := aPod()
				p.HostNetwork = hostNetwork
				if _, err := h.SetUpPod(b.Context(), p); err != nil {
					b.Fatal(err)
				}
				b.StopTimer()
				h.tearDown(p.UID)
				b.StartTimer()
			}
		})
	}
}

// The plugins of Ubuntu 22.04 know CNI up to 0.4.0 and refuse what is told in a later version.
func TestPodNetworkWithOldPlugins(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	for _, plugin := range []string{"bridge", "host-local", "portmap"} {
		h.plugin(plugin, fmt.Sprintf(`
			case $CNI_COMMAND in VERSION) echo '{"cniVersion": "0.4.0", "supportedVersions": ["0.1.0", "0.2.0", "0.3.0", "0.3.1", "0.4.0"]}'; exit;; esac
			told=$(cat)
			case $told in *'"cniVersion":"1.0.0"'*) echo '{"cniVersion": "0.4.0", "code": 1, "msg": "incompatible CNI versions"}'; exit 1;; esac
			printf %%s "$told" | %s`, realPlugin(t, plugin)))
	}
	p := aPod()
	p.Ports = []runtime.PortMapping{{HostPort: 8080, ContainerPort: 80, Protocol: "tcp"}}
	address := h.setUp(p)
	serve(t, h.path(p.UID, "net"), ":80", "pod")
	in(t, ownNetwork, func() error { return expect(address+":80", "pod") })
	h.config.Pulse = time.Hour // or the runtime repairs the rules while the earlier release removes them
	h.reopen()
	if again := h.setUp(p); again != address {
		t.Errorf("%s became %s", address, again)
	}
	h.removeAsEarlierRelease(p.UID)
	h.tearDown(p.UID)
	if leases := h.leases(); len(leases) > 0 {
		t.Errorf("%v are taken", leases)
	}
}

// A host that forwards hears no router advertisements, unless it is told to: its own address and default route would end with the last one.
func TestPodsOfIPv6LeaveTheHostItsRouter(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	h.config.PodCIDR = "10.91.7.0/24,fd00:91:7::/64"
	h.reopen()
	run(t, "ip", "link", "add", "uplink", "type", "veth", "peer", "name", "deaf")
	setting := func(name string) string { return strings.TrimSpace(run(t, "cat", "/proc/sys/net/ipv6/conf/"+name)) }
	run(t, "sh", "-c", "echo 1 >/proc/sys/net/ipv6/conf/uplink/accept_ra; echo 0 >/proc/sys/net/ipv6/conf/deaf/accept_ra")
	p := aPod()
	if s, err := h.SetUpPod(t.Context(), p); err != nil || len(s.IPs) != 2 {
		t.Fatalf("%+v, %v", s, err)
	}
	if got := setting("all/forwarding") + setting("uplink/accept_ra") + setting("deaf/accept_ra"); got != "120" {
		t.Errorf("forwarding, uplink and deaf are %s", got)
	}
	h.tearDown(p.UID)
}
