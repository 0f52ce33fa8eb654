package pod

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/picketd/picket/internal/sys/chans"
)

// checkAlignment is the interval to which the times of checks are rounded up, except a probe's first check. The checks of many pods then
// share one CPU wake-up, which costs more than a check on an idle host.
const checkAlignment = 100 * time.Millisecond

// prober runs the probes of one pod's containers, each in its own loop, like the kubelet (pkg/kubelet/prober/worker.go). syncProbes and
// stop are called on the worker's goroutine only.
type prober struct {
	cfg *Config
	// report is called from the loops; it must not block.
	report func(probeReport)
	// jitter returns a random number in [0, 1).
	jitter func() float64

	startedAt time.Time
	loops     map[loopKey]context.CancelFunc // includes loops that have exited but are still desired
	running   sync.WaitGroup
}

// loopKey identifies a loop. If the pod's IP changes, its probes restart.
type loopKey struct {
	id   string
	kind probeKind
	ip   string
}

func (p *probeTask) key() loopKey { return loopKey{p.id, p.kind, p.ip} }

func newProber(cfg *Config, report func(probeReport)) *prober {
	return &prober{cfg: cfg, report: report, jitter: rand.Float64, startedAt: time.Now(), loops: map[loopKey]context.CancelFunc{}}
}

// syncProbes starts the listed probes that are not running, and stops all others. A stopped probe may still report a result.
func (p *prober) syncProbes(list []probeTask) {
	maps.DeleteFunc(p.loops, func(key loopKey, cancel context.CancelFunc) bool {
		wanted := slices.ContainsFunc(list, func(x probeTask) bool { return x.key() == key })
		if !wanted {
			cancel()
		}
		return !wanted
	})
	for _, x := range list {
		if p.loops[x.key()] != nil {
			continue
		}
		ctx, cancel := context.WithCancel(context.Background())
		p.loops[x.key()] = cancel
		p.running.Go(func() { p.run(ctx, x) })
	}
}

// stop stops all probes. The returned channel is closed when the last goroutine has exited.
func (p *prober) stop() <-chan struct{} {
	p.syncProbes(nil)
	ended := make(chan struct{})
	go func() {
		p.running.Wait()
		close(ended)
	}()
	return ended
}

// run is the loop of one probe.
func (p *prober) run(ctx context.Context, x probeTask) {
	now := time.Now()
	due := now.Add(p.initialDelay(x, now))
	if x.isStarting {
		var ok bool
		if x.passing, ok = p.awaitHealth(ctx, x); !ok {
			return
		}
		due = time.Now().Add(secondsOr(x.probe.PeriodSeconds, 10))
	}

	t := newThresholds(x)
	for chans.Sleep(ctx, time.Until(due)) && p.checkOnce(ctx, x, &t) {
		due = nextCheck(due, time.Now(), secondsOr(x.probe.PeriodSeconds, 10))
	}
}

// nextCheck returns the time one period after due, rounded up to checkAlignment. Of several missed checks only the last is run.
func nextCheck(due, now time.Time, period time.Duration) time.Time {
	due = due.Add(period * max(1, now.Sub(due)/period))
	if after := due.Sub(due.Truncate(checkAlignment)); after > 0 {
		due = due.Add(checkAlignment - after)
	}
	return due
}

// initialDelay returns how long the first check waits. After a restart of the agent, checks that are due are spread over their period.
func (p *prober) initialDelay(x probeTask, now time.Time) time.Duration {
	first := x.startedAt.Add(secondsOr(x.probe.InitialDelaySeconds, 0))
	period := secondsOr(x.probe.PeriodSeconds, 10)
	adopted := x.startedAt.Before(p.startedAt) && now.Sub(p.startedAt) < period
	if adopted && !first.After(now) {
		return time.Duration(p.jitter() * float64(period))
	}
	return max(0, min(first.Sub(now), first.Sub(x.startedAt))) // the clock may have been set back
}

// checkOnce runs one check and reports a changed result, a failure or a warning. It returns false to end the loop.
func (p *prober) checkOnce(ctx context.Context, x probeTask, t *thresholds) bool {
	a, err := p.runCheck(ctx, x)
	if ctx.Err() != nil {
		return false
	}
	report := probeReport{id: x.id, kind: x.kind, failed: a.failed, warned: a.warned, output: a.output}
	changed := false
	switch {
	case isRuntimeAway(err):
		return true
	case err != nil:
		report.errored, report.output = true, err.Error()
	default:
		changed = t.addResult(!a.failed)
		report.thresholdReached = changed && a.failed
	}
	report.passing = t.passing
	if changed || report.failed || report.warned || report.errored {
		p.report(report)
	}
	final := x.kind == startupProbe || (x.kind == livenessProbe && !t.passing)
	return !changed || !final
}

// thresholds combines checks into one result. The result changes after as many equal checks in a row as the probe demands.
type thresholds struct {
	success, failure int32

	passing bool // the result
	unknown bool // there is no result yet: the first one counts as a change
	last    bool // the last check passed
	streak  int32
}

// newThresholds starts as the kubelet does: a startup probe without a result, the others with the current one.
func newThresholds(x probeTask) thresholds {
	unknown := x.kind == startupProbe
	return thresholds{
		success: x.probe.SuccessThreshold, failure: x.probe.FailureThreshold, passing: x.passing && !unknown, unknown: unknown,
	}
}

// addResult adds one check and reports whether the result has changed.
func (t *thresholds) addResult(passed bool) (changed bool) {
	if passed != t.last {
		t.streak = 0
	}
	t.last = passed
	t.streak++
	need := t.failure
	if passed {
		need = t.success
	}
	if t.streak < need || (passed == t.passing && !t.unknown) {
		return false
	}
	t.passing, t.unknown = passed, false
	return true
}

// secondsOr converts a probe's duration in seconds. If it is not set, otherwise is used.
func secondsOr(n, otherwise int32) time.Duration {
	if n <= 0 {
		n = otherwise
	}
	return time.Duration(n) * time.Second
}
