//go:build realhost

package e2e

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/scripts/lab"
)

// A door whose disk is full refuses a revoked admin, and ends the command that the admin runs through it.
func TestRealRevocationOnAFullDisk(t *testing.T) {
	t.Parallel()
	f := newRealFleet(t, 1, 1, lab.Options{})
	one, full := f.Hosts[0], f.Hosts[1]
	f.Must(os.MkdirAll(full.DataDir(), 0o700))
	f.Must(unix.Mount("tmpfs", full.DataDir(), "tmpfs", 0, "size=8m"))
	t.Cleanup(func() { f.Must(unix.Unmount(full.DataDir(), unix.MNT_DETACH)) })
	f.Must(full.Start(t.Context()))
	f.Run(one, strings.Replace(fleetWeb, "    spec:\n", "    spec:\n      hostNetwork: true\n      nodeSelector: {kubernetes.io/hostname: host-01}\n", 1), "apply", "-f", "-")
	f.Until("web runs", func() bool { return len(f.pods(full)) == 1 && f.ready(f.Hosts, 2) })

	pair, err := f.Authority.IssueUser(pki.User{Name: "ana", Role: pki.Admin}, time.Now())
	f.Must(err)
	ana, kubeconfig := f.with(one, "ana", pair), filepath.Join(t.TempDir(), "ana")
	f.Must(os.WriteFile(kubeconfig, pki.Kubeconfig("https://"+full.Address.String()+":9746", f.Authority.TrustedPEM(), pair, "lab", "ana"), 0o600))
	session := one.Picket(t.Context(), "--kubeconfig", kubeconfig, "exec", "daemonset/web", "--", "sh", "-c", "echo open; sleep 1000")
	output, err := session.StdoutPipe()
	f.Must(err)
	f.Must(one.Inside(session.Start))
	if _, err := io.ReadFull(output, make([]byte, len("open"))); err != nil {
		t.Fatalf("the command does not start: %v", err)
	}
	ended := make(chan error, 1)
	go func() { ended <- session.Wait() }()

	fill(t, full.DataDir())
	// The state file has free pages. Revocations use them up.
	f.Until("a revocation cannot be saved", func() bool {
		out, err := one.Picket(t.Context(), "pki", "revoke", "--serial", fmt.Sprintf("%x", time.Now().UnixNano())).CombinedOutput()
		for _, size := range []int{32 << 10, 8 << 10, 2 << 10, 500, 100} {
			_, _ = f.Try(full, "", "create", "configmap", fmt.Sprint("c", time.Now().UnixNano()), "--from-literal=a="+strings.Repeat("x", size))
		}
		return err == nil && strings.Contains(string(out), "in effect on host-02, but could not be saved")
	})
	out, err := one.Picket(t.Context(), "pki", "revoke", "ana").CombinedOutput()
	if err != nil || !strings.Contains(string(out), "are revoked") || !strings.Contains(string(out), "could not be saved") {
		t.Errorf("%v: %s", err, out)
	}
	isRefused := func() bool { code, _ := ana.ask(t, full, http.MethodGet, "/api/v1/nodes", nil); return refused(code) }
	if !isRefused() {
		t.Error("the door accepts the revoked certificate")
	}
	f.Until("the command ends", func() bool { return len(ended) > 0 })
	f.Must(full.Stop())
	started := make(chan error, 1)
	go func() { started <- full.Start(t.Context()) }() // it is not ready while its disk is full
	f.Until("it answers again", func() bool { _, err := f.Try(full, "", "get", "nodes"); return err == nil })
	if !isRefused() {
		t.Error("after a restart with the disk still full, the door accepts the revoked certificate")
	}

	f.Must(os.Remove(filepath.Join(full.DataDir(), "filler")))
	f.Must(<-started)
	f.Until("it is saved", func() bool {
		out, err := one.Picket(t.Context(), "pki", "revoke", "--serial=1").CombinedOutput()
		state, _ := os.ReadFile(filepath.Join(full.DataDir(), "state.db"))
		return err == nil && !strings.Contains(string(out), "host-02") && strings.Contains(string(state), "Revocation//user/ana")
	})
	f.Must(one.Kill())
	f.Must(full.Restart(t.Context()))
	if !isRefused() {
		t.Error("after a restart, the door accepts the revoked certificate")
	}
	out, err = full.Picket(t.Context(), "pki", "revoke", "bob").CombinedOutput()
	if exit := (*exec.ExitError)(nil); !errors.As(err, &exit) || exit.ExitCode() != 2 || !strings.Contains(string(out), "door host-01 has not confirmed") {
		t.Errorf("%v: %s", err, out)
	}
}
