package network

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/containernetworking/cni/pkg/invoke"
	"github.com/containernetworking/cni/pkg/types"
	"github.com/containernetworking/cni/pkg/version"
	"github.com/opencontainers/selinux/go-selinux"
	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/sys/waitfor"
)

// cniLockPollInterval is the time between two checks whether an earlier agent's plugins have ended.
const cniLockPollInterval = 5 * time.Millisecond

// cniLockLabel is the SELinux label of iptables' own lock. The policy lets iptables inherit no other file.
const cniLockLabel = "system_u:object_r:iptables_var_run_t:s0"

// cniExec runs CNI plugins. Each plugin and its children inherit a file lock, so the successor of a killed agent waits for plugins that
// still run. Otherwise such a plugin could add something after the successor has deleted it, and leak it.
type cniExec struct {
	invoke.RawExec
	version.PluginDecoder

	path string // of the lock
	log  *slog.Logger
	mu   sync.Mutex
	lock *os.File // nil until acquired
}

// acquireLock acquires the file lock, unless this agent already holds it.
func (e *cniExec) acquireLock(ctx context.Context) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.lock != nil {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(e.path), 0o700); err != nil {
		return fmt.Errorf("cannot create the network's directory: %w", err)
	}
	f, err := os.OpenFile(e.path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return fmt.Errorf("cannot open the network's lock: %w", err)
	}
	if selinux.GetEnabled() {
		if err := selinux.SetFileLabel(e.path, cniLockLabel); err != nil {
			e.log.Warn("cannot label the network's lock; SELinux may log a denial for each call of iptables", "path", e.path, "error", err)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, cniTimeout)
	defer cancel()
	for {
		if err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err == nil {
			e.lock = f
			return nil
		}
		select {
		case <-ctx.Done():
			f.Close()
			return fmt.Errorf("%s is locked by another picketd, or by CNI plugins that an earlier picketd left running: %w", e.path, err)
		case <-time.After(cniLockPollInterval):
		}
	}
}

func (e *cniExec) releaseLock() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.lock != nil {
		e.lock.Close()
		e.lock = nil
	}
}

// lockFile returns the locked file, or an error if this agent does not hold the lock.
func (e *cniExec) lockFile() (*os.File, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.lock == nil {
		return nil, errors.New("the runtime is closed")
	}
	return e.lock, nil
}

// ExecPlugin runs a plugin like libcni does, and passes the lock to it.
func (e *cniExec) ExecPlugin(ctx context.Context, plugin string, stdin []byte, environ []string) ([]byte, error) {
	return e.run(ctx, stdin, environ, plugin)
}

// run runs a command, which inherits the lock, and returns its output.
func (e *cniExec) run(ctx context.Context, stdin []byte, environ []string, command string, args ...string) ([]byte, error) {
	defer waitfor.Step(ctx, "the program "+command)()
	lock, err := e.lockFile()
	if err != nil {
		return nil, err
	}
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, command, args...)
	cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr = environ, bytes.NewReader(stdin), &stdout, &stderr
	cmd.ExtraFiles = []*os.File{lock}
	// Cancellation kills the whole process group. Children that keep the output open after the exit are awaited only for WaitDelay.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return unix.Kill(-cmd.Process.Pid, unix.SIGKILL) }
	cmd.WaitDelay = time.Second
	if err := cmd.Run(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return nil, pluginError(err, stdout.Bytes(), stderr.String())
	}
	return stdout.Bytes(), nil
}

// pluginError returns the error that the plugin reports or, if it reports none, err with the plugin's stderr.
func pluginError(err error, stdout []byte, stderr string) error {
	var reported types.Error
	if json.Unmarshal(stdout, &reported) == nil && reported.Msg != "" {
		return &reported
	}
	stderr = strings.TrimSpace(stderr)
	if stderr != "" {
		return fmt.Errorf("%w: %s", err, stderr)
	}
	return err
}
