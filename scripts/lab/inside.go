package lab

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os/exec"

	"github.com/picketd/picket/runtime/runtimetest"
)

// Inside runs f on a thread in the host's network namespace. Sockets that f opens, except in other goroutines, belong to the host.
func (h *Host) Inside(f func() error) error { return runtimetest.InNetwork(h.Namespace, f) }

// Run runs a program, such as iptables, in the host's network namespace and waits for it.
func (h *Host) Run(program string, args ...string) error {
	return runInNamespace(h.Namespace, exec.Command(findTool(program), args...))
}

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
	err = h.Inside(func() error {
		conn, err = new(net.Dialer).DialContext(ctx, network, address)
		return err
	})
	return conn, err
}

// Metrics returns the host's /metrics.
func (h *Host) Metrics(ctx context.Context) (string, error) {
	text, err := fetch(ctx, h.Dial, "http://"+h.endpoint(portMetrics)+"/metrics")
	return string(text), err
}

// get sends a request to the API through the host's socket.
func (h *Host) get(ctx context.Context, path string) ([]byte, error) {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", h.Socket)
	}
	return fetch(ctx, dial, "http://"+h.Name+path)
}

// fetch returns the response body, and an error unless the status is 200.
func fetch(ctx context.Context, dial func(ctx context.Context, network, address string) (net.Conn, error), url string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: dial}}
	response, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", url, response.Status)
	}
	return text, err
}
