//go:build realhost

package e2e

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/picketd/picket/scripts/lab"
)

// inMemory reports whether a text is in the memory of a process.
func inMemory(t *testing.T, pid int, text []byte) bool {
	t.Helper()
	maps, err := os.ReadFile(fmt.Sprintf("/proc/%d/maps", pid))
	if err != nil {
		t.Fatal(err)
	}
	memory, err := os.Open(fmt.Sprintf("/proc/%d/mem", pid))
	if err != nil {
		t.Fatal(err)
	}
	defer memory.Close()
	searched := 0
	for line := range strings.Lines(string(maps)) {
		var from, to int64
		var mode string
		if _, err := fmt.Sscanf(line, "%x-%x %s", &from, &to, &mode); err != nil || !strings.HasPrefix(mode, "r") || to-from > 1<<30 {
			continue
		}
		part := make([]byte, to-from)
		n, _ := memory.ReadAt(part, from) // parts of the kernel's cannot be read
		searched += n
		if bytes.Contains(part[:n], text) {
			return true
		}
	}
	if searched < 1<<20 {
		t.Fatalf("only %d bytes of the process could be read", searched)
	}
	return false
}

// onDisk reports whether a text is in a file of a host's agent.
func onDisk(t *testing.T, h *lab.Host, text []byte) (found bool) {
	t.Helper()
	err := filepath.WalkDir(h.Dir, func(path string, d fs.DirEntry, err error) error {
		if d != nil && d.IsDir() && slices.Contains([]string{"c", "run", "volumes"}, d.Name()) { // containerd's, and what is in memory
			return fs.SkipDir
		}
		if err != nil || !d.Type().IsRegular() {
			return nil //nolint:nilerr // pods come and go
		}
		b, err := os.ReadFile(path)
		found = found || bytes.Contains(b, text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// The bytes of a Secret are on doors and where a pod names it, and nowhere on other hosts.
func TestRealSecretsAreWhereTheyAreNeeded(t *testing.T) {
	t.Parallel()
	f := newRealFleet(t, 3, 0, lab.Options{NoDoor: func(i int) bool { return i > 0 }})
	door, user, other := f.Hosts[0], f.Hosts[1], f.Hosts[2]
	first, second := []byte(rand.Text()), []byte(rand.Text())
	f.Run(door, "", "create", "secret", "generic", "login", "--from-literal=password="+string(first))
	web := strings.Replace(fleetWeb, "    spec:\n", "    spec:\n      nodeSelector: {kubernetes.io/hostname: host-02}\n      volumes: [{name: login, secret: {secretName: login}}]\n", 1)
	web += "        volumeMounts: [{name: login, mountPath: /login}]\n"
	f.Run(door, web, "apply", "-f", "-")
	f.Until("web runs", func() bool { return len(f.pods(door)) == 1 })
	f.Until("the other host lacks it", func() bool {
		_, err := f.Try(other, "", "get", "secret", "login", "-o", "name")
		return err != nil && strings.Contains(err.Error(), "not found")
	})
	f.Run(door, fmt.Sprintf("{apiVersion: v1, kind: Secret, metadata: {name: login}, stringData: {password: %s}}", second), "apply", "-f", "-")
	volume := func() string {
		all, _ := filepath.Glob(filepath.Join(user.Dir, "*/pods/*/volumes/login/password"))
		if len(all) != 1 {
			return ""
		}
		b, _ := os.ReadFile(all[0])
		return string(b)
	}
	f.Until("the pod has the new password", func() bool { return volume() == string(second) })
	if !inMemory(t, user.PID(), second) {
		t.Error("the host that needs it does not have it: the search finds nothing")
	}
	for _, h := range f.Hosts {
		if onDisk(t, h, second) || onDisk(t, h, []byte(base64.StdEncoding.EncodeToString(second)[:32])) {
			t.Errorf("%s has it readable on its disk", h.Name)
		}
	}
	if inMemory(t, other.PID(), first) || inMemory(t, other.PID(), second) {
		t.Error("a host has a Secret that none of its pods names")
	}
}

// A new fleet protects its first Secret and can revoke a certificate, prune and run Jobs, and does not mention levels.
func TestRealNewFleetIsProtected(t *testing.T) {
	t.Parallel()
	f := newRealFleet(t, 2, 0, lab.Options{NoDoor: func(i int) bool { return i > 0 }})
	door, plain := f.Hosts[0], f.Hosts[1]
	password := []byte(rand.Text())
	out, err := door.Picket(t.Context(), "create", "secret", "generic", "login", "--from-literal=password="+string(password)).CombinedOutput()
	if err != nil || strings.Contains(string(out), "Warning") {
		t.Fatalf("%v: %s", err, out)
	}
	f.Run(door, "", "create", "namespace", "later")
	f.Until("the plain host has what was written after the Secret", func() bool {
		_, err := f.Try(plain, "", "get", "namespace", "later")
		return err == nil
	})
	encoded := []byte(base64.StdEncoding.EncodeToString(password)[:32])
	for _, h := range f.Hosts {
		if onDisk(t, h, password) || onDisk(t, h, encoded) {
			t.Errorf("%s has the Secret readable on its disk", h.Name)
		}
		status, _ := f.Try(h, "", "status")
		if text := strings.ToLower(status + f.Run(h, "", "get", "events", "-A")); strings.Contains(text, "level") || strings.Contains(text, "raise") ||
			strings.Contains(text, "upgrade") {
			t.Errorf("%s shows:\n%s", h.Name, text)
		}
	}
	if inMemory(t, plain.PID(), password) || inMemory(t, plain.PID(), encoded) {
		t.Error("the plain host has the Secret")
	}
	f.Run(door, "", "pki", "revoke", "ana")
	f.expectPruning(door)
	f.expectJobs(door, plain)
}
