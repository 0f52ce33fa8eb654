package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// record is what the probes of one revision wrote on one host.
type record struct{ starts, stops []time.Time }

func parseRecord(text string) (r record, err error) {
	for field := range strings.FieldsSeq(text) {
		n, err := strconv.ParseInt(field, 10, 64)
		switch {
		case err != nil:
			return r, err
		case n < 0:
			r.stops = append(r.stops, time.Unix(0, -n))
		default:
			r.starts = append(r.starts, time.Unix(0, n))
		}
	}
	return r, nil
}

// awaitStarts returns the hosts' records when each has at least n starts.
func awaitStarts(ctx context.Context, hosts []*machine, file string, n int) ([]record, error) {
	records := make([]record, len(hosts))
	for i, h := range hosts {
		err := await(ctx, 25*time.Millisecond, func() error {
			text, err := os.ReadFile(h.dir + file)
			if err != nil {
				return err
			}
			records[i], err = parseRecord(string(text))
			if err == nil && len(records[i].starts) < n {
				err = errors.New("the daemon has not started")
			}
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("%s: %w", h.name, err)
		}
	}
	return records, nil
}

// lastStart returns when the daemon first ran on all hosts.
func lastStart(records []record) time.Time {
	return slices.MaxFunc(records, func(a, b record) int { return a.starts[0].Compare(b.starts[0]) }).starts[0]
}

// updateGaps returns how long each host was without the daemon. It fails unless the hosts were updated one at a time, each stopping first.
func updateGaps(before, after []record) (gaps []time.Duration, err error) {
	var spans [][2]time.Time
	for i := range before {
		if len(before[i].stops) != 1 || after[i].starts[0].Before(before[i].stops[0]) {
			return nil, fmt.Errorf("host %d did not stop the old daemon with SIGTERM before it started the new daemon", i+1)
		}
		spans = append(spans, [2]time.Time{before[i].stops[0], after[i].starts[0]})
	}
	slices.SortFunc(spans, func(a, b [2]time.Time) int { return a[0].Compare(b[0]) })
	for i, span := range spans {
		if i > 0 && span[0].Before(spans[i-1][1]) {
			return nil, errors.New("two hosts were without the daemon at the same time")
		}
		gaps = append(gaps, span[1].Sub(span[0]))
	}
	return gaps, nil
}

// lifecycle measures one round: a daemon is created, updated, killed twice, updated to a bad version and removed.
type lifecycle struct {
	*fleet
	daemon string
	victim *machine
	// pause precedes each step. It differs between rounds, so that they meet a system's periodic timers at different points.
	pause time.Duration
}

// measureRound measures one round on a new fleet.
func measureRound(ctx context.Context, f *fleet, round int, o options, r *results) error {
	warmUp := lifecycle{fleet: f, daemon: "warm-up"} // it unpacks the image and fills the command's cache
	if err := warmUp.measure(ctx, nil, new(results)); err != nil {
		return err
	}
	rows := slices.DeleteFunc(slices.Clone(o.rows), func(group string) bool { return f.only != nil && !slices.Contains(f.only, group) })
	pause := time.Second + time.Second*time.Duration(round)/time.Duration(o.rounds)
	l := lifecycle{fleet: f, daemon: fmt.Sprint("round-", round), victim: f.hosts[round%hostCount], pause: pause}
	if err := l.measure(ctx, rows, r); err != nil {
		return err
	}
	s, ok := l.system.(protector)
	if ok && slices.Contains(rows, groupBad) {
		for _, u := range badUpdates {
			if err := l.measureBadUpdate(ctx, s, u, r); err != nil {
				return err
			}
		}
	}
	if slices.Contains(rows, groupOutput) {
		return f.measureOutput(ctx, r)
	}
	return nil
}

func (l lifecycle) measure(ctx context.Context, rows []string, r *results) error {
	if err := sleep(ctx, l.pause/2); err != nil {
		return err
	}
	file, began := recordDir+"/"+l.daemon, time.Now()
	if err := l.create(ctx, l.daemon, file); err != nil {
		return err
	}
	command := time.Since(began)
	records, err := awaitStarts(ctx, l.hosts, file, 1)
	if err != nil {
		return err
	}
	if slices.Contains(rows, groupCreate) {
		r.add(l.contender, rowCommand, command.Seconds())
		r.add(l.contender, rowCreate, lastStart(records).Sub(began).Seconds())
	}
	if slices.Contains(rows, groupUpdate) {
		file, err = l.measureUpdate(ctx, file, r)
		if err != nil {
			return err
		}
	}
	if slices.Contains(rows, groupRestart) {
		if err := l.measureRestarts(ctx, file, r); err != nil {
			return err
		}
	}
	if err := l.remove(ctx, l.daemon); err != nil {
		return err
	}
	return l.awaitProbes(ctx, 0)
}

func (l lifecycle) measureUpdate(ctx context.Context, oldFile string, r *results) (newFile string, err error) {
	if err := sleep(ctx, l.pause); err != nil {
		return "", err
	}
	newFile, began := oldFile+"-updated", time.Now()
	if err := l.update(ctx, l.daemon, newFile); err != nil {
		return "", err
	}
	after, err := awaitStarts(ctx, l.hosts, newFile, 1)
	if err != nil {
		return "", err
	}
	before, err := awaitStarts(ctx, l.hosts, oldFile, 1)
	if err != nil {
		return "", err
	}
	gaps, err := updateGaps(before, after)
	if err != nil {
		return "", err
	}
	r.add(l.contender, rowUpdate, lastStart(after).Sub(began).Seconds())
	for _, gap := range gaps {
		r.add(l.contender, rowGap, gap.Seconds())
	}
	return newFile, nil
}

func (l lifecycle) measureRestarts(ctx context.Context, file string, r *results) error {
	for i, row := range []*row{rowRestart, rowSecondRestart} {
		if err := sleep(ctx, l.pause); err != nil {
			return err
		}
		began, err := l.victim.signalProbe(syscall.SIGKILL)
		if err != nil {
			return err
		}
		records, err := awaitStarts(ctx, []*machine{l.victim}, file, i+2)
		if err != nil {
			return err
		}
		r.add(l.contender, row, records[0].starts[i+1].Sub(began).Seconds())
	}
	return nil
}

// signalProbe sends a signal to the host's only daemon.
func (m *machine) signalProbe(signal syscall.Signal) (sent time.Time, err error) {
	pids := m.cgroup.processes()[probeProgram]
	if len(pids) != 1 {
		return sent, fmt.Errorf("%s runs %d daemons, not one", m.name, len(pids))
	}
	return time.Now(), os.NewSyscallError("kill", syscall.Kill(pids[0], signal))
}

// awaitProbes waits until each host runs n daemons.
func (f *fleet) awaitProbes(ctx context.Context, n int) error {
	return await(ctx, 100*time.Millisecond, func() error {
		for _, h := range f.hosts {
			if running := len(h.cgroup.processes()[probeProgram]); running != n {
				return fmt.Errorf("%s runs %d daemons, not %d", h.name, running, n)
			}
		}
		return nil
	})
}
