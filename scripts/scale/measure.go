package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/picketd/picket/internal/testkit/sandbox"
	"github.com/picketd/picket/scripts/lab"
)

// measure runs the selected phases in a lab of n hosts.
func measure(ctx context.Context, o options, n int, r *report) (err error) {
	r.hosts = n
	for _, warning := range checkMachine(n) {
		r.logf("warning: %s", warning)
	}
	began := time.Now()
	l, err := lab.New("", n, lab.Options{Binaries: o.binaries, NoDoor: func(i int) bool { return i >= doorCount }})
	if err != nil {
		return err
	}
	defer func() {
		began := time.Now()
		if l.Close() != nil {
			err = errors.Join(err, lab.Clean(l.Dir))
		}
		r.logf("removing the lab took %.1f s", time.Since(began).Seconds())
	}()
	setup, cancel := context.WithTimeout(ctx, o.timeout+time.Duration(n)*time.Second)
	defer cancel()
	if err := l.Boot(setup); err != nil {
		if ctx.Err() != nil {
			return nil // run reports the signal
		}
		return err
	}
	r.logf("setting up networks, containerds and images in %s took %.1f s", l.Dir, time.Since(began).Seconds())
	if slices.ContainsFunc(o.phases, func(phase string) bool { return phase != "floor" && phase != "light" }) {
		err = measureAgents(ctx, l, &fleet{options: o, report: r})
	}
	if o.has("floor") && ctx.Err() == nil {
		err = errors.Join(err, measureFloor(ctx, l, &fleet{options: o, report: r, bare: true}))
	}
	return err
}

// checkMachine returns warnings about limits of the kernel that a fleet of n hosts would exceed. All network namespaces share them.
func checkMachine(n int) (warnings []string) {
	const mbPerHost = 60 // agent, containerd, shim, logger and container
	for _, limit := range []struct {
		file, key string
		need      int
		effect    string
	}{
		{"/proc/sys/net/ipv4/neigh/default/gc_thresh3", "", n * (n + 4), "hosts will lose packets"},
		{"/proc/sys/fs/inotify/max_user_instances", "", 4 * n, "agents may be unable to watch files"},
		{"/proc/meminfo", "MemAvailable:", n * mbPerHost * 1024, "the machine may run out of memory"},
	} {
		text, err := os.ReadFile(limit.file)
		if have := int(number(fieldsAfter(string(text), limit.key), 0)); err == nil && have < limit.need {
			warnings = append(warnings, fmt.Sprintf("%s %s is %d, but %d hosts need about %d: %s", limit.file, limit.key, have, n, limit.need, limit.effect))
		}
	}
	return warnings
}

// measureFloor runs bare members in the network namespaces of the hosts.
func measureFloor(ctx context.Context, l *lab.Lab, f *fleet) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop() // kills the members
	began := time.Now()
	errs := make([]error, len(l.Hosts))
	var wg sync.WaitGroup
	for i, h := range l.Hosts {
		p := &process{host: h, logFile: filepath.Join(h.Dir, "bare.log")}
		f.processes = append(f.processes, p)
		wg.Go(func() { errs[i] = launchBare(ctx, filepath.Join(filepath.Dir(self), "bare"), p, l.Hosts[:doorCount]) })
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil {
			return fmt.Errorf("cannot start a bare member, which make scale builds: %w", err)
		}
	}
	f.missing = func(context.Context) string {
		return describeIncomplete(f.processes, func(p *process) bool { return p.joins-p.failures == len(f.processes) })
	}
	defer raisePriority()()
	go f.sampleConnections(ctx)
	if !f.start(ctx, began) {
		return f.finish(ctx)
	}
	alone := len(f.phases) == 1
	if alone || f.has("idle") {
		f.measureIdle(ctx)
	}
	if (alone || f.has("starve")) && ctx.Err() == nil {
		err = f.measureStarvation(ctx)
	}
	return errors.Join(err, f.finish(ctx))
}

func launchBare(ctx context.Context, program string, p *process, seeds []*lab.Host) error {
	cmd := exec.CommandContext(ctx, program, p.host.Name, p.host.Address.String())
	for _, seed := range seeds {
		cmd.Args = append(cmd.Args, seed.Address.String())
	}
	if _, err := sandbox.Start(cmd, p.host.Namespace, p.logFile); err != nil {
		return err
	}
	p.pid = cmd.Process.Pid
	return nil
}

// describeIncomplete reads the logs, and describes the processes that do not see all members. It returns "" if there are none.
func describeIncomplete(processes []*process, seesAll func(*process) bool) string {
	var names []string
	for _, p := range processes {
		p.readLog()
		if !seesAll(p) {
			names = append(names, p.host.Name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("%d hosts, such as %s, do not see all members", len(names), names[0])
}
