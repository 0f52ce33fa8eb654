//go:build realhost

package e2e

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/scripts/lab"
)

const sleeper = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: sleeper}
spec:
  selector: {matchLabels: {app: sleeper}}
  template:
    metadata: {labels: {app: sleeper}}
    spec:
      hostNetwork: true
      containers: [{name: sleep, image: busybox, command: [sleep, "3600"]}]
`

// TestRealInitAndJoin takes two standalone hosts with running pods into one fleet, and fails in every way before the second one joins.
func TestRealInitAndJoin(t *testing.T) {
	t.Parallel()
	f := newRealFleet(t, 0, 2, lab.Options{Standalone: func(int) bool { return true }})
	f.Must(f.Start(t.Context()))
	door, host, dir := f.Hosts[0], f.Hosts[1], filepath.Join(t.TempDir(), "fleet")
	containers := func() (ids string) {
		for _, h := range f.Hosts {
			f.Run(h, "", "rollout", "status", "daemonset/sleeper")
			ids += f.Run(h, "", "get", "pods", "--field-selector=spec.nodeName="+h.Name, "-o", "jsonpath={..containerID} ")
		}
		return ids
	}
	for _, h := range f.Hosts {
		f.Run(h, sleeper, "apply", "-f", "-")
	}
	before := containers()

	f.refuses(door, `--address: this host has the addresses .*`+door.Address.String(), "init", "--dir="+dir, "--address=10.9.9.9")
	token := f.Run(door, "", "init", "--cluster=prod", "--dir="+dir, "--address="+door.Address.String(), "-o", "jsonpath={.token}")
	_, err := f.Try(door, "", "init", "--dir="+dir+"2")
	f.matches(fmt.Sprint(err), "already in the fleet prod; nothing was changed")
	f.refuses(host, "is not empty", "init", "--dir="+dir)
	f.Must(host.Configure(func(c map[string]any) { c["cluster.name"] = "other" }))
	f.refuses(host, "cluster.name is other", "init", "--dir="+dir+"2")
	if _, err := os.Stat(dir + "2"); err == nil {
		t.Error("a refused picket init leaves its directory")
	}
	f.checkRefusedTokens(door, host, token)
	f.checkRefusedSetups(door, host, token)

	// picketd was killed while it wrote its files.
	f.Must(host.Kill())
	for _, name := range []string{".joining", pki.FileManaged, pki.FileCA, pki.FileGossipKeys} {
		f.Must(pki.WriteSecret(filepath.Join(host.PKIDir(), name), []byte("half"), false))
	}
	f.Must(host.Start(t.Context()))
	if left := pkiFiles(host); len(left) > 0 {
		t.Errorf("an interrupted join leaves %q", left)
	}

	mend := f.reject(host, "tcp", 9746)
	_, err = f.Try(host, token+"\n", "join", "-", "--timeout=1s")
	f.matches(fmt.Sprint(err), `host-02 is a member of the fleet prod, but is not Ready`)
	f.Until("picket join reports the closed port", func() bool {
		_, err := f.Try(host, "", "join", token, "--timeout=600ms")
		return strings.Contains(fmt.Sprint(err), fmt.Sprintf("host-01 reports: cannot reach host-02 at %s:9746", host.Address))
	})
	mend()
	certificate := pkiFiles(host)[pki.FileHost]
	f.matches(f.Run(host, "", "join", token), "already in the fleet prod as a plain host")
	if !f.ready(f.Hosts, 2) || pkiFiles(host)[pki.FileHost] != certificate {
		t.Error("after joining again, the hosts are not Ready or the certificate has changed")
	}

	f.Must(os.WriteFile(host.Dir+"/token", []byte(f.Run(door, "", "token", "create", "--door", host.Name, "--dir="+dir)), 0o600))
	f.matches(f.Run(host, "", "join", "--token-file="+host.Dir+"/token"), "has joined the fleet prod as a door")
	f.Run(host, "", "create", "namespace", "through-the-second-door")
	if after := containers(); after != before {
		t.Errorf("the containers were %s, and are %s", before, after)
	}
	f.Until("nothing is wrong", func() bool {
		time.Sleep(time.Second / 2)
		_, err := f.Try(door, "", "status")
		return err == nil
	})
	f.checkNewCertificates(door, host, token, dir)
}

// checkNewCertificates checks that a member gets a certificate when it was deleted, and, with PICKET_SOAK, when its certificate has expired.
func (f *realFleet) checkNewCertificates(door, host *lab.Host, token, dir string) {
	f.T.Helper()
	f.Run(door, "", "delete", "node", host.Name)
	f.Until("the shared token is refused for a deleted host", func() bool {
		time.Sleep(time.Second / 2)
		_, err := f.Try(host, "", "join", token, "--timeout=600ms")
		return strings.Contains(fmt.Sprint(err), "picket token create --host "+host.Name)
	})
	named := f.Run(door, "", "token", "create", "--host="+host.Name)
	f.matches(f.Run(host, named, "join", "-"), "has joined the fleet prod as a plain host")
	if _, kept := pkiFiles(host)[pki.FileRenewKey]; kept {
		f.T.Error("the former door keeps renew.key")
	}

	if os.Getenv("PICKET_SOAK") == "" {
		return
	}
	time.Sleep(time.Second) // certificates are ordered by whole seconds
	f.Run(door, "", "pki", "host", host.Name, "--door=false", "--validity=15s", "--force", "--dir="+dir, "--out="+host.PKIDir())
	f.Until("the host replaces its expired certificate", func() bool {
		time.Sleep(time.Second / 2)
		out, _ := f.Try(host, "", "join", token)
		return strings.Contains(out, "has joined")
	})
}

func (f *realFleet) checkRefusedTokens(door, host *lab.Host, token string) {
	f.T.Helper()
	f.refuses(host, "cluster.name is other, but the fleet is called prod", "join", token)
	f.Must(host.Configure(func(c map[string]any) { c["node.name"] = door.Name }))
	f.refuses(host, "rejected the request: .*host-01", "join", token)
	f.Must(host.Configure(func(c map[string]any) { c["cluster.bind"] = "127.0.0.1:9745" }))
	f.refuses(host, "would not start in a fleet.*cluster.bind", "join", token)
	f.Must(host.Configure(nil))
	f.refuses(host, "truncated", "join", token[:80])
	f.refuses(host, "mistyped", "join", token[:80]+"1"+token[81:])
	deleted := strings.TrimSpace(f.Run(door, "", "token", "create"))
	f.Run(door, "", "token", "delete", deleted)
	f.refuses(host, "picket token create", "join", deleted[:80], deleted[80:])

	f.Must(os.WriteFile(host.JoinTokenFile(), []byte(deleted), 0o600))
	f.Until("picket status reports the token file", func() bool {
		time.Sleep(time.Second / 2)
		out, _ := f.Try(host, "", "status")
		return strings.Contains(out, "cannot join with "+host.JoinTokenFile())
	})
	f.Must(os.Remove(host.JoinTokenFile()))
}

func (f *realFleet) checkRefusedSetups(door, host *lab.Host, token string) {
	f.T.Helper()
	for _, port := range []struct {
		protocol string
		number   int
		want     string
	}{{"tcp", 9746, "TCP port 9746"}, {"tcp", 9745, "gossip over TCP"}, {"udp", 9745, "gossip over UDP"}} {
		mend := f.reject(door, port.protocol, port.number)
		f.refuses(host, fmt.Sprintf("%s:%d.*%s", door.Address, port.number, port.want), "join", token)
		mend()
	}
	f.Must(os.MkdirAll(host.PKIDir(), 0o700))
	f.Must(unix.Mount("tmpfs", host.PKIDir(), "tmpfs", 0, "nr_blocks=4")) // some of the files fit
	defer func() { f.Must(unix.Unmount(host.PKIDir(), 0)) }()
	f.refuses(host, "no space left", "join", token)
	f.Must(os.WriteFile(filepath.Join(host.PKIDir(), pki.FileCA), []byte("of another fleet"), 0o600))
	f.refuses(host, "remove .*ca.crt", "join", token)
}

// refuses checks that a command fails with a message, and leaves the host's certificate directory unchanged.
func (f *realFleet) refuses(h *lab.Host, message string, args ...string) {
	f.T.Helper()
	before := pkiFiles(h)
	_, err := f.Try(h, "", args...)
	if err == nil {
		f.T.Fatalf("picket %s succeeds, want %q", args[0], message)
	}
	_, stderr, _ := strings.Cut(err.Error(), "exit status 1: ")
	f.matches(stderr, message)
	if after := pkiFiles(h); !maps.Equal(before, after) {
		f.T.Fatalf("picket %s fails, but changes %q to %q", args[0], before, after)
	}
}

func (f *realFleet) matches(text, pattern string) {
	f.T.Helper()
	if f.T.Log(text); !regexp.MustCompile(pattern).MatchString(text) {
		f.T.Errorf("that does not match %q", pattern)
	}
}

// reject closes a port of a host until mend is called.
func (f *realFleet) reject(h *lab.Host, protocol string, port int) (mend func()) {
	rule := []string{"INPUT", "-p", protocol, "--dport", fmt.Sprint(port), "-j", "REJECT"}
	if protocol == "tcp" {
		rule = append(rule, "--reject-with", "tcp-reset")
	}
	f.Must(h.Run("iptables", append([]string{"-I"}, rule...)...))
	return func() { f.Must(h.Run("iptables", append([]string{"-D"}, rule...)...)) }
}

func pkiFiles(h *lab.Host) map[string]string {
	files := map[string]string{}
	entries, _ := os.ReadDir(h.PKIDir())
	for _, e := range entries {
		text, _ := os.ReadFile(filepath.Join(h.PKIDir(), e.Name()))
		files[e.Name()] = string(text)
	}
	return files
}
