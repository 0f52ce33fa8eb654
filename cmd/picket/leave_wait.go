package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"syscall"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/rest"
)

// picketd answers the request to leave before it exits. systemd ignores a start of a unit that is still active, so picket leave waits.

const (
	// exitTimeout is the unit's TimeoutStopSec.
	exitTimeout = time.Minute
	exitPoll    = 20 * time.Millisecond
	// reapTimeout limits the wait for a zombie, because not every parent reaps its children.
	reapTimeout = 2 * time.Second
)

// awaitExit waits until picketd has exited. If pid is not 0, it waits until the process is gone: systemd reaps it only after updating the
// unit. Otherwise it waits until the API stops responding; by then picketd has notified systemd that it is stopping, so a start is queued.
func awaitExit(ctx context.Context, client *rest.RESTClient, pid int) error {
	var exited time.Time
	err := wait.PollUntilContextTimeout(ctx, exitPoll, exitTimeout, true, func(ctx context.Context) (bool, error) {
		if pid == 0 {
			return client.Get().AbsPath("/version").MaxRetries(0).Do(ctx).Error() != nil && ctx.Err() == nil, nil
		}
		if exited.IsZero() && isZombie(pid) {
			exited = time.Now()
		}
		return errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) || !exited.IsZero() && time.Since(exited) > reapTimeout, nil
	})
	if err != nil {
		return fmt.Errorf("the host has left the fleet, but picketd has not ended (%w): see systemctl status picketd on the host", err)
	}
	return nil
}

func isZombie(pid int) bool {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid)) // a process that is gone is no zombie
	return strings.Contains(string(status), "\nState:\tZ")
}

// agentPID returns the id of the picketd that listens on the connection's socket. It returns 0 with a kubeconfig, if the process is not
// visible from here, and if another program forwards the socket.
func (c *connection) agentPID(ctx context.Context) int {
	if c.tunnel == nil {
		return 0
	}
	conn, err := new(net.Dialer).DialContext(ctx, "unix", c.tunnel.socket)
	if err != nil {
		return 0 // the request reports the error
	}
	defer conn.Close()
	raw, err := conn.(*net.UnixConn).SyscallConn()
	if err != nil {
		return 0
	}
	pid := 0
	_ = raw.Control(func(fd uintptr) { // fails only for a closed connection
		if peer, err := syscall.GetsockoptUcred(int(fd), syscall.SOL_SOCKET, syscall.SO_PEERCRED); err == nil {
			pid = int(peer.Pid)
		}
	})
	if name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid)); strings.TrimSpace(string(name)) != "picketd" {
		return 0
	}
	return pid
}
