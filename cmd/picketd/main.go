// Command picketd is the agent of a picket fleet: it runs on every host, as a systemd service, and keeps that host's pods of the fleet's
// DaemonSets running. `picketd check` reports errors in its configuration and manifests.
package main

import (
	"os"
	"os/signal"
	"syscall"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/internal/release"
)

// version is the version of picket. The Makefile has the linker set it.
var version string

func init() { version = release.Version(version) }

func main() {
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP)
	os.Exit(run(os.Args[1:], process{stdin: os.Stdin, stdout: os.Stdout, stderr: os.Stderr, signals: signals, start: startAgent, uninstall: agent.Uninstall}))
}

// startAgent starts the agent. Its error case keeps a nil *Agent from becoming a non-nil service.
func startAgent(cfg agent.Config) (service, error) {
	a, err := agent.New(cfg)
	if err != nil {
		return nil, err
	}
	return a, nil
}
