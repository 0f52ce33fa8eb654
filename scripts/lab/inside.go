package lab

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/picketd/picket/internal/testkit/sandbox"
	"github.com/picketd/picket/runtime/runtimetest"
)

// Inside runs f on a thread in the host's network namespace. Sockets that f opens, except in other goroutines, belong to the host.
func (h *Host) Inside(f func() error) error { return runtimetest.InNetwork(h.Namespace, f) }

// Run runs a program, such as iptables, in the host's network namespace and waits for it.
func (h *Host) Run(program string, args ...string) error {
	return sandbox.Run(h.Namespace, exec.Command(sandbox.Tool(program), args...))
}

// Shell returns a command that runs a script in the host's network. With Options.PrivateCNI, it sees the files of the booted host.
func (h *Host) Shell(script string) *exec.Cmd {
	h.mu.Lock()
	defer h.mu.Unlock()
	line := slices.Concat([]string{"--net=" + h.Namespace}, h.mountWrapper(), []string{"sh", "-ec", script})
	cmd := exec.Command(sandbox.Tool("nsenter"), line...)
	cmd.Env = append(childEnv(), "PICKET_SOCKET="+h.Socket, "XDG_CACHE_HOME="+filepath.Join(h.Dir, "cache"))
	return cmd
}

// RouterNamespace returns the network namespace of the bridge, which is also the gateway of the uplinks.
func (l *Lab) RouterNamespace() string { return l.bridgeNamespace() }

// RunIsolated runs a command in the bridge's network namespace, which has no route out of the lab, and waits for it. The command dies with
// this process. Its exit status is in cmd.ProcessState, and is not an error.
func (l *Lab) RunIsolated(cmd *exec.Cmd) error {
	ended, err := runtimetest.Launch(cmd, l.bridgeNamespace())
	if err == nil {
		<-ended
	}
	return err
}

// Dial connects from the host to an IP address and port, of another host or its own.
func (h *Host) Dial(ctx context.Context, network, address string) (conn net.Conn, err error) {
	if _, err := netip.ParseAddrPort(address); err != nil {
		return nil, err // a name would be resolved on another thread, outside the namespace
	}
	return sandbox.Dialer(h.Namespace, network, address)(ctx, network, address)
}

// Metrics returns the host's /metrics.
func (h *Host) Metrics(ctx context.Context) (string, error) {
	address := h.endpoint(portMetrics)
	text, err := sandbox.Request(ctx, sandbox.Client(h.Namespace, "tcp", address), http.MethodGet, "http://"+address+"/metrics", "")
	return string(text), err
}

// get sends a request to the API through the host's socket.
func (h *Host) get(ctx context.Context, path string) ([]byte, error) {
	return sandbox.Request(ctx, sandbox.Client("", "unix", h.Socket), http.MethodGet, "http://"+h.Name+path, "")
}
