// Package labtest is the harness of the tests on real hosts. It has three kinds of hosts:
//
//	Fleet      hosts of package lab, without systemd. They start fastest, and can crash and be partitioned
//	Container  systemd on an overlay of this machine's root, with this machine's cgroup version: for packages and tutorials
//	Machine    systemd on cgroup v2, with sshd and a disk that survives a reboot: for Ansible
package labtest

import (
	"os/exec"
	"strings"
	"testing"
	"time"
)

// Poll calls check until it returns nil or the timeout has passed, and returns its last result. The pause grows with the time waited
// and with the duration of the check, because most checks start a process, which competes with the hosts for the processors.
func Poll(timeout time.Duration, check func() error) error {
	const minPause, maxPause = 20 * time.Millisecond, 500 * time.Millisecond
	began := time.Now()
	for {
		checked := time.Now()
		err := check()
		waited, took := time.Since(began), time.Since(checked)
		if err == nil || waited >= timeout {
			return err
		}
		time.Sleep(min(max(waited/10, 2*took, minPause), maxPause))
	}
}

// Eventually is Poll, and ends the test with the last error.
func Eventually(t testing.TB, timeout time.Duration, what string, check func() error) {
	t.Helper()
	if err := Poll(timeout, check); err != nil {
		t.Fatalf("timed out after %s: %s: %v", timeout, what, err)
	}
}

// Exec runs a program on this machine, and returns its standard output and error. It ends the test if the program fails.
func Exec(t testing.TB, program string, args ...string) string {
	t.Helper()
	cmd := exec.Command(program, args...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return string(out)
}

// Output is Exec in a directory, and returns only the standard output.
func Output(t testing.TB, dir, program string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", cmd, err, out, &stderr)
	}
	return string(out)
}

// Tail returns the last n lines of a text.
func Tail(text string, n int) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
