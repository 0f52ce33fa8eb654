package core

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/nodes"
)

func TestWhenATaskRuns(t *testing.T) {
	now := time.Unix(1000, 0)
	for _, c := range []struct {
		what           string
		due            time.Time
		punctual, runs bool
		sleep          time.Duration
	}{
		{"not scheduled", time.Time{}, true, false, Tick},
		{"due", now, false, true, Tick},
		{"due soon", now.Add(time.Second), false, false, Tick},
		{"punctual, due", now, true, true, 2 * time.Second},
		{"punctual, due soon", now.Add(time.Second), true, false, time.Second},
		{"punctual, due after the next tick", now.Add(time.Hour), true, false, Tick},
	} {
		ran := false
		task := Task{Due: &c.due, Punctual: c.punctual, Run: func() { ran, c.due = true, now.Add(2*time.Second) }}
		if sleep := NewRound(&Env{Now: func() time.Time { return now }}, task).Run(t.Context()); ran != c.runs || sleep != c.sleep {
			t.Errorf("%s: ran %t, sleeps %s; want %t, %s", c.what, ran, sleep, c.runs, c.sleep)
		}
	}
}

// busyWork counts its runs, and always asks for another round.
type busyWork int

func (w *busyWork) RunDue(context.Context, time.Time) time.Duration { *w++; return 0 }

func TestAStepThatPanicsIsPausedAndRetried(t *testing.T) {
	var log strings.Builder
	now := time.Unix(1000, 0)
	env := &Env{Log: slog.New(slog.NewTextHandler(&log, nil)), Now: func() time.Time { return now }, Node: &nodes.Node{Name: "a"}}
	env.Events = events.NewRecorder(api.NewCache(func() uint64 { return 1 }), "a", env.Now)
	due, other := now, new(busyWork)
	round := NewRound(env, Task{Due: &due, Run: func() { due = time.Time{}; panic("broken") }}, other)
	for i, c := range []struct {
		after, sleep time.Duration
		reports      int
	}{{0, 0, 1}, {time.Second, pausedSleep, 1}, {Tick, 0, 2}} {
		now = now.Add(c.after)
		sleep := round.Run(t.Context())
		if reports := strings.Count(log.String(), "reason=Panic"); reports != c.reports || sleep != c.sleep || int(*other) != i+1 {
			t.Errorf("round %d: %d reports, sleeps %s, the next step ran %d times", i+1, reports, sleep, *other)
		}
	}
	now = now.Add(Tick)
	if env.Recover(func() { round.Run(t.Context()) }) == nil {
		t.Error("the agent continues after the third panic in a row")
	}
}
