package daemonset

import (
	"slices"
	"testing"
	"time"

	"github.com/picketd/picket/internal/spec/protect"
)

func TestAnIdleHostForgetsFormerMembers(t *testing.T) {
	a := newAsks()
	a.turn.Peers, a.said.KnownBy = nil, []string{"a", "c", "dropped"}
	a.turn.View.Roster["a"] = Entry{Number: 1, Out: true}
	if got := a.rule().Said.KnownBy; !slices.Equal(got, []string{"c"}) {
		t.Errorf("KnownBy is %v, want [c]", got)
	}
}

// steppedAside is the status of a host that abstains by clause 13.
func steppedAside(s *Status) { s.Aside, s.Code = true, CodeFailed }

// The canary a has soaked and died. c is the only host of the second wave, and b waits for the last wave.
func TestAWaveThatStepsAsideIsNotSkipped(t *testing.T) {
	for name, c := range map[string]struct {
		code Code
		soak time.Duration
		ends bool
	}{
		"the dead host does not know it": {CodeFailed, time.Minute, false},
		"the wave has no soak time":      {CodeFailed, 0, true},
		"it cannot create the pod":       {CodeAside, time.Minute, true},
	} {
		turn := newAsks(peer("a", func(p *Peer) { p.Failed, p.Home = true, 1 })).turn
		turn.View.Stage = Stage{Waves: 3, Number: 3}
		status := Status{View: turn.Digest, Placed: true, HasPod: true, Available: true, Aside: true, Code: c.code}
		turn.Peers["c"] = PeerStatus{Status: status, Told: true, Wave: 2}.Peer(revB)
		self := Peer{Told: true, View: turn.Digest, Placed: true, Available: true, Aside: true, Old: true, Wave: 3, Home: 3}
		if _, ends := turn.nextStage(self, []Wave{{}, {Soak: c.soak}, {}}, false); ends != c.ends {
			t.Errorf("%s: the wave ends: %t", name, ends)
		}
	}
}

func TestAHostThatStepsAsideCanCreateThePod(t *testing.T) {
	u := newUpdater(t, makeDS(), "host-02")
	u.view.DaemonSet.Annotations = map[string]string{protect.OnFailure: "Rollback"}
	u.o.Warm = []Warm{{UID: "warm", Since: t0, Revision: revB, Trouble: "ErrImagePull: timeout", TroubleSince: t0}}
	u.now = t0.Add(24 * time.Hour)
	u.hear("host-02", tells(func(s *Status) { s.Aside, s.Code = true, CodeAside }))
	if !u.plan().Rollback {
		t.Error("no rollback although no host can create the pod")
	}
	u.hear("host-02", tells(steppedAside))
	d := u.plan()
	if d.Rollback {
		t.Error("rollback although host-02 has prepared the pod")
	}
	if got := revisionOutcome(u.view.DaemonSet, []Status{d.Status, u.view.Others["host-02"].Status}, Stage{}); got != "" {
		t.Errorf("the outcome is %q", got)
	}
}
