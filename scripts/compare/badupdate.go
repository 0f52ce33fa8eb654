package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"
	"time"
)

// A protector is a system that rolls back a failed update by itself.
type protector interface {
	// protect applies to the following updates.
	protect(ctx context.Context, p protection) error
}

// protection is how a system treats an update that crashes. With the zero value, it does not roll back.
type protection struct {
	on       bool
	restarts int // how many the system allows first, as far as it can
}

// badUpdate is one way to measure a bad update, with the rows of its results.
type badUpdate struct {
	restarts         int
	rollback, outage *row
}

var badUpdates = []badUpdate{{0, rowRollback, rowOutage}, {5, rowLateRollback, rowLateOutage}}

// rollbackCalm is how long the old version must run on all hosts before a rollback counts as finished.
const rollbackCalm = 4 * time.Second

// measureBadUpdate creates a daemon, and updates it to a version that exits at its start. It cannot share the daemon of the other rows:
// picket does not return to a version that was killed twice right after its update.
func (l lifecycle) measureBadUpdate(ctx context.Context, s protector, u badUpdate, r *results) error {
	l.daemon += fmt.Sprint("-restarts-", u.restarts)
	file := recordDir + "/" + l.daemon
	if err := l.create(ctx, l.daemon, file); err != nil {
		return err
	}
	if _, err := awaitStarts(ctx, l.hosts, file, 1); err != nil {
		return err
	}
	bad := file + "-bad"
	err := errors.Join(each(l.hosts, func(h *machine) error { return h.write(bad+".crash", "") }),
		s.protect(ctx, protection{on: true, restarts: u.restarts}), sleep(ctx, 3*l.pause))
	if err != nil {
		return err
	}
	began := time.Now()
	if err := l.update(ctx, l.daemon, bad); err != nil {
		return err
	}
	var restored time.Time
	var outage time.Duration
	err = await(ctx, 100*time.Millisecond, func() error {
		records, err := awaitStarts(ctx, l.hosts, file, 1)
		if err != nil {
			return err
		}
		restored, outage = rollbackOf(records, began)
		if restored.IsZero() || time.Since(restored) < rollbackCalm {
			return errors.New("the bad update was not rolled back")
		}
		return nil
	})
	if err != nil {
		return err
	}
	log.Printf("%s: starts of the bad version by host: %v", l.id, countStarts(l.hosts, bad))
	r.add(l.contender, u.rollback, restored.Sub(began).Seconds())
	r.add(l.contender, u.outage, outage.Seconds())
	if err := errors.Join(s.protect(ctx, protection{}), l.remove(ctx, l.daemon)); err != nil {
		return err
	}
	return l.awaitProbes(ctx, 0)
}

// countStarts returns how often a version has started on each host, which shows how many restarts a system has really allowed.
func countStarts(hosts []*machine, file string) (starts []int) {
	for _, h := range hosts {
		text, _ := os.ReadFile(h.dir + file) // it is missing if the version has not reached the host
		r, _ := parseRecord(string(text))
		starts = append(starts, len(r.starts))
	}
	return starts
}

// rollbackOf returns when the old version last started again after began, and how long the hosts were without it in total. The time is
// zero while a host is without it, and before any host has stopped it.
func rollbackOf(old []record, began time.Time) (restored time.Time, outage time.Duration) {
	for _, r := range old {
		for _, stop := range r.stops {
			if stop.Before(began) {
				continue
			}
			i := slices.IndexFunc(r.starts, stop.Before)
			if i < 0 {
				return time.Time{}, 0
			}
			outage += r.starts[i].Sub(stop)
			if r.starts[i].After(restored) {
				restored = r.starts[i]
			}
		}
	}
	return restored, outage
}
