package lab

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/picketd/picket/internal/testkit/sandbox"
	"github.com/picketd/picket/runtime/runtimetest"
)

// readyTimeout is how long a host may take to become ready; a machine with many hosts is slow.
const readyTimeout = 2 * time.Minute

var errForeign = errors.New("the lab belongs to another process")

// Host is one host of a lab. It is safe for concurrent use; the methods that start and stop it are serialized.
type Host struct {
	Name       string // host-01 and so on
	Address    netip.Addr
	Dir        string // contains all files of the host
	Namespace  string // where its network namespace is mounted
	Socket     string // of the API, with admin rights
	Kubeconfig string // for an administrator, with this host as the server

	index int
	lab   *Lab

	mu         sync.Mutex
	connected  bool
	delayed    map[Link]bool           // see DelayLink
	containerd *runtimetest.Containerd // nil until the first start
	booted     bool                    // containerd runs
	agent      *sandbox.Process        // the latest run; nil until the first start
	mounts     *sandbox.Process        // keeps the mount namespace of Options.PrivateCNI, from a boot until the power is cut
	lag        lag
	queue      *queue // of delayed packets; nil without a lag

	filtering sync.Mutex // held while the iptables rules change
}

func newHost(l *Lab, i int) *Host {
	name := fmt.Sprintf("host-%02d", i+1)
	h := &Host{Name: name, Dir: filepath.Join(l.Dir, name), Namespace: filepath.Join(l.netDir(), name), index: i, lab: l, delayed: map[Link]bool{}}
	if l.Network.IsValid() {
		h.Address = l.address(byte(lastByteHosts + i))
	}
	h.Socket, h.Kubeconfig = filepath.Join(h.runDir(), "picket.sock"), filepath.Join(h.Dir, "kubeconfig")
	return h
}

func (h *Host) runDir() string { return filepath.Join(h.Dir, "run") }

// LogFile returns the path of the agent's log.
func (h *Host) LogFile() string { return filepath.Join(h.Dir, "picketd.log") }

// ConfigFile returns the path of the agent's configuration.
func (h *Host) ConfigFile() string { return filepath.Join(h.Dir, "picketd.yaml") }

// Start starts all parts of the host that are not running, and returns when the host is ready.
func (h *Host) Start(ctx context.Context) error {
	return h.start(ctx)
}

// start is Start. A wrapper is a command that executes the agent's command line, which is appended to it.
func (h *Host) start(ctx context.Context, wrapper ...string) error {
	began := time.Now()
	agent, err := h.launchAgent(ctx, wrapper)
	if err != nil {
		return err
	}
	if err := h.awaitReady(ctx, agent); err != nil {
		return err
	}
	h.lab.logf("%s is ready after %s", h.Name, time.Since(began).Round(time.Millisecond))
	return nil
}

// launchAgent starts containerd and the agent.
func (h *Host) launchAgent(ctx context.Context, wrapper []string) (*sandbox.Process, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.lab.lock == nil {
		return nil, errForeign
	}
	if err := h.boot(ctx); err != nil {
		return nil, err
	}
	if h.agent.IsRunning() {
		return h.agent, nil
	}
	line := slices.Concat(h.mountWrapper(), wrapper, []string{h.binaryPath("picketd"), "--config", h.ConfigFile()})
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Dir, cmd.Env = "/", append(childEnv(), thresholdsVariable())
	agent, err := sandbox.Start(cmd, h.Namespace, h.LogFile())
	h.agent = agent
	return agent, err
}

// boot starts the agent's prerequisites: the network and containerd.
func (h *Host) boot(ctx context.Context) (err error) {
	if !h.connected {
		if err := h.connectToBridge(); err != nil {
			return err
		}
		h.connected = true
	}
	if h.lab.options.PrivateCNI && h.mounts == nil {
		h.mounts, err = newMountNamespace(h.Dir)
		if err != nil {
			return err
		}
	}
	switch {
	case h.booted:
		return nil
	case h.containerd == nil:
		h.containerd, err = runtimetest.StartWrapped(ctx, h.containerdDir(), h.Namespace, h.mountWrapper)
	default:
		err = h.containerd.Restart(ctx)
	}
	h.booted = err == nil
	return err
}

