package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	goruntime "runtime"
	"strings"
	"syscall"
)

// socketDiagnoser determines why the agent's socket does not respond.
type socketDiagnoser struct {
	proc string // /proc, except in tests
}

// explainError returns an error with the probable cause of err, and the fix.
func (d socketDiagnoser) explainError(socket string, err error) error {
	pid := d.findAgentPID()
	switch {
	case goruntime.GOOS != "linux": // the socket is forwarded from a host, so the hints about this machine do not apply
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("cannot connect to picketd: %s has no permission to open %s: %s", currentUser(), socket, socketAccessHint())
	case errors.Is(err, fs.ErrNotExist) && pid != "":
		return fmt.Errorf("cannot connect to picketd: the socket %s does not exist, but picketd is running (process %s). If api.socket sets another path, pass that path with --socket or PICKET_SOCKET", socket, pid)
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("cannot connect to picketd: the socket %s does not exist, and picketd is not running on this host. Start it (systemctl start picketd), or connect to another host with --kubeconfig or picket config add FILE", socket)
	case errors.Is(err, syscall.ECONNREFUSED) && pid != "":
		return fmt.Errorf("cannot connect to picketd: nothing listens on %s, but picketd is running (process %s). It may still be starting. If api.socket sets another path, pass that path with --socket or PICKET_SOCKET", socket, pid)
	case errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Errorf("cannot connect to picketd: nothing listens on %s, and picketd is not running. Start it (systemctl start picketd); journalctl -u picketd shows why it stopped", socket)
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, syscall.EAGAIN): // EAGAIN: too many connections wait to be accepted
		return fmt.Errorf("cannot connect to picketd: it listens on %s but does not respond, so it is frozen, overloaded or still starting. Check journalctl -u picketd, and restart it (systemctl restart picketd); containers keep running", socket)
	}
	return fmt.Errorf("cannot connect to picketd: %w", err)
}

// findAgentPID returns the process id of a picketd on this host; "" if there is none.
func (d socketDiagnoser) findAgentPID() string {
	files, _ := filepath.Glob(filepath.Join(d.proc, "[0-9]*", "comm")) // fails only for a bad pattern
	for _, file := range files {
		if comm, err := os.ReadFile(file); err == nil && strings.TrimSpace(string(comm)) == "picketd" {
			return filepath.Base(filepath.Dir(file))
		}
	}
	return ""
}

func currentUser() string {
	if u, err := user.Current(); err == nil {
		return "user " + u.Username
	}
	return fmt.Sprintf("user %d", os.Getuid())
}

// socketAccessHint returns how a user gets access to the socket. Members of the group picket have the same power as root.
func socketAccessHint() string {
	if _, err := user.LookupGroup("picket"); err != nil {
		return "only root has access, because this host has no group picket. Use sudo, or create the group (groupadd picket), add your user to it and restart picketd"
	}
	return "only root and members of the group picket have access. Use sudo, or add your user to the group (usermod -aG picket USER) and log in again"
}
