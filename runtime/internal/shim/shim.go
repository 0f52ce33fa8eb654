package shim

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/defaults"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"github.com/containerd/ttrpc"
	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/picketd/picket/internal/sys/chans"
)

const (
	// shimExitTimeout bounds the wait for a shim that is just exiting, and for connections.
	shimExitTimeout  = time.Second
	shimPollInterval = 10 * time.Millisecond
	// hungAfter is how long it may take to create or kill a task before the agent checks whether the task's shim answers at all.
	// pingTimeout bounds that check: on a busy host a shim is slow to start.
	hungAfter   = 2 * time.Second
	pingTimeout = 5 * time.Second
	// signalTimeout bounds the delivery of a container's stop signal. If it fails, SIGKILL follows.
	signalTimeout = 5 * time.Second
)

// StopShim stops the shim of a pod whose containers are gone. A shim exits by itself with its last container, but not if an agent was
// killed while it created a task: containerd 1.6 then rolls the task back and forgets the shim, but the shim still counts the task.
func (t *Tasks) StopShim(ctx context.Context, podUID string) error {
	for deadline := time.Now().Add(shimExitTimeout); ; {
		conn, err := net.DialTimeout("unix", t.shimSocket(podUID), shimExitTimeout)
		if err != nil {
			return nil // no shim listens
		}
		conn.Close()
		if time.Now().After(deadline) {
			t.log.Warn("killing a pod's shim that has no containers left", "pod", podUID)
			return t.killShim(podUID)
		}
		if !chans.Sleep(ctx, shimPollInterval) {
			return ctx.Err()
		}
	}
}

// IsTimeout reports whether a call to a shim timed out before ctx, the caller's context, ended.
func IsTimeout(ctx context.Context, err error) bool {
	// The error may have the code alone, or only the text.
	return err != nil && ctx.Err() == nil && strings.Contains(errgrpc.ToNative(err).Error(), context.DeadlineExceeded.Error())
}

// killHung kills a pod's shim if it does not answer. A shim that has containers is killed only if withContainers is set.
//
// Such a shim without containers is left when an agent is killed while containerd starts the shim: containerd (1.6 to 2.4) kills the
// shim's helper and stops reading the pipe of the shim's log, but the shim waits for a reader before it serves. Its socket still accepts
// connections, so containerd sends it every further task of the pod, and waits for ever.
func (t *Tasks) killHung(podUID string, withContainers bool) {
	conn, err := net.DialTimeout("unix", t.shimSocket(podUID), pingTimeout)
	if err != nil {
		return
	}
	client := ttrpc.NewClient(conn)
	defer func() { _ = client.Close() }()
	ctx, cancel := context.WithTimeout(context.Background(), pingTimeout)
	defer cancel()
	_ = client.Call(ctx, "picket", "Ping", &emptypb.Empty{}, &emptypb.Empty{}) // an "unimplemented" error also proves that the shim responds
	if ctx.Err() == nil {
		return
	}
	if !withContainers && slices.ContainsFunc(shimProcesses(t.shimSocket(podUID)), mayHaveChildren) {
		return
	}
	t.log.Warn("killing a pod's shim that does not answer", "pod", podUID)
	if err := t.killShim(podUID); err != nil {
		t.log.Warn(err.Error(), "pod", podUID)
	}
}

// shimSocket returns the path of the socket on which a pod's shim listens, by containerd's rule for the tasks of a group.
func (t *Tasks) shimSocket(podUID string) string {
	sum := sha256.Sum256([]byte(filepath.Join(t.boundAddress(), t.client.Config.Namespace, podUID)))
	return filepath.Join(defaults.DefaultStateDir, "s", fmt.Sprintf("%x", sum))
}

// boundAddress returns the socket path that containerd passes to its shims. The configured path may differ by a symlink like /var/run.
func (t *Tasks) boundAddress() string {
	conn, err := net.DialTimeout("unix", t.client.Config.Address, shimExitTimeout)
	if err != nil {
		return t.client.Config.Address
	}
	defer conn.Close()
	return conn.RemoteAddr().String()
}

// killShim kills the shim of a pod, whether it answers or not, and removes its socket.
func (t *Tasks) killShim(podUID string) error {
	socket := t.shimSocket(podUID)
	pids := shimProcesses(socket)
	if len(pids) == 0 { // it has just exited, or it is not visible: then a later call needs the socket to find it
		return errors.New("cannot find the process of the pod's shim")
	}
	for _, pid := range pids {
		fd, err := unix.PidfdOpen(pid, 0)
		if err != nil {
			continue // it ended
		}
		if slices.Contains(shimProcesses(socket), pid) { // so fd is the shim's, not that of a later process with the same pid
			err = unix.PidfdSendSignal(fd, unix.SIGKILL, nil, 0)
		}
		_ = unix.Close(fd)
		if err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("cannot kill the pod's shim: %w", err)
		}
	}
	return os.RemoveAll(socket)
}

// shimProcesses returns the pids of the processes that have a shim's socket open: the shim and, while it starts, its helper.
func shimProcesses(socket string) []int {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return nil
	}
	sockets, err := proc.NetUNIX()
	if err != nil {
		return nil
	}
	var targets []string
	for _, s := range sockets.Rows {
		if s.Path == socket {
			targets = append(targets, fmt.Sprintf("socket:[%d]", s.Inode))
		}
	}
	all, _ := proc.AllProcs()
	var pids []int
	for _, p := range all {
		held, _ := p.FileDescriptorTargets() // empty if the process has exited
		if slices.ContainsFunc(held, func(t string) bool { return slices.Contains(targets, t) }) {
			pids = append(pids, p.PID)
		}
	}
	return pids
}

// KillOrphans kills all of picket's shims and their children, without containerd.
func (t *Tasks) KillOrphans() error {
	processes, err := procfs.AllProcs()
	if err != nil {
		return fmt.Errorf("cannot list processes: %w", err)
	}
	shims := map[int]bool{}
	for _, p := range processes {
		args, _ := p.CmdLine() // empty if the process has just exited
		ours := hasFlag(args, "-namespace", t.client.Config.Namespace) && hasFlag(args, "-address", t.client.Config.Address)
		if ours && strings.HasPrefix(filepath.Base(args[0]), "containerd-shim") {
			shims[p.PID] = true
		}
	}
	for _, p := range processes {
		if stat, err := p.Stat(); err == nil && shims[stat.PPID] {
			_ = unix.Kill(p.PID, unix.SIGKILL) // fails only if the process has exited
		}
	}
	for pid := range shims {
		_ = unix.Kill(pid, unix.SIGKILL)
	}
	return nil
}

func hasFlag(args []string, flag, value string) bool {
	i := slices.Index(args, flag)
	return i >= 0 && i+1 < len(args) && args[i+1] == value
}
