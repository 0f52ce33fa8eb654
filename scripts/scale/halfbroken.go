package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/scripts/lab"
)

const (
	brokenPairs = 5
	// detectionTime is how long hosts wait for the acknowledgment of a live host, in a fleet of up to 200.
	detectionTime = 11 // seconds
)

// measureHalfBroken compares an update of the healthy fleet with one beside broken pairs, a host that cannot save, and a dead host. The
// faults last, so this is the last phase of the agents.
func (a *agents) measureHalfBroken(ctx context.Context, l *lab.Lab) error {
	const version = 3
	healthy := a.rollOut(ctx, version)
	a.add("faults: update of the healthy fleet", healthy, "s", a.timeout.Seconds())
	dead, readOnly := l.Hosts[doorCount], l.Hosts[len(l.Hosts)/2]
	state := filepath.Join(readOnly.DataDir(), "state.db")
	if out, err := exec.Command("chattr", "+i", state, readOnly.DataDir()).CombinedOutput(); err != nil {
		return fmt.Errorf("cannot make the state of %s read-only: %w: %s", readOnly.Name, err, out)
	}
	defer func() { _ = exec.Command("chattr", "-i", state, readOnly.DataDir()).Run() }() // otherwise the removal of the lab reports it
	err := dead.Crash()
	a.processes = slices.DeleteFunc(slices.Clone(a.processes), func(p *process) bool { return p.host == dead })
	for i := range brokenPairs { // the first pairs are neighbours in the tree, or in the order of turns
		err = errors.Join(err, l.CutBoth(l.Hosts[i%len(l.Hosts)], l.Hosts[(4*i+1)%len(l.Hosts)]))
	}
	began := time.Now()
	if err := errors.Join(err, a.doors[0].apply(ctx, daemonSetPath, fmt.Sprintf(daemonSet, a.hostNetwork, version+1))); err != nil {
		return err
	}
	took := a.await(ctx, began, func(ctx context.Context) string {
		var why whyinfo.Why
		if err := a.doors[0].get(ctx, route.DaemonSetWhy.Path("default", "scale"), &why); err != nil {
			return err.Error()
		}
		for _, h := range why.Hosts {
			if h.Host != dead.Name && h.Host != readOnly.Name && (!h.Current || h.State != reasons.Available) {
				return fmt.Sprintf("%s; %s: %s", why.Rollout.Message, h.Host, h.Message)
			}
		}
		return ""
	})
	a.add("faults: update of the healthy hosts", took, "s", 2*healthy+detectionTime)
	return nil
}
