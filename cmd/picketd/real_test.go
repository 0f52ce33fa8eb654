//go:build realhost

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/picketd/picket/runtime/runtimetest"
)

// What containerd chooses is told, and what it cannot do.
func TestCheckAsksForTheSnapshotter(t *testing.T) {
	containerd := runtimetest.StartContainerd(t)
	code, stdout, stderr := checked(t, "manifests: DIR/none\n", nil, "--runtime.address", containerd.Address)
	if code != 0 || !strings.Contains(stdout, "; containerd snapshotter overlayfs; ") {
		t.Errorf("exit code %d, %s%s", code, stdout, stderr)
	}
	code, _, stderr = checked(t, "runtime: {snapshotter: zsf}\nmanifests: DIR/none\n", nil, "--runtime.address", containerd.Address)
	if want := `runtime.snapshotter: containerd cannot use "zsf" on this host: set it to one of native, overlayfs, or leave it empty`; code != 1 || !strings.HasPrefix(stderr, want) {
		t.Errorf("exit code %d, %s", code, stderr)
	}
}

// The whole program, where no containerd answers: it starts, takes another label from the file, and ends cleanly.
func TestRealProcess(t *testing.T) {
	dir := t.TempDir()
	const text = `node: {name: host-01, labels: {disktype: %s}}
api: {listen: "127.0.0.1:0", pki: DIR/pki}
metrics: {listen: "127.0.0.1:0"}
runtime: {address: DIR/containerd.sock, podLogs: DIR/pods, containerLogs: DIR/containers}
manifests: DIR/manifests.d
dataDir: DIR/data
runDir: DIR/run
`
	path := filepath.Join(dir, "picketd.yaml")
	configure := func(disktype string) {
		t.Helper()
		if err := os.WriteFile(path+".new", []byte(strings.ReplaceAll(fmt.Sprintf(text, disktype), "DIR", dir)), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(path+".new", path); err != nil {
			t.Fatal(err)
		}
	}
	configure("hdd")
	args := []string{"--config", path, "--dataDir", filepath.Join(dir, "data"), "--podAPI.address="} // it runs in this machine's network namespace
	r := startProcess(t, "real", args...)
	r.hear(t, "READY=1")
	r.hear(t, "STATUS=0 DaemonSets")
	configure("ssd")
	r.hear(t, "RELOADING=1")
	r.hear(t, "READY=1")
	if got := nodeLabel(t, filepath.Join(dir, "run/picket.sock"), "disktype"); got != "ssd" {
		t.Errorf("the host's label is %q after a reload\n%s", got, r.stderr.String())
	}
	r.signal(t, syscall.SIGTERM)
	r.hear(t, "STOPPING=1")
	if err := r.Wait(); err != nil {
		t.Errorf("after SIGTERM: %v\n%s", err, r.stderr.String())
	}

	// It starts with what was last good when there is nothing better.
	for _, c := range []struct {
		lose func() error
		told string
	}{
		{func() error { return os.WriteFile(path, nil, 0o600) }, "is empty"},
		{func() error { return os.WriteFile(path, []byte("node: {labels: ["), 0o600) }, path + ":1"},
		{func() error { return os.Remove(path) }, "no such file"},
	} {
		if err := c.lose(); err != nil {
			t.Fatal(err)
		}
		r := startProcess(t, "real", args...)
		r.hear(t, "READY=1")
		for !strings.Contains(r.receive(), "rejected the new configuration: "+path) {
		}
		if got := nodeLabel(t, filepath.Join(dir, "run/picket.sock"), "disktype"); got != "ssd" {
			t.Errorf("%s: the host's label is %q", c.told, got)
		}
		r.signal(t, syscall.SIGTERM)
		if err := r.Wait(); err != nil || !strings.Contains(r.stderr.String(), c.told) {
			t.Errorf("%s: %v\n%s", c.told, err, r.stderr.String())
		}
	}
}
