//go:build realhost

package audit

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"golang.org/x/sys/unix"
)

// A disk that is full keeps no half a line, and a pipe that nobody reads stops nothing.
func TestAuditFileThatTakesNothing(t *testing.T) {
	dir := t.TempDir()
	if err := unix.Mount("audit", dir, "tmpfs", 0, "size=4k"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	path := filepath.Join(dir, "audit.log")
	audit, _, missing, _ := testAudit(t, path, "")
	audit.Info("audit", "name", strings.Repeat("x", 3000))
	audit.Info("audit", "name", strings.Repeat("y", 3000))
	audit.Info("audit", "name", "short")
	text, err := os.ReadFile(path)
	if err != nil || strings.Count(string(text), "\n") != 2 || strings.Contains(string(text), "y") || !strings.HasSuffix(string(text), " name=short seq=3 missing=1\n") {
		t.Errorf("%v %s", err, text)
	}
	if n := testutil.ToFloat64(missing); n != 1 {
		t.Errorf("%v missing", n)
	}

	pipe := filepath.Join(t.TempDir(), "pipe")
	if err := unix.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	audit, log, _, _ := testAudit(t, pipe, "")
	audit.Info("audit")
	if !strings.Contains(log.String(), "seq=1") {
		t.Errorf("%s", log)
	}
}
