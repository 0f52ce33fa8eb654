//go:build realhost

package recipes

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// patience is how long a command, or the wait for a state, may take on a loaded machine.
const patience = 90 * time.Second

// shell is an administrator's terminal.
type shell struct {
	t   *testing.T
	dir string
	env []string
}

func newShell(t *testing.T) shell {
	t.Helper()
	s := shell{t: t, dir: t.TempDir()}
	s.env = []string{"PATH=" + s.path("bin") + ":" + labtest.Programs(t) + ":" + os.Getenv("PATH"), "HOME=" + s.dir}
	return s
}

// with returns the shell with further environment variables.
func (s shell) with(env ...string) shell {
	s.env = append(append([]string{}, s.env...), env...)
	return s
}

// on returns a shell on a host.
func (s shell) on(h *lab.Host) shell {
	return s.with("PICKET_SOCKET="+h.Socket, "HOST_LOG="+h.LogFile())
}

func (s shell) command(ctx context.Context, script string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "bash", "-e", "-o", "pipefail", "-c", script)
	cmd.Dir, cmd.Env, cmd.SysProcAttr = s.dir, s.env, &syscall.SysProcAttr{Setsid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	return cmd
}

// try returns the output and the exit code of a script. The answers are typed on its terminal; without any it has no terminal.
func (s shell) try(script string, answers ...string) (string, int) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	cmd := s.command(ctx, script)
	if len(answers) > 0 {
		cmd.Stdin, cmd.SysProcAttr.Setctty = s.terminal(answers), true
	}
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		s.t.Fatal(err)
	}
	return string(bytes.TrimSpace(out)), cmd.ProcessState.ExitCode()
}

// terminal returns a terminal on which the lines have been typed.
func (s shell) terminal(lines []string) *os.File {
	s.t.Helper()
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	s.must(err)
	s.t.Cleanup(func() { keyboard.Close() })
	s.must(unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetInt(int(keyboard.Fd()), unix.TIOCGPTN)
	s.must(err)
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	s.must(err)
	s.t.Cleanup(func() { terminal.Close() })
	_, err = keyboard.WriteString(strings.Join(lines, "\n") + "\n")
	s.must(err)
	return terminal
}

// exits runs a script that has to end with an exit code.
func (s shell) exits(want int, script string, answers ...string) string {
	s.t.Helper()
	out, code := s.try(script, answers...)
	s.t.Logf("$ %s\n%s", script, labtest.Tail(out, 20))
	if code != want {
		s.t.Fatalf("exit code %d, want %d", code, want)
	}
	return out
}

func (s shell) run(script string, answers ...string) string {
	s.t.Helper()
	return s.exits(0, script, answers...)
}

// until runs a script until it succeeds and prints a text.
func (s shell) until(script, want string) {
	s.t.Helper()
	labtest.Eventually(s.t, patience, script, func() error {
		if out, code := s.try(script); code != 0 || !strings.Contains(out, want) {
			return fmt.Errorf("exit code %d, want 0 and %q:\n%s", code, want, out)
		}
		return nil
	})
}

func (s shell) contains(out string, texts ...string) {
	s.t.Helper()
	for _, text := range texts {
		if !strings.Contains(out, text) {
			s.t.Errorf("%q is missing in:\n%s", text, out)
		}
	}
}

func (s shell) path(name string) string { return filepath.Join(s.dir, name) }

func (s shell) write(name, text string) {
	s.t.Helper()
	s.must(os.MkdirAll(filepath.Dir(s.path(name)), 0o700))
	s.must(os.WriteFile(s.path(name), []byte(text), 0o700))
}

func (s shell) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}
