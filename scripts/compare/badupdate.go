package main

import (
	"context"
	"errors"
	"log"
	"os"
	"slices"
	"strings"
	"time"
)

// A protector is a system that rolls back a failed update by itself.
type protector interface {
	// protect applies to the following updates.
	protect(ctx context.Context, p protection) error
}

// protection is how a system treats a bad update. With the zero value, it does not roll back.
type protection struct {
	on       bool
	restarts int // how many the system allows first, as far as it can
	// checked gives the daemon a health check: a connection to checkedPort every second, of which three may fail.
	checked bool
}

const (
	checkedPort, wrongPort = "9099", "9098"
	checkCommand           = "nc 127.0.0.1 " + checkedPort + " </dev/null"
	// badSuffix ends the record of a bad version.
	badSuffix = "-bad"
)

// probeArgs returns the arguments of the probe. With a health check, the bad version listens on the wrong port.
func (p protection) probeArgs(record string) []string {
	switch {
	case !p.checked:
		return []string{record}
	case strings.HasSuffix(record, badSuffix):
		return []string{record, ":" + wrongPort}
	}
	return []string{record, ":" + checkedPort}
}

// badUpdate is one way to measure a bad update, with the rows of its results.
type badUpdate struct {
	name string
	protection
	rollback, outage *row // outage may be nil
}

var badUpdates = []badUpdate{
	{"crash", protection{on: true}, rowRollback, rowOutage},
	{"crashes", protection{on: true, restarts: 5}, rowLateRollback, rowLateOutage},
	{"unhealthy", protection{on: true, checked: true}, rowUnhealthy, nil},
}

// rollbackCalm is how long the old version must run on all hosts before a rollback counts as finished.
const rollbackCalm = 4 * time.Second

// measureBadUpdate creates a daemon, and updates it to a version that exits at its start or fails its health check. It cannot share
// the daemon of the other rows: picket does not return to a version that was killed twice right after its update.
func (l lifecycle) measureBadUpdate(ctx context.Context, s protector, u badUpdate, r *results) error {
	l.daemon += "-" + u.name
	file := recordDir + "/" + l.daemon
	if err := s.protect(ctx, protection{checked: u.checked}); err != nil {
		return err
	}
	if err := l.create(ctx, l.daemon, file); err != nil {
		return err
	}
	if _, err := awaitStarts(ctx, l.hosts, file, 1); err != nil {
		return err
	}
	bad := file + badSuffix
	var err error
	if !u.checked {
		err = each(l.hosts, func(h *machine) error { return h.write(bad+".crash", "") })
	}
	if err = errors.Join(err, s.protect(ctx, u.protection), sleep(ctx, 3*l.pause)); err != nil {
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
	logBadVersion(l.hosts, l.id, bad)
	r.add(l.contender, u.rollback, restored.Sub(began).Seconds())
	if u.outage != nil {
		r.add(l.contender, u.outage, outage.Seconds())
	}
	if err := errors.Join(s.protect(ctx, protection{}), l.remove(ctx, l.daemon)); err != nil {
		return err
	}
	return l.awaitProbes(ctx, 0)
}

// logBadVersion logs how often a version has started on each host, and when it was stopped. That shows how many restarts and how much time
// a system has really allowed.
func logBadVersion(hosts []*machine, system, file string) {
	for _, h := range hosts {
		text, _ := os.ReadFile(h.dir + file) // it is missing if the version has not reached the host
		r, _ := parseRecord(string(text))
		switch {
		case len(r.stops) > 0:
			log.Printf("%s: the bad version ran for %.3f s on %s", system, r.stops[0].Sub(r.starts[0]).Seconds(), h.name)
		case len(r.starts) > 0:
			log.Printf("%s: the bad version started %d times on %s", system, len(r.starts), h.name)
		}
	}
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
