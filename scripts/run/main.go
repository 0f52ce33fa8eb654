// Command run starts a fleet on this machine, in .scratch/fleet. The hosts have their own network namespaces and containerds (see
// scripts/lab), so existing containerds and networks are not affected.
//
//	run               starts three hosts unless a fleet is running, applies configs/examples and shows the result
//	run fleet N       starts N hosts
//	run fleet-down    removes the fleet
//	run cut HOST      partitions a host from all other hosts
//	run heal          ends all partitions
//	run kill HOST     kills the host's agent, which restarts after two seconds, as under systemd
//	run crash HOST    simulates a power failure
//	run boot HOST     boots a crashed host
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/picketd/picket/scripts/lab"
)

// defaultHosts is how many `make run` starts.
const defaultHosts = 3

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := runCommand(ctx, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
}

func runCommand(ctx context.Context, args []string) error {
	root, err := os.Getwd()
	if err != nil {
		return err
	}
	if os.Geteuid() != 0 {
		return errors.New("running containers requires root: run this command as root")
	}
	p := workspace{root: root, dir: filepath.Join(root, ".scratch", "fleet")}
	verb, object := "", ""
	if len(args) > 0 {
		verb = args[0]
	}
	if len(args) > 1 {
		object = args[1]
	}
	switch verb {
	case "":
		return runDemo(ctx, p)
	case "fleet", "serve":
		n, err := strconv.Atoi(object)
		if err != nil {
			return fmt.Errorf("%s needs a number of hosts: %w", verb, err)
		}
		if verb == "serve" {
			return serve(ctx, p, n)
		}
		return startFleet(ctx, p, n)
	case "fleet-down":
		return stopFleet(ctx, p)
	case "cut", "heal":
		return changeNetwork(p, verb, object)
	case "kill", "crash", "boot":
		return p.sendHostAction(ctx, verb, object)
	}
	return fmt.Errorf("unknown command %q: use fleet, fleet-down, cut, heal, kill, crash or boot", strings.Join(args, " "))
}

// runDemo is `make run`.
func runDemo(ctx context.Context, p workspace) error {
	if pid, runs := lab.Owner(p.dir); runs {
		fmt.Printf("The fleet of an earlier `make run` or `make fleet` is still running (pid %d); reusing it.\n\n", pid)
	} else if err := p.startSupervisor(ctx, defaultHosts); err != nil {
		return err
	}
	return showExamples(ctx, p)
}

// startFleet is `make fleet`.
func startFleet(ctx context.Context, p workspace, n int) error {
	if pid, runs := lab.Owner(p.dir); runs {
		return fmt.Errorf("a fleet is already running (pid %d): run make fleet-down first", pid)
	}
	if err := p.startSupervisor(ctx, n); err != nil {
		return err
	}
	l, err := lab.Open(p.dir)
	if err != nil {
		return err
	}
	fmt.Printf("%d hosts are ready: %s (%s) to %s (%s).\n\n", n, l.Hosts[0].Name, l.Hosts[0].Address, l.Hosts[n-1].Name, l.Hosts[n-1].Address)
	p.printNextSteps(l, "")
	return nil
}

// changeNetwork isolates a host, or ends all partitions.
func changeNetwork(p workspace, verb, name string) error {
	l, err := lab.Open(p.dir)
	if err != nil {
		return err
	}
	if verb == "heal" {
		return l.Heal()
	}
	h, err := l.Host(name)
	if err != nil {
		return err
	}
	return l.Isolate(h)
}
