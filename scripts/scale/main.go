// Command scale measures a fleet of real agents on this machine: its start, its idle cost, rolling updates, and its recovery from CPU
// starvation. It also measures real agents among thousands of light peers. It exits with status 1 if a result misses its bar. See docs/design/testing.md.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const (
	doorCount = 3
	allPhases = "start,idle,update,starve,faults,floor,light"
)

// options are the command's flags.
type options struct {
	sizes, peers []int
	phases       []string
	binaries     string
	logs         string
	idle, starve time.Duration
	timeout      time.Duration
	freeze       bool
	hostNetwork  bool
}

func (o options) has(phase string) bool { return slices.Contains(o.phases, phase) }

func parseOptions(args []string) (o options, err error) {
	flags := flag.NewFlagSet("scale", flag.ExitOnError)
	sizes := flags.String("hosts", "100", "number of hosts; a list such as 10,30,100 also compares the cost per host")
	peers := flags.String("peers", "1000,5000", "numbers of light peers")
	phases := flags.String("phases", allPhases, "phases to run; idle, update, starve and faults imply start")
	flags.StringVar(&o.binaries, "binaries", "bin", "directory of picketd and picket-logger")
	flags.StringVar(&o.logs, "logs", "", "directory in which to keep the logs and last metrics of all hosts")
	flags.DurationVar(&o.idle, "idle", 10*time.Minute, "duration of the idle phase")
	flags.DurationVar(&o.starve, "starve", time.Minute, "duration of the starvation")
	flags.DurationVar(&o.timeout, "timeout", 3*time.Minute, "limit of each wait")
	flags.BoolVar(&o.freeze, "freeze", false, "starve with SIGSTOP instead of a CPU quota")
	flags.BoolVar(&o.hostNetwork, "host-network", true, "run the pods in the hosts' networks; with false, each gets a pod network")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	if flags.NArg() > 0 {
		return o, fmt.Errorf("unexpected argument %q; -help lists the flags", flags.Arg(0))
	}
	o.sizes, err = parseSizes("-hosts", *sizes, doorCount)
	if err != nil {
		return o, err
	}
	o.peers, err = parseSizes("-peers", *peers, 99)
	if err != nil {
		return o, err
	}
	o.phases = strings.Split(*phases, ",")
	for _, phase := range o.phases {
		if !slices.Contains(strings.Split(allPhases, ","), phase) {
			return o, fmt.Errorf("-phases: %q is not one of %s", phase, allPhases)
		}
	}
	if min(o.idle, o.starve, o.timeout) < time.Second {
		return o, errors.New("-idle, -starve and -timeout must be at least 1s")
	}
	o.binaries, err = filepath.Abs(o.binaries)
	return o, err
}

func parseSizes(flag, list string, above int) (sizes []int, err error) {
	for text := range strings.SplitSeq(list, ",") {
		n, err := strconv.Atoi(text)
		if err != nil || n <= above {
			return nil, fmt.Errorf("%s: %q is not a number above %d", flag, text, above)
		}
		sizes = append(sizes, n)
	}
	return slices.Compact(slices.Sorted(slices.Values(sizes))), nil
}

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "scale:", err)
		os.Exit(1)
	}
}

func run() error {
	o, err := parseOptions(os.Args[1:])
	if err != nil {
		return err
	}
	// With SIGPIPE, the lab is also removed when the reader of the output exits.
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	defer stop()
	r := &report{out: os.Stdout, interrupted: func() bool { return ctx.Err() != nil }}
	var errs []error
	for _, n := range o.sizes {
		if ctx.Err() == nil && !slices.Equal(o.phases, []string{"light"}) {
			errs = append(errs, measure(ctx, o, n, r))
			r.judgeCPU()
		}
	}
	for _, n := range o.peers {
		if ctx.Err() == nil && o.has("light") {
			errs = append(errs, measureLight(ctx, o, n, r))
			r.judgeCPU()
		}
	}
	r.printGrowth()
	return errors.Join(append(errs, r.printSummary(), context.Cause(ctx))...)
}
