package sandbox

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	goruntime "runtime"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"github.com/picketd/picket/internal/sys/chans"
)

// stopTimeout is how long processes may take to exit on a machine under load.
const stopTimeout = 30 * time.Second

// Process is one run of a program. It dies with this process, and receives no terminal signals.
type Process struct {
	Cmd    *exec.Cmd
	Exited chan struct{} // closed when Cmd.ProcessState is set
	log    string
}

// Start starts a command in a network namespace ("" for the caller's). Unless log is empty, it appends the output to that file.
func Start(cmd *exec.Cmd, network, log string) (*Process, error) {
	if log != "" {
		f, err := os.OpenFile(log, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		cmd.Stdout, cmd.Stderr = f, f
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	p, started := &Process{cmd, make(chan struct{}), log}, make(chan error, 2)
	go func() {
		defer close(p.Exited)
		// The thread must live as long as the process, because Pdeathsig fires when the parent thread exits.
		goruntime.LockOSThread()
		defer goruntime.UnlockOSThread()
		started <- inNetwork(network, func() error {
			if err := cmd.Start(); err != nil {
				return err
			}
			started <- nil
			return cmd.Wait()
		})
	}()
	if err := <-started; err != nil {
		return nil, fmt.Errorf("cannot start %s: %w", cmd, err)
	}
	return p, nil
}

// IsRunning reports whether the process has not exited. p may be nil.
func (p *Process) IsRunning() bool { return p != nil && !chans.IsClosed(p.Exited) }

// AwaitReady waits until check succeeds. If the process exits or ctx is done first, the error includes the end of the log.
func (p *Process) AwaitReady(ctx context.Context, check func() error) error {
	for err := check(); err != nil; err = check() {
		if !p.IsRunning() {
			return fmt.Errorf("%s ended (%s); its log ends:\n%s", p.Cmd, p.Cmd.ProcessState, LogTail(p.log, 20))
		}
		if !chans.Sleep(ctx, 20*time.Millisecond) {
			return fmt.Errorf("%s is not ready: %w; its log ends:\n%s", p.Cmd, err, LogTail(p.log, 20))
		}
	}
	return nil
}

// Stop signals the process if it is running, and waits for its exit. p may be nil.
func (p *Process) Stop(signal syscall.Signal) error {
	if !p.IsRunning() {
		return nil
	}
	_ = p.Cmd.Process.Signal(signal) // fails only if the process has exited
	kill := time.AfterFunc(stopTimeout, func() { _ = p.Cmd.Process.Kill() })
	<-p.Exited
	if !kill.Stop() {
		return fmt.Errorf("%s did not end within %s, and was killed", p.Cmd, stopTimeout)
	}
	return nil
}

// Find returns the running processes whose command line matches.
func Find(matches func(args []string) bool) (pids []int) {
	all, _ := procfs.AllProcs()
	for _, p := range all {
		if args, _ := p.CmdLine(); len(args) > 0 && matches(args) {
			pids = append(pids, p.PID)
		}
	}
	return pids
}

// SignalAll signals those of the processes that have not exited.
func SignalAll(pids []int, signal syscall.Signal) {
	for _, pid := range pids {
		_ = syscall.Kill(pid, signal)
	}
}

// LogTail returns the last n lines of a file, or why it cannot be read.
func LogTail(path string, n int) string {
	text, err := os.ReadFile(path)
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}

// BuildProgram returns the static program of a package of this module, for an image.
func BuildProgram(pkg string) ([]byte, error) {
	dir, err := os.MkdirTemp("", "program-")
	if err != nil {
		return nil, err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	build := exec.Command("go", "build", "-trimpath", "-ldflags", "-s -w", "-o", dir+"/program", "github.com/picketd/picket/"+pkg)
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if err := Run("", build); err != nil {
		return nil, err
	}
	return os.ReadFile(dir + "/program")
}
