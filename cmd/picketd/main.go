// Command picketd is the agent of a picket fleet: it runs on every host, as a systemd service, and keeps that host's pods of the fleet's
// DaemonSets running. `picketd check` reports errors in its configuration and manifests.
package main

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/internal/protocol/release"
)

// version is the version of picket. The Makefile has the linker set it.
var version string

func init() { version = release.Version(version) }

func main() {
	tuneHeapProfile()
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP)
	os.Exit(run(os.Args[1:], process{
		stdin: os.Stdin, stdout: os.Stdout, stderr: os.Stderr, signals: signals, start: startAgent, storesLog: true, uninstall: agent.Uninstall,
		restart: func() error { return reexecute(signals) },
	}))
}

// reexecute restarts picketd with the same process ID, so that the unit stays active and no service manager is needed.
func reexecute(signals chan os.Signal) error {
	signal.Reset(syscall.SIGTERM, syscall.SIGINT) // from now on they end the process
	for len(signals) > 0 {
		if <-signals != syscall.SIGHUP {
			return nil
		}
	}
	program, err := os.Executable()
	if err == nil {
		err = syscall.Exec(program, os.Args, os.Environ())
	}
	return fmt.Errorf("cannot restart with the fleet's certificates: %w", err)
}

// startAgent starts the agent. Its error case keeps a nil *Agent from becoming a non-nil service.
func startAgent(cfg agent.Config) (service, error) {
	a, err := agent.New(cfg)
	if err != nil {
		return nil, err
	}
	return a, nil
}
