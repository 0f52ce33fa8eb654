package main

import (
	"bufio"
	"bytes"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/pki"
)

// TestFailoverToADoorThatWasAddedLater runs two agents. The kubeconfig knows only the first, and the certificate of the second has no
// address at which it listens.
func TestFailoverToADoorThatWasAddedLater(t *testing.T) {
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	mustPicket(t, "pki", "init", "--dir", at("fleet"), "--cluster", "prod")
	for _, host := range []string{"host-01", "host-02"} {
		mustPicket(t, "pki", "host", host, "--address", host+".lan", "--dir", at("fleet"), "--out", at(host))
	}
	var seed string
	first := startAgent(t, at("host-01"), "host-01", func(c *agent.Config) { seed = freeAddress(t); c.Cluster.Bind = seed })
	relay := startRelay(t, first)
	mustPicket(t, "pki", "user", "ana", "--role=admin", "--server", relay.Addr().String(), "--dir", at("fleet"), "--out", at("ana"))
	await := func(want string, args ...string) {
		t.Helper()
		self, _ := os.Executable()
		for deadline := time.Now().Add(time.Minute); ; time.Sleep(500 * time.Millisecond) {
			cmd := exec.CommandContext(t.Context(), self, append(args, "--kubeconfig", at("ana"), "--cache-dir", at("cache"))...)
			cmd.Args[0] = "picket"
			if out, _ := cmd.CombinedOutput(); regexp.MustCompile(want).Match(out) {
				return
			} else if time.Now().After(deadline) {
				t.Fatalf("picket %v does not print %q:\n%s", args, want, out)
			}
		}
	}
	startAgent(t, at("host-02"), "host-02", func(c *agent.Config) {
		_, port, _ := net.SplitHostPort(c.API.Listen)
		c.Cluster.Join, c.API.Listen, c.API.Advertise = []string{seed}, "127.0.0.2:"+port, "127.0.0.2:"+port
	})
	await(`Fleet: prod\nDoor:  host-01 at .*\nDoor:  host-02 at 127.0.0.2:`, "cluster-info")
	await(`host-02 +\w+ +door `, "get", "nodes")

	// The relay stops, and the cache gets an address for the first door at which nothing listens.
	relay.Close()
	caches, _ := filepath.Glob(at("cache/doors/*.json"))
	if len(caches) != 1 {
		t.Fatalf("the caches of doors are %v", caches)
	}
	text, _ := os.ReadFile(caches[0])
	if err := os.WriteFile(caches[0], bytes.ReplaceAll(text, []byte(first), []byte("127.0.0.1:1")), 0o600); err != nil {
		t.Fatal(err)
	}
	await(`using 127.0.0.2:\d+ \(host-02\) instead\n(?s:.*)Fleet: prod\n`, "status")
}

func TestPortForwardFailsOver(t *testing.T) {
	host, path := startHost(t), filepath.Join(t.TempDir(), "kubeconfig")
	user := host.Config(t, "ana", apitest.Admins)
	text := pki.FleetKubeconfig([]string{"https://127.0.0.1:1", host.URL}, user.CAData, pki.Pair{Cert: user.CertData, Key: user.KeyData}, "prod", "ana")
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := process(t, host, "port-forward", "--kubeconfig", path, "web-x2z4k", ":80")
	cmd.Stderr = t.Output()
	out, err := cmd.StdoutPipe()
	if err != nil || cmd.Start() != nil {
		t.Fatal("cannot start picket", err)
	}
	defer cmd.Wait()
	defer cmd.Process.Kill()
	if line, _ := bufio.NewReader(out).ReadString('\n'); !strings.HasPrefix(line, "Forwarding from") { // printed after the upgrade
		t.Errorf("port-forward prints %q", line)
	}
}

// startRelay forwards connections to an address until it is closed.
func startRelay(t *testing.T, address string) net.Listener {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			if server, err := net.Dial("tcp", address); err == nil {
				go func() { io.Copy(server, client); server.Close() }()
				go func() { io.Copy(client, server); client.Close() }()
			}
		}
	}()
	return listener
}
