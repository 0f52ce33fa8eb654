package main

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
		return fmt.Errorf("cannot talk to picketd: %s may not open %s: %s", currentUser(), socket, socketAccessHint())
	case errors.Is(err, fs.ErrNotExist) && pid != "":
		return fmt.Errorf("cannot talk to picketd: there is no socket %s, but picketd runs (process %s): its api.socket may name another one; give that one with --socket or PICKET_SOCKET", socket, pid)
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("cannot talk to picketd: there is no socket %s and picketd does not run on this host: start it (systemctl start picketd), or reach another host with --kubeconfig or picket config add FILE", socket)
	case errors.Is(err, syscall.ECONNREFUSED) && pid != "":
		return fmt.Errorf("cannot talk to picketd: nobody answers on %s, though picketd runs (process %s): it may be starting, or its api.socket may name another one (--socket, PICKET_SOCKET)", socket, pid)
	case errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Errorf("cannot talk to picketd: nobody answers on %s and picketd does not run: start it (systemctl start picketd); why it ended is in journalctl -u picketd", socket)
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, syscall.EAGAIN): // EAGAIN: too many connections wait to be accepted
		return fmt.Errorf("cannot talk to picketd: it has opened %s, but does not answer: it is frozen, overloaded or still starting; see journalctl -u picketd, and restart it (systemctl restart picketd), which stops no container", socket)
	}
	return fmt.Errorf("cannot talk to picketd: %w", err)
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
		return "only root may, as this host has no group picket: use sudo, or add the group (groupadd picket), join it and restart picketd"
	}
	return "only root and members of the group picket may: use sudo, or join it (usermod -aG picket USER) and log in again"
}
