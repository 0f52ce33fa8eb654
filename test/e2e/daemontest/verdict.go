package daemontest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	"github.com/picketd/picket/scripts/lab"
)

// Result is the result of a command.
type Result struct {
	Code   int // -1 if the command was killed at the fleet's timeout
	Stdout string
	Stderr string
}

func (r Result) String() string { return fmt.Sprintf("exit code %d\n%s%s", r.Code, r.Stdout, r.Stderr) }

// Picket runs a command that may fail.
func (d *Daemon) Picket(h *lab.Host, stdin string, args ...string) Result {
	d.T.Helper()
	ctx, cancel := context.WithTimeout(d.T.Context(), d.Timeout)
	defer cancel()

	var stdout, stderr strings.Builder
	cmd := h.Picket(ctx, args...)
	cmd.Stdin = strings.NewReader(stdin)
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr

	var exit *exec.ExitError
	if err := cmd.Run(); !errors.As(err, &exit) {
		d.Must(err)
	}
	return Result{Code: cmd.ProcessState.ExitCode(), Stdout: stdout.String(), Stderr: stderr.String()}
}

// ExpectExit runs a command and checks its exit code. The test continues after a wrong code, so that it also shows the consequences.
func (d *Daemon) ExpectExit(code int, h *lab.Host, stdin string, args ...string) {
	d.T.Helper()
	result := d.Picket(h, stdin, args...)
	if result.Code != code {
		d.T.Errorf("picket %s on %s: want exit code %d, got %s", strings.Join(args, " "), h.Name, code, result)
	}
}

// Query decodes the JSON output of a command. It ignores the exit code, with which `why` and `status` report problems.
func (d *Daemon) Query(h *lab.Host, into any, args ...string) error {
	d.T.Helper()
	result := d.Picket(h, "", slices.Concat(args, []string{"-o", "json"})...)
	if err := json.Unmarshal([]byte(result.Stdout), into); err != nil {
		return fmt.Errorf("cannot decode the output of picket %s on %s: %w: %s", strings.Join(args, " "), h.Name, err, result)
	}
	return nil
}

// Rollout is the field "rollout" of `picket why -o json`.
type Rollout struct {
	State    string `json:"state"`
	Revision int    `json:"revision"`
	Updated  int    `json:"updated"`
	Message  string `json:"message"`
}

// Why returns the state of the update, as a host reports it.
func (d *Daemon) Why(h *lab.Host) (Rollout, error) {
	d.T.Helper()
	var why struct {
		Rollout Rollout `json:"rollout"`
	}
	err := d.Query(h, &why, "why", "ds/"+d.Name)
	return why.Rollout, err
}

// AwaitState waits until a host reports a state of the update, and returns that report.
func (d *Daemon) AwaitState(h *lab.Host, state string) Rollout {
	d.T.Helper()
	var rollout Rollout
	d.Eventually(fmt.Sprintf("%s reports %s as %s", h.Name, d.Name, state), func() (err error) {
		rollout, err = d.Why(h)
		if err == nil && rollout.State != state {
			return fmt.Errorf("why reports %+v, and the containers are %v", rollout, d.Observe(d.Hosts...))
		}
		return err
	})
	return rollout
}

// ExpectRollback makes a change that gives the daemon its bad payload. It checks that the change fails on the canary, that the canary gets
// the good payload back, and that the other hosts keep their containers and files.
func (d *Daemon) ExpectRollback(door *lab.Host, change func()) {
	d.T.Helper()
	canary := Canary(d.Fleet)
	others := d.Observe(d.Hosts[:len(d.Hosts)-1]...)
	good := others[door.Name].Running

	change()
	d.Until("the canary starts with the bad payload", func() bool {
		d.ExpectUnchanged(others)
		return slices.Contains(d.HostsThatStarted(d.Payload), canary.Name)
	})
	d.AwaitState(door, "RolledBack")
	d.AwaitRunning(good, canary)

	d.ExpectQuiet(others)
	d.ExpectExit(1, door, "", "rollout", "status", "ds/"+d.Name)
}
