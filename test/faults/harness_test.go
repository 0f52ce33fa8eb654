//go:build realhost

package faults

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab"
)

const (
	// within is how long `picket status` may take to report a fault, and to report its repair.
	within = time.Minute
	// alarmLasts is how long a fault stays after the alarm, which must not pause.
	alarmLasts = 30 * time.Second
	// recoveryLasts is how long no alarm may return after the repair.
	recoveryLasts = 5 * time.Second
	// settlesWithin is how long `picket status` may report a deliberate change as being in progress.
	settlesWithin = 15 * time.Second
	// quietFor is how long a healthy setup is polled.
	quietFor = time.Minute
)

// fault is a row of the table of faults.
type fault struct {
	name   string
	sample bool // it also runs without PICKET_SOAK
	layout layout
	// prepare changes the fleet while it is healthy. It may be nil.
	prepare, inject, repair step

	// want is the alarm on the witness, and on the affected host unless local is set.
	want  alarm
	local *alarm
	// hostIsOff means that no command can run on the affected host.
	hostIsOff bool
	// unknownToDoors is the reason why only the affected host can report the fault.
	unknownToDoors string
}

func (r fault) describe() (string, bool) { return r.name, r.sample }

func (r fault) check(t *testing.T) string {
	f := newFleet(t, r.layout)
	if r.prepare != nil {
		r.prepare(f)
		f.undo = nil // the repair keeps what was prepared
		f.awaitHealth("before the fault", within)
	}
	alarms := r.alarms(f)
	r.inject(f)
	toAlarm := f.awaitAlarms(alarms)
	f.checkDetails()
	r.repair(f)
	toRecovery := f.awaitHealth("after the repair", within)
	f.keepHealth("after the recovery", recoveryLasts)
	return fmt.Sprintf("alarm on the witness %4s, on the host %4s; recovery %4s",
		seconds(toAlarm[f.witness]), seconds(toAlarm[f.affected]), seconds(toRecovery))
}

// alarms returns the hosts that must report the fault, and what they must print.
func (r fault) alarms(f *fleet) map[*lab.Host]alarm {
	alarms := map[*lab.Host]alarm{f.witness: r.want, f.affected: *cmp.Or(r.local, &r.want)}
	if r.hostIsOff {
		delete(alarms, f.affected)
	}
	if r.unknownToDoors != "" {
		f.T.Logf("no alarm is expected on %s: %s", f.witness.Name, r.unknownToDoors)
		delete(alarms, f.witness)
	}
	for h, a := range alarms {
		a.host = cmp.Or(a.host, f.affected.Name)
		alarms[h] = a
	}
	return alarms
}

// awaitAlarms checks that each host raises its alarm in time and keeps it up. It returns how long the hosts took.
func (f *fleet) awaitAlarms(alarms map[*lab.Host]alarm) map[*lab.Host]time.Duration {
	began, took := time.Now(), map[*lab.Host]time.Duration{}
	var mu sync.Mutex
	var hosts sync.WaitGroup
	for h, want := range alarms {
		hosts.Go(func() {
			s, ok := f.await(h, "after the fault", began.Add(within), want.in)
			if !ok {
				return
			}
			mu.Lock()
			took[h] = time.Since(began)
			mu.Unlock()
			f.T.Logf("%s: %s", h.Name, s)
			f.keep(h, "while the fault lasts", time.Now().Add(alarmLasts), alarming)
		})
	}
	hosts.Wait()
	return took
}

// awaitHealth waits until no running host reports a problem, and returns how long that took. It ends the test if one still does.
func (f *fleet) awaitHealth(when string, limit time.Duration) time.Duration {
	began := time.Now()
	for streak := 0; streak < len(f.running()); { // all in a row: a host may learn of a problem after it was asked
		for _, h := range f.running() {
			streak++
			_, ok := f.await(h, when, began.Add(limit), func(s status) error {
				err := f.healthy(s)
				if err != nil {
					streak = 1
				}
				return err
			})
			if !ok {
				f.T.FailNow()
			}
		}
	}
	return time.Since(began)
}

// keepHealth checks that no running host reports a problem for some time.
func (f *fleet) keepHealth(when string, period time.Duration) {
	var hosts sync.WaitGroup
	for _, h := range f.running() {
		hosts.Go(func() { f.keep(h, when, time.Now().Add(period), f.healthy) })
	}
	hosts.Wait()
}

func (f *fleet) running() []*lab.Host {
	return slices.DeleteFunc(slices.Clone(f.Hosts), func(h *lab.Host) bool { return h.PID() == 0 })
}

func seconds(d time.Duration) string {
	if d == 0 {
		return "-"
	}
	return fmt.Sprintf("%.0f s", d.Seconds())
}

// setup is a row of the table of healthy setups.
type setup struct {
	name   string
	sample bool // it also runs without PICKET_SOAK
	layout layout
	// arrange changes the running fleet. It may be nil.
	arrange step
	// note is a regular expression that the witness must print although nothing is wrong.
	note string
}

func (r setup) describe() (string, bool) { return r.name, r.sample }

func (r setup) check(t *testing.T) string {
	f := newFleet(t, r.layout)
	if r.arrange != nil {
		r.arrange(f)
		f.awaitHealth("after the change", settlesWithin)
	}
	f.keepHealth("in a healthy fleet", quietFor)
	if s := f.status(f.witness); !matches(r.note, s.text) {
		t.Errorf("want the note %q; got %s", r.note, s)
	}
	return fmt.Sprintf("polled for %s", seconds(quietFor))
}
