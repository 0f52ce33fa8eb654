//go:build realhost

package host

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/runtime/runtimetest"
)

// firewallHost is a machine with Debian's firewalls, a neighbour on its network, and a client of the API on each of the two networks.
type firewallHost struct {
	*realHost
}

// newFirewallHost returns false outside the machine. No firewall is enabled yet.
func newFirewallHost(t *testing.T) (h firewallHost, inside bool) {
	t.Helper()
	if os.Getenv("PICKET_SOAK") == "" {
		t.Skip("takes about a minute: set PICKET_SOAK=1")
	}
	if !inMachine(t) {
		return h, false
	}
	debian, err := runtimetest.DebianDir()
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("DBUS_SYSTEM_BUS_ADDRESS", "unix:path=/run/bus")
	h = firewallHost{newRealHost(t)}
	h.shell(`tar -C ` + debian + ` -c --exclude='prom*' usr lib etc | tar -C / -x --keep-directory-symlink --skip-old-files
ip netns add neighbour; ip link set nowhere netns neighbour
ip -n neighbour address add 198.51.100.1/24 dev nowhere; ip -n neighbour link set nowhere up`)
	h.cfg.PodAPI.Address, h.cfg.Runtime.SkipFirewallCheck = "10.87.0.1", false
	h.start()
	kubectl := h.kubectl()
	kubectl.Run("", "create", "serviceaccount", "client")
	kubectl.Run("", "create", "clusterrolebinding", "clients", "--clusterrole=cluster-admin", "--serviceaccount=default:client")
	for name, hostNetwork := range map[string]bool{"bridge": false, "host": true} {
		daemon := fmt.Sprintf(apiClientDaemon, name, hostNetwork, shared.binaries, "", "")
		kubectl.Run(strings.Replace(daemon, "hostNetwork:", "serviceAccountName: client, hostNetwork:", 1), "apply", "-f", "-")
	}
	h.awaitAPIs("without a firewall")
	if err := h.dialFromNeighbour(); err != nil {
		t.Fatalf("without a firewall: %v", err)
	}
	return h, true
}

func (h firewallHost) shell(script string) {
	h.t.Helper()
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		h.t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// service runs a program until the test ends.
func (h firewallHost) service(program string, args ...string) {
	h.t.Helper()
	cmd := exec.CommandContext(h.t.Context(), program, args...)
	if err := cmd.Start(); err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() { _ = cmd.Wait() })
}

func (h firewallHost) dialFromNeighbour() error {
	return runtimetest.InNetwork("/run/netns/neighbour", func() error {
		conn, err := net.DialTimeout("tcp", net.JoinHostPort(runtimetest.MachineAddress, "10250"), 2*time.Second)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// awaitAnswer waits until the pod of a DaemonSet gets a list of pods from a server.
func (h firewallHost) awaitAnswer(when, daemon, server, path string) {
	h.t.Helper()
	const dir = "/var/run/secrets/kubernetes.io/serviceaccount"
	script := strings.Replace(fmt.Sprintf(askAPI, server, dir+"/token", dir+"/ca.crt"), "--raw /api", "--raw "+path, 1)
	h.eventually(fmt.Sprintf("%s, %s reaches %s", when, daemon, server), func() bool {
		return strings.Contains(h.kubectl().Try("", "exec", "ds/"+daemon, "--", "sh", "-c", script).Out, "PodList")
	})
}

func (h firewallHost) awaitAPIs(when string) {
	h.t.Helper()
	for _, daemon := range []string{"bridge", "host"} {
		h.awaitAnswer(when, daemon, "kubernetes.default.svc", "/api/v1/pods")
		h.awaitAnswer(when, daemon, runtimetest.MachineAddress+":10250", "/pods")
	}
}

// awaitStatus waits until the output of picket status contains a text.
func (h firewallHost) awaitStatus(want string) (out string) {
	h.t.Helper()
	defer func() { h.t.Logf("picket status:\n%s", out) }()
	h.eventually("picket status shows "+want, func() bool {
		cmd := exec.Command(filepath.Join(shared.binaries, "picket"), "status")
		cmd.Env = append(os.Environ(), "PICKET_SOCKET="+h.cfg.API.Socket)
		text, _ := cmd.CombinedOutput() // it fails if something is wrong
		out = string(text)
		return strings.Contains(strings.Join(strings.Fields(out), " "), want)
	})
	return out
}

// checkFirewall takes a firewall that was enabled after picketd started, and the command that reloads it.
func (h firewallHost) checkFirewall(reload string) {
	h.t.Helper()
	check := func(when string) {
		h.t.Helper()
		h.awaitAPIs(when)
		if h.dialFromNeighbour() == nil {
			h.t.Errorf("%s, another host reaches the kubelet API", when)
		}
	}
	check("after the firewall was enabled")
	h.shell(reload)
	check("after a reload")

	h.stop()
	h.shell("iptables-save | grep -v -e picket- -e CNI- | iptables-restore; " + reload)
	h.start()
	check("when picketd starts after the firewall")
	h.awaitStatus("Nothing is wrong")

	h.stop()
	h.cfg.Runtime.CNIConf = writeCNIConf(h.t)
	h.start()
	h.kubectl().Run("", "delete", "pods", "--all", "--timeout=60s")
	h.awaitAnswer("with runtime.cniConf", "bridge", "kubernetes.default.svc", "/api/v1/pods")
	if h.dialFromNeighbour() == nil {
		h.t.Error("with runtime.cniConf, another host reaches the kubelet API")
	}
}

func TestRealPodAPIBehindUFW(t *testing.T) {
	h, inside := newFirewallHost(t)
	if !inside {
		return
	}
	// The package's installation script copies the same files.
	h.shell(`cp /usr/share/ufw/iptables/*.rules /usr/share/ufw/ufw.conf /etc/ufw
ufw --force enable; ufw status verbose | grep 'deny (incoming)'`)
	h.checkFirewall("ufw reload")
}

func TestRealPodAPIBehindFirewalld(t *testing.T) {
	h, inside := newFirewallHost(t)
	if !inside {
		return
	}
	h.service("dbus-daemon", "--session", "--nofork", "--address=unix:path=/run/bus")
	h.eventually("D-Bus listens", func() bool { _, err := os.Stat("/run/bus"); return err == nil })
	h.service("firewalld", "--nofork", "--nopid")
	h.eventually("firewalld runs", func() bool { return exec.Command("firewall-cmd", "--state").Run() == nil })
	h.shell("nft list table inet firewalld")
	h.checkFirewall("firewall-cmd --reload")
}

// The rules of iptables have no effect on another table of nftables. picket status reports that, with a rule that fixes it.
func TestRealPodAPIBehindNftables(t *testing.T) {
	h, inside := newFirewallHost(t)
	if !inside {
		return
	}
	h.shell(`nft 'add table inet own; add chain inet own input { type filter hook input priority 0; policy drop; }; add rule inet own input iif lo accept'`)
	_, rule, _ := strings.Cut(strings.Join(strings.Fields(h.awaitStatus("pods cannot connect")), " "), "the rule '")
	rule, _, _ = strings.Cut(rule, "'")
	h.shell("nft 'insert rule inet own input " + rule + "'")
	h.awaitAPIs("with the suggested rule")
	h.awaitStatus("Nothing is wrong")
}
