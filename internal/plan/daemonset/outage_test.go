package daemonset

import (
	"testing"
	"time"
)

func TestAnOutageFailsNoRevision(t *testing.T) {
	oldPodsFail := func(fail bool) func(*updater) {
		return func(u *updater) {
			for node := range u.view.Others {
				u.hear(node, tells(func(s *Status) { s.Unstable = fail }))
			}
		}
	}
	c := newCanary(t, nil)
	oldPodsFail(true)(c.updater)
	if d := c.wait(time.Hour); !d.Status.Stuck || d.Rollback || d.Status.allowsRollback() {
		t.Errorf("during the outage: stuck %t, rollback %t", d.Status.Stuck, d.Rollback)
	}
	oldPodsFail(false)(c.updater)
	if c.wait(6*time.Minute).Rollback || !c.wait(2*time.Minute).Rollback {
		t.Error("the rollback does not follow 7 minutes after the outage")
	}
	c = newCanary(t, nil)
	c.readyFor(time.Minute)
	c.loseReadiness()
	oldPodsFail(true)(c.updater)
	c.wait(defaultDeadline - 3*time.Second)
	oldPodsFail(false)(c.updater)
	if c.wait(10*time.Second).Rollback || c.readyFor(11*time.Minute).Stage != 2 {
		t.Error("a pod that recovers after the old pods fails the revision")
	}
	if !newCanary(t, nil, oldPodsFail(true)).wait(defaultDeadline).Rollback {
		t.Error("pods that failed beside a working canary prevent the rollback")
	}
}

func TestPodsOfAnUnprovenRevisionShowNoOutage(t *testing.T) {
	for lastGood, want := range map[string]bool{revA: false, "earlier": true} {
		c := newCanary(t, nil)
		c.view.Fallback = lastGood
		for node := range c.view.Others {
			c.hear(node, tells(func(s *Status) { s.Unstable, s.Verdict = true, verdictFailing }))
		}
		if got := c.wait(defaultDeadline).Rollback; got != want {
			t.Errorf("the old pods have %s, and the last good revision is %s: rollback %t", revA, lastGood, got)
		}
	}
}

func TestOneFailingOldPodDelaysTheRollback(t *testing.T) {
	for secondFails, want := range map[bool]bool{false: true, true: false} {
		c := newCanary(t, nil)
		c.readyFor(time.Minute)
		c.hear("host-02", tells(func(s *Status) { s.Unstable = true }))
		for range 2 {
			c.exit(1)
			c.readyFor(5 * time.Second)
		}
		if d := c.wait(30 * time.Second); !d.Status.Stuck || d.Rollback {
			t.Fatalf("while host-03 may have no agent: stuck %t, rollback %t", d.Status.Stuck, d.Rollback)
		}
		c.hear("host-03", tells(func(s *Status) { s.Unstable = secondFails }))
		c.exit(1)
		if got := c.wait(2 * time.Minute).Rollback; got != want {
			t.Errorf("the second old pod fails: %t; rollback %t", secondFails, got)
		}
	}
}
