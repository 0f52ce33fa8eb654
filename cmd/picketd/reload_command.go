package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"strconv"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/picketd/picket/internal/sys/listener"
)

// reloadRequest requests a reload. done, unless nil, receives the reason why the configuration was rejected, or nil if it was applied.
type reloadRequest struct{ done chan<- error }

// reloadTimeout limits how long picketd reload waits for the answer.
const reloadTimeout = 30 * time.Second

// reloadSocket returns the address at which an agent serves picketd reload. It is in the abstract namespace, so that it does not depend on
// the configuration.
func reloadSocket(pid int) *net.UnixAddr {
	return &net.UnixAddr{Net: "unix", Name: fmt.Sprintf("@picketd-reload-%d", pid)}
}

func newReloadCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "reload PID",
		Short: "Reload the configuration of a running picketd",
		Long: `Reload the configuration of the picketd process with this process ID. systemctl reload picketd runs this command. If picketd
rejects the new configuration, it keeps the previous configuration, and this command prints the errors and fails.`,
		Example: `  # Reload the configuration without systemd
  picketd reload "$(pidof picketd)"`,
		Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			pid, err := strconv.Atoi(args[0])
			if err != nil || pid <= 0 {
				return fmt.Errorf("%q is not a process ID. Run: systemctl reload picketd", args[0])
			}
			return requestReload(pid)
		},
	}
}

// requestReload requests a reload from an agent, and returns the result.
func requestReload(pid int) error {
	conn, err := net.DialUnix("unix", nil, reloadSocket(pid))
	if errors.Is(err, syscall.ECONNREFUSED) {
		return fmt.Errorf("process %d is not a running picketd. Run: systemctl reload picketd", pid)
	}
	if err != nil {
		return fmt.Errorf("cannot connect to picketd: %w", err)
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(reloadTimeout)) // cannot fail on an open connection
	answer, err := io.ReadAll(conn)
	switch {
	case err != nil:
		return fmt.Errorf("picketd does not respond: %w", err)
	case len(answer) > 0:
		return fmt.Errorf("rejected the new configuration; keeping the previous configuration: %s", answer)
	}
	return nil
}

// serveReloads serves picketd reload until ctx ends.
func serveReloads(ctx context.Context, requests chan<- reloadRequest, log *slog.Logger) {
	listener, err := net.ListenUnix("unix", reloadSocket(os.Getpid()))
	if err != nil {
		log.Warn("cannot open the reload socket; systemctl reload will not report configuration errors", "error", err)
		return
	}
	defer context.AfterFunc(ctx, func() { _ = listener.Close() })()
	for {
		conn, err := listener.AcceptUnix()
		if err != nil {
			return // closed
		}
		handleReload(ctx, conn, requests)
	}
}

// handleReload forwards one request and waits for the result. The response is empty if the configuration was applied.
func handleReload(ctx context.Context, conn *net.UnixConn, requests chan<- reloadRequest) {
	defer func() { _ = conn.Close() }()
	if !isSameUser(conn) {
		return
	}
	done := make(chan error, 1)
	select {
	case requests <- reloadRequest{done}:
	case <-ctx.Done():
		return
	}
	select {
	case err := <-done:
		if err != nil {
			_, _ = io.WriteString(conn, oneLine(err.Error())) // the caller may have gone
		}
	case <-ctx.Done():
	}
}

// isSameUser reports whether the caller is root or the user that picketd runs as. Anybody can connect to an abstract socket.
func isSameUser(conn *net.UnixConn) bool {
	peer, err := listener.PeerOf(conn)
	return err == nil && (peer.Uid == 0 || int(peer.Uid) == os.Getuid())
}