func (h *Host) containerdDir() string { return filepath.Join(h.Dir, "c") }

// childEnv returns this process's environment without the variables that picketd and picket read.
func childEnv() []string {
	var env []string
	for _, v := range os.Environ() {
		if !strings.HasPrefix(v, "PICKET_") && !strings.HasPrefix(v, "NOTIFY_SOCKET=") && !strings.HasPrefix(v, "PATH=") {
			env = append(env, v)
		}
	}
	// The firewalld of this machine, if there is one, has nothing to do with the networks of the lab.
	return append(env, "PATH="+os.Getenv("PATH")+":/usr/sbin:/sbin", "DBUS_SYSTEM_BUS_ADDRESS=unix:path=/nonexistent")
}

// awaitReady waits until the host's /readyz succeeds.
func (h *Host) awaitReady(ctx context.Context, agent *sandbox.Process) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	return agent.AwaitReady(ctx, func() error {
		_, err := h.get(ctx, "/readyz")
		return err
	})
}

// PID returns the agent's process ID, or 0 if it is not running.
func (h *Host) PID() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.agent.IsRunning() {
		return 0
	}
	return h.agent.Cmd.Process.Pid
}

// Ended returns a channel that is closed when the latest agent has exited. It is nil before the first start.
func (h *Host) Ended() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.agent == nil {
		return nil
	}
	return h.agent.Exited
}

// ExitCode returns the exit code of the latest agent, which must have exited; -1 if a signal killed it.
func (h *Host) ExitCode() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.agent.Cmd.ProcessState.ExitCode()
}

// Stop stops the agent gracefully, if it is running. Containers keep running.
func (h *Host) Stop() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.agent.Stop(syscall.SIGTERM)
}

// Kill kills the agent. Containers keep running.
func (h *Host) Kill() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.agent.Stop(syscall.SIGKILL)
}

// Restart calls Stop and Start, as an upgrade of the agent does.
func (h *Host) Restart(ctx context.Context) error {
	if err := h.Stop(); err != nil {
		return err
	}
	return h.Start(ctx)
}

// RestartContainerd restarts containerd, as an upgrade does. Containers and the agent keep running.
func (h *Host) RestartContainerd(ctx context.Context) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.containerd.Restart(ctx)
}

// StopContainerd stops containerd until RestartContainerd. Containers and the agent keep running.
func (h *Host) StopContainerd() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.containerd.Stop()
}

// Crash simulates a power failure: the agent, containerd and all containers are killed, and the network and all state in memory are lost.
// Start boots the host again from its disk. Cuts remain, because they model the network. Unlike in a real power failure, writes that have
// not been synced are not lost.
func (h *Host) Crash() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.lab.lock == nil {
		return errForeign
	}
	if err := h.cutPower(); err != nil {
		return err
	}
	h.lab.logf("%s has lost its power", h.Name)
	return h.recreateNamespace()
}

// cutPower is Crash without recreating the network namespace.
func (h *Host) cutPower() error {
	if err := h.agent.Stop(syscall.SIGKILL); err != nil {
		return err
	}
	if err := errors.Join(h.endLag(), powerOff(h.Dir, h.containerd)); err != nil {
		return err
	}
	_ = h.mounts.Stop(syscall.SIGKILL)
	h.booted, h.mounts = false, nil
	if !h.connected {
		return nil
	}
	unplug := []string{"link delete " + h.Name}
	if h.lab.options.Uplink {
		unplug = append(unplug, "link delete "+h.uplinkPort())
	}
	if err := sandbox.IP(h.lab.bridgeNamespace(), unplug...); err != nil {
		return fmt.Errorf("cannot unplug: %w", err)
	}
	h.connected = false
	return nil
}

// Picket returns a picket command that uses this host's socket.
func (h *Host) Picket(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, h.binaryPath("picket"), args...)
	cmd.Env = append(childEnv(), "PICKET_SOCKET="+h.Socket, "XDG_CACHE_HOME="+filepath.Join(h.Dir, "cache")) // the cache is removed with the lab
	return cmd
}

// Log returns the agent's log of all runs.
func (h *Host) Log() string {
	text, err := os.ReadFile(h.LogFile())
	if err != nil {
		return err.Error()
	}
	return string(text)
}
