//go:build realhost

package main

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func TestFullDiskDropsAndTells(t *testing.T) {
	dir := t.TempDir()
	if err := syscall.Mount("picket-logger-test", dir, "tmpfs", 0, "size=1m"); err != nil {
		t.Skip("cannot mount a tmpfs:", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) })
	path, spare := filepath.Join(dir, "log", "0.log"), filepath.Join(dir, "spare")
	if err := os.WriteFile(spare, make([]byte, 500_000), 0o600); err != nil {
		t.Fatal(err)
	}
	p := start(t, "path", path)
	const n = 40_000 // 2 MB
	feed(t, p.stdout, numbered("line", 0, n), 1)
	feed(t, p.stdout, numbered("line", n, 2*n), 1) // would block for ever if nobody read
	if err := os.Remove(spare); err != nil {
		t.Fatal(err)
	}
	eventually(t, "every line is there or counted", func() bool {
		data, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		dropped, _, others := droppedIn(t, parseRecords(t, string(data[:bytes.LastIndexByte(data, '\n')+1])))
		return dropped+len(others) == 2*n
	})
	feed(t, p.stdout, numbered("line", 2*n, 2*n+10), 1)
	p.finish()
	dropped, _, others := droppedIn(t, readRecords(t, path))
	if got := text(others, "stdout"); !strings.HasSuffix(got, string(numbered("line", 2*n, 2*n+10))) {
		t.Errorf("after the disk has room again: %.300q", got)
	}
	if dropped+len(others) != 2*n+10 || dropped < n {
		t.Errorf("%d lines are said to be dropped, %d are there", dropped, len(others))
	}
}
