// Command run starts a fleet on this machine; the Makefile builds it as bin/lab. The hosts have their own network namespaces and containerds
// (see scripts/lab), so existing containerds and networks are not affected. Run it in the root of the checkout.
//
//	lab               starts three hosts unless a fleet is running, applies configs/examples, and shows a good and a bad change
//	lab fleet N       starts N hosts
//	lab fleet-down    removes the fleet
//	lab cut HOST      partitions a host from all other hosts
//	lab heal          ends all partitions
//	lab kill HOST     kills the host's agent, which restarts after two seconds, as under systemd
//	lab crash HOST    simulates a power failure
//	lab boot HOST     boots a crashed host
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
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
	p, err := findWorkspace()
	if err != nil {
		return err
	}
	verb, object := "", ""
	if len(args) > 0 {
		verb = args[0]
	}
	if len(args) > 1 {
		object = args[1]
	}
	if slices.Contains([]string{"cut", "heal", "kill", "crash", "boot"}, verb) {
		return p.sendAction(ctx, verb, object)
	}

	if os.Geteuid() != 0 {
		return errors.New("starting and removing a fleet requires root: run this command with sudo")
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
	}
	return fmt.Errorf("unknown command %q: use fleet, fleet-down, cut, heal, kill, crash or boot", strings.Join(args, " "))
}

// runDemo is `make run`.
func runDemo(ctx context.Context, p workspace) error {
	if pid, runs := lab.Owner(p.fleetDir()); runs {
		fmt.Printf("The fleet of an earlier `make run` or `make fleet` is still running (pid %d); reusing it.\n\n", pid)
	} else if err := p.startSupervisor(ctx, defaultHosts); err != nil {
		return err
	}
	l, err := lab.Open(p.fleetDir())
	if err != nil {
		return err
	}
	if err := (demo{l}).show(ctx); err != nil {
		return fmt.Errorf("%w\n%sThe fleet is still running. To remove it, run: %smake fleet-down", err, loggedProblems(l), sudoPrefix())
	}
	printHints(l, exampleHints(l))
	return nil
}

// startFleet is `make fleet`.
func startFleet(ctx context.Context, p workspace, n int) error {
	if pid, runs := lab.Owner(p.fleetDir()); runs {
		return fmt.Errorf("a fleet is already running (pid %d): run make fleet-down first", pid)
	}
	if err := p.startSupervisor(ctx, n); err != nil {
		return err
	}
	l, err := lab.Open(p.fleetDir())
	if err != nil {
		return err
	}
	fmt.Printf("%d hosts are ready: %s (%s) to %s (%s).\n\n", n, l.Hosts[0].Name, l.Hosts[0].Address, l.Hosts[n-1].Name, l.Hosts[n-1].Address)
	printHints(l, emptyFleetHints)
	return nil
}
