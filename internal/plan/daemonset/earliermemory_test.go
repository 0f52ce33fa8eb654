package daemonset

import (
	"testing"
	"time"
)

// upgradeAgent leaves only the memory that version 1.0.0 saves.
func (c *canary) upgradeAgent() {
	m, w := c.o.Memory, c.o.Memory.Watch
	c.o.Memory = Memory{
		Updating: m.Updating, Since: latestOf(m.Since, m.StuckAt), For: m.For, Stuck: m.Stuck, Broken: m.Broken,
		Anew: m.Anew, Last: m.Last, Isolation: m.Isolation, OthersUnable: m.OthersUnable, Halted: m.Halted, Away: m.Away,
		Watch: watch{
			Revision: w.Revision, Config: w.Config, Ignored: w.Ignored, Restarts: w.Restarts, Since: w.Since, Started: w.Started,
			Until: w.Until, Verdict: w.Verdict, Changed: w.Changed, OutageEnded: w.OutageEnded,
		},
	}
	c.restartAgent()
}

func TestAnUpgradeOfTheAgentDecidesLikeARestart(t *testing.T) {
	type outcome struct {
		disruptions             uint8
		proven, stuck, rollback bool
		verdict                 podVerdict
		waveEnds                bool
	}
	for name, before := range map[string]func(*canary){
		"starting":                    func(c *canary) { c.wait(time.Minute) },
		"soaking":                     func(c *canary) { c.readyFor(time.Minute) },
		"soaking after a rough start": func(c *canary) { c.wait(time.Second); c.exit(1); c.readyFor(time.Minute) },
		"soaking after a crash":       func(c *canary) { c.readyFor(time.Minute); c.exit(1); c.readyFor(time.Minute) },
		"soaking after a reboot":      func(c *canary) { c.readyFor(time.Minute); c.reboot(); c.readyFor(time.Minute) },
		"not ready in its soak":       func(c *canary) { c.readyFor(time.Minute); c.loseReadiness() },
		"passed":                      func(c *canary) { c.readyFor(11 * time.Minute) },
		"past its deadline":           func(c *canary) { c.wait(11 * time.Minute) },
	} {
		t.Run(name, func(t *testing.T) {
			after := func(event func(*canary)) (all [3]outcome) {
				c := newCanary(t, nil)
				before(c)
				event(c)
				for i, wait := range []time.Duration{time.Second, time.Second, 11 * time.Minute} {
					d := c.wait(wait)
					all[i] = outcome{d.Status.Trial.Disruptions, d.Status.Trial.Proven, d.Status.Stuck, d.Rollback, d.Status.Verdict, d.Stage != 0}
					c.write(nil)
				}
				return all
			}
			if got, want := after((*canary).upgradeAgent), after((*canary).restartAgent); got != want {
				t.Errorf("after an upgrade:\n%+v\nafter a restart:\n%+v", got, want)
			}
		})
	}
}
