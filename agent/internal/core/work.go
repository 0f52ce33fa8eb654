package core

import (
	"context"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/picketd/picket/internal/protocol/reasons"
)

// Work is one step of a Round.
type Work interface {
	// RunDue does what is due at now, and returns how long the loop may sleep.
	RunDue(ctx context.Context, now time.Time) (sleep time.Duration)
}

// Task is Work that a manager schedules by setting a time. It waits for the next round, which is at most one Tick later.
type Task struct {
	Due      *time.Time // zero is never
	Run      func()     // it must advance or clear Due
	Punctual bool       // the loop wakes up for the task
}

// RunDue implements Work.
func (t Task) RunDue(_ context.Context, now time.Time) time.Duration {
	if next := *t.Due; !next.IsZero() && !now.Before(next) {
		defer func() { *t.Due = next }() // a task that panics stays due
		t.Run()
		next = *t.Due
	}
	if t.Punctual && !t.Due.IsZero() {
		return t.Due.Sub(now)
	}
	return Tick
}

// pausedSleep is the shortest sleep while a step is paused. Another step may wait for its result, and must not make the loop spin.
const pausedSleep = 100 * time.Millisecond

// maxPanics is how often a step may panic in a row. Then the agent exits, and starts again from its saved state.
const maxPanics = 3

// Round is the work that the loop does after every event.
type Round struct {
	env         *Env
	steps       []Work
	pausedUntil []time.Time // by step
	panics      []int       // in a row, by step
}

// NewRound returns a Round that runs steps in the given order.
func NewRound(env *Env, steps ...Work) *Round {
	return &Round{env: env, steps: steps, pausedUntil: make([]time.Time, len(steps)), panics: make([]int, len(steps))}
}

// Run runs all steps, and returns how long the loop may sleep: at most one Tick. A step that panics is reported, and paused for one Tick.
func (r *Round) Run(ctx context.Context) time.Duration {
	now, sleep, least := r.env.Now(), Tick, time.Duration(0)
	for i, step := range r.steps {
		if now.Before(r.pausedUntil[i]) {
			least = pausedSleep
		} else if err := r.env.Recover(func() { sleep = min(sleep, step.RunDue(ctx, now)) }); err != nil {
			r.env.ReportFailure(reasons.Panic, fmt.Errorf("cannot complete a step of the main loop because of an %w", err))
			r.pausedUntil[i] = now.Add(Tick)
			r.panics[i]++
			if r.panics[i] == maxPanics {
				panic(err)
			}
		} else {
			r.panics[i] = 0
		}
	}
	return max(sleep, least)
}

// Recover runs f. If f panics, it logs the stack and returns an error, so that one bad request or object cannot crash-loop the agent.
func (e *Env) Recover(f func()) (err error) {
	defer func() {
		if r := recover(); r != nil {
			e.Log.Error("panic", "panic", r, "stack", string(debug.Stack()))
			err = fmt.Errorf("internal error in picketd (this is a bug): %v", r)
		}
	}()
	f()
	return nil
}
