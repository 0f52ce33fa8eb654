package daemonset

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/statusof"
)

// Each case is judged twice: with the host b rebooting on purpose, and without the mark.
func TestRebootingHostNeedsNoUser(t *testing.T) {
	_, old, current := webInTwoRevisions(t)
	down := Status{Node: "b", Generation: 2, Placed: true, Silent: "unreachable"}
	done, waiting := whyWord("a", current, true), whyWord("a", old, false, says(CodeFailed, "b"))
	unready := func(w *Status) { w.Ready, w.Available, w.Late = false, false, true }
	for _, tt := range []struct {
		name              string
		statuses          []Status
		marked, unmarked  string // the state of the rollout
		host, otherwiseIs string // the state of b
	}{
		{"it is down", []Status{done, down}, reasons.WaitingForReboot, reasons.Progressing, reasons.Rebooting, reasons.Silent},
		{"its pod starts", []Status{done, whyWord("b", current, true, unready, says(CodeError, ""))}, reasons.WaitingForReboot, reasons.Progressing, reasons.Rebooting, reasons.NotReady},
		{"its pod is available", []Status{done, whyWord("b", current, true)}, reasons.Complete, reasons.Complete, reasons.Available, reasons.Available},
		{"an update waits for it", []Status{waiting, down}, reasons.Progressing, reasons.Blocked, reasons.Rebooting, reasons.Silent},
		{
			"an update waits for its pod",
			[]Status{whyWord("a", old, false, says(CodeUnavailable, "b")), whyWord("b", current, true, unready)},
			reasons.Progressing, reasons.Blocked, reasons.Rebooting, reasons.NotReady,
		},
		{"an update waits for another host", []Status{waiting, down, whyWord("c", old, false, gone)}, reasons.Blocked, reasons.Blocked, reasons.Rebooting, reasons.Silent},
		{"another pod is not ready", []Status{done, down, whyWord("c", current, true, unready)}, reasons.Progressing, reasons.Progressing, reasons.Rebooting, reasons.Silent},
		{"its update had failed", []Status{done, whyWord("b", current, true, updating, func(w *Status) { w.Stuck = true })}, reasons.Blocked, reasons.Blocked, reasons.Failed, reasons.Failed},
	} {
		for marked, want := range map[bool][2]string{true: {tt.marked, tt.host}, false: {tt.unmarked, tt.otherwiseIs}} {
			q, _, _ := webInTwoRevisions(t)
			q.statuses = slices.Clone(tt.statuses)
			q.statuses[1].HostRebooting = marked
			q.judge()
			rollout, host := q.describeRollout(), q.describeHost(q.statuses[1], &corev1.Node{})
			blocked := statusof.DaemonSet(q.ds.Status, ConditionBlocked).Reason != "NotBlocked"
			if got := [2]string{rollout.State, host.State}; got != want || blocked != (rollout.State == reasons.Blocked) {
				t.Errorf("%s, marked %t: got %q (%s), blocked %t; want %q", tt.name, marked, got, rollout.Message, blocked, want)
			}
		}
	}
}

func TestRebootingHostIsNotUnstable(t *testing.T) {
	q, _, current := webInTwoRevisions(t)
	for _, marked := range []bool{true, false} {
		s := whyWord("a", current, true, func(w *Status) { w.Unstable, w.HostRebooting = true, marked })
		if reason := statusof.DaemonSet(sumOf(q.ds, []Status{s}), ConditionUnstable).Reason; (reason == "") != marked {
			t.Errorf("marked %t: the condition has the reason %q", marked, reason)
		}
	}
}

func TestWaveWaitsForItsRebootingCanary(t *testing.T) {
	q, old, _ := webInTwoRevisions(t)
	course := WaveProgress{Waves: []Wave{{Selector: "canary=true"}, {}}, Stage: Stage{Waves: 2, Number: 1}}
	for marked, want := range map[bool]string{true: whyinfo.WaveOpen, false: whyinfo.WaveStuck} {
		canary := whyWord("a", old, false, gone, unheard, func(w *Status) { w.HostRebooting = marked })
		if _, at := Sum(q.ds, []Status{canary, whyWord("b", old, false, says(CodeWave, "2/2"))}, Rest{Course: course}); at.State != want {
			t.Errorf("marked %t: the wave is %s, want %s", marked, at.State, want)
		}
	}
}
