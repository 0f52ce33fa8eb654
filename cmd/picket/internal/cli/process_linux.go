package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"syscall"

	"github.com/picketd/picket/internal/sys/listener"
)

// IsGone reports whether a process no longer exists.
func IsGone(pid int) bool { return errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) }

// IsZombie reports whether a process has exited, but its parent has not collected it.
func IsZombie(pid int) bool {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid)) // a process that is gone is no zombie
	return strings.Contains(string(status), "\nState:\tZ")
}

// AgentPID returns the id of the picketd that listens on the connection's socket. It returns 0 with a kubeconfig, if the process is not
// visible from here, and if another program forwards the socket.
func (c *Connection) AgentPID(ctx context.Context) int {
	if c.tunnel == nil {
		return 0
	}
	conn, err := new(net.Dialer).DialContext(ctx, "unix", c.tunnel.socket)
	if err != nil {
		return 0 // the request reports the error
	}
	defer conn.Close()
	peer, err := listener.PeerOf(conn)
	if err != nil {
		return 0
	}
	pid := int(peer.Pid)
	if name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid)); strings.TrimSpace(string(name)) != "picketd" {
		return 0
	}
	return pid
}
