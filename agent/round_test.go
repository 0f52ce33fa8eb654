package agent_test

import (
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/core"
)

// Scheduled tasks wait for the next tick, so that they add no wake-ups to an idle agent.
func TestIdleLoopWakesOncePerTick(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.After(time.Second) // the ticks and the tasks are due at different times from now on
		h.Apply(agenttest.WebOf("busybox:1", ""))
		h.After(20 * time.Minute) // the watch on the new pod ends
		const idle, sample = 10 * time.Minute, 50 * time.Millisecond
		rounds, last := 0, h.Loop.LastRound.Load()
		for range idle / sample {
			h.After(sample)
			if at := h.Loop.LastRound.Load(); at != last {
				rounds, last = rounds+1, at
			}
		}
		if want := int(idle / core.Tick); rounds != want {
			t.Errorf("%d rounds in %s, want %d", rounds, idle, want)
		}
	})
}
