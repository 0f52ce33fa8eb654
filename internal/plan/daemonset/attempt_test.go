package daemonset

import (
	"testing"
	"time"

	"github.com/picketd/picket/internal/spec/protect"
)

var protected = map[string]string{protect.Annotation: "true"}

// withoutPeers is the state after a reboot: the host has its memory, but no pod and no status of another host.
func (u *updater) withoutPeers() {
	u.o.Pods, u.o.Warm = nil, nil
	for node := range u.view.Others {
		u.view.Others[node] = PeerStatus{}
	}
}

func TestACanaryWithoutContactGivesUpItsPod(t *testing.T) {
	c := newCanary(t, protected, func(u *updater) { u.view.Contact = u.now })
	if d := c.readyFor(9 * time.Minute); len(d.Actions) > 0 {
		t.Fatalf("before the progress deadline: %q", said(d))
	}
	if d := c.wait(90 * time.Second); len(d.Actions) != 1 || d.Actions[0].Kind != Delete || d.Rollback {
		t.Fatalf("after the progress deadline: %q, rollback %t", said(d), d.Rollback)
	}
	c.o.Pods, c.view.Contact = nil, c.now
	if d := c.plan(); !d.Rollback || d.Status.Code != CodeCutOff {
		t.Errorf("when the contact returns: rollback %t, %s", d.Rollback, d.Status.Reason)
	}
}

func TestIsolationIsNoSoakTime(t *testing.T) {
	c := newCanary(t, nil)
	for _, isolated := range []bool{false, true, false} {
		for node := range c.view.Others {
			c.hear(node, func(w *PeerStatus) { w.Failed = isolated })
		}
		if d := c.readyFor(4 * time.Minute); d.Status.Code != CodeSoaking {
			t.Fatalf("the soak has ended after %s", c.now.Sub(t0))
		}
	}
	if d := c.wait(3 * time.Minute); d.Stage != 2 {
		t.Errorf("the soak does not end: %s", d.Status.Reason)
	}
}

func TestAHaltOutlastsAReboot(t *testing.T) {
	u := newUpdater(t, makeDS(), "host-02")
	u.view.Fallback = revA
	u.hear("host-02", tells(func(s *Status) { s.Stuck, s.Updating, s.Tag = true, true, u.view.Common.Version().Tag }))
	u.plan()
	u.withoutPeers()
	u.expect("", "create aaaa SuccessfulCreate")
}

func TestTheFirstPodWaitsForItsWave(t *testing.T) {
	u := newUpdater(t, makeDS(), "host-02")
	ds := u.view.DaemonSet
	ds.Annotations = map[string]string{protect.Annotation: "true", protect.Waves: "canary"}
	protect.Copy{Placement: protect.Placement{New: true}}.Store(&ds.ObjectMeta)
	u.view.Waves, u.view.Common.Stage = WavesOf(ds), Stage{Waves: 2, Number: 1}
	u.withoutPeers()
	u.expect("wave 2")
	u.view.Common.Stage.Number = 3
	u.expect("", "create bbbb SuccessfulCreate")
}
