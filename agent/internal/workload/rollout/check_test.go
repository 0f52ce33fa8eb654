package rollout

import (
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/internal/spec/wavecheck"
)

// A wave ends only after a recent round has passed that began after the soak time.
func TestPhasesOfADoorsCheck(t *testing.T) {
	now := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	pods := []wavecheck.Target{{Host: "host-01"}}
	long, recently, justNow := now.Add(-time.Hour), now.Add(-time.Second), now.Add(-time.Millisecond)
	passed := wavecheck.Round{At: recently, Outcome: wavecheck.Passed}
	for _, c := range []struct {
		what  string
		check specs.WaveCheck
		want  checkPhase
	}{
		{"no host has a new pod", specs.WaveCheck{}, checkAwaitsPods},
		{"the wave could end without a pod", specs.WaveCheck{Soaked: long}, checkDue},
		{"no round has run", specs.WaveCheck{Pods: pods}, checkDue},
		{"another round runs", specs.WaveCheck{Pods: pods, Round: passed, Soaked: long, Running: true}, checkRunning},
		{"a round has passed during the soak time", specs.WaveCheck{Pods: pods, Round: passed}, checkBetweenRounds},
		{"the soak time has ended since that round", specs.WaveCheck{Pods: pods, Round: passed, Soaked: justNow}, checkDue},
		{"a round has passed after the soak time", specs.WaveCheck{Pods: pods, Round: passed, Soaked: long}, checkPassed},
		{"that round is old", specs.WaveCheck{Pods: pods, Round: wavecheck.Round{At: long, Outcome: wavecheck.Passed}, Soaked: long}, checkDue},
		{"the round had no result", specs.WaveCheck{Pods: pods, Round: wavecheck.Round{At: recently, Outcome: wavecheck.Unknown}, Soaked: long}, checkBetweenRounds},
	} {
		if got := checkPhaseOf(&c.check, now); got != c.want {
			t.Errorf("%s: the phase is %d, want %d", c.what, got, c.want)
		}
	}
}
