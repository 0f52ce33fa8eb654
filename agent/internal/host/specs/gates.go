package specs

import (
	"fmt"
	"time"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/spec/wavecheck"
	"github.com/picketd/picket/internal/spec/window"
)

// This file has the two gates that withhold turns: the maintenance window, and the check of a wave.

// clockCheck is how often a host that waits looks at its window, because timers do not follow a step of the clock.
const clockCheck = time.Minute

// Window returns the state of the maintenance window for the current update.
func (d *Entry) Window(now time.Time) window.State {
	if d.window.IsZero() || d.Job != nil {
		return d.window.At(now)
	}
	s, update := d.window.At(now), CurrentRevision(d.Revisions)
	if last := len(d.Revisions) - 1; last >= 0 { // a revision that returns after a rollback is another update
		update = fmt.Sprint(d.Revisions[last].Revision, "-", update)
	}
	if config := d.RestartConfig(); config != "" {
		update += "-" + config
	}
	if d.Object.Annotations[window.AnnotationIgnore] == update {
		s = window.State{Message: "the maintenance window is ignored for this revision"}
	}
	if protect.PlacementOf(d.Object.Annotations).New {
		s = window.State{Message: "the maintenance window does not apply to a new DaemonSet"}
	}
	s.Update, s.Undone = update, d.History.Undone()
	return s
}

// FollowWindow schedules a plan for when the window may have opened or closed.
func (d *Entry) FollowWindow(now time.Time) {
	if d.window.IsZero() || !d.IsPending() {
		return
	}
	d.StatusStale = true
	d.WakeUpBy(now.Add(clockCheck))
	if opens := d.Window(now).Opens; !opens.IsZero() {
		d.WakeUpBy(now.Add(opens.Sub(now)))
	}
}

// WaveCheck is this host's state of the check of the open wave. It is not saved: a restarted door reads the rounds from Prometheus again.
type WaveCheck struct {
	Plan    objects.Plan
	Stage   uint
	Pods    []wavecheck.Target // those that must pass
	Round   wavecheck.Round    // the last one; zero if there was none, and without a time while the first one for Pods runs
	Soaked  time.Time          // since when only the check keeps the wave from ending; zero if that is not so
	Running bool
}

// CheckQuery returns the query that waves must pass, or "".
func (d *Entry) CheckQuery() string {
	return d.Object.Annotations[wavecheck.Annotation]
}

// HasProtectedCanary reports whether the first wave of a protected update is open, and clients wait for its verdict.
func (d *Entry) HasProtectedCanary() bool {
	if d.Object == nil || d.Common.Stage.OpenWave() != 1 {
		return false
	}
	return daemonset.HasCanary(d.Object, d.Update)
}

// CheckedWave returns the open wave if it must pass the check, or 0. A rollback is checked only if it brings pods a new Secret.
func (d *Entry) CheckedWave() uint {
	wave := d.Common.Stage.OpenWave()
	onlyRestores := d.Update.Kind == revisionmeta.Rollback && !d.Update.ReplacesContents()
	if d.CheckQuery() == "" || wave == 0 || int(wave) > len(d.Waves) || onlyRestores {
		return 0
	}
	if w := d.Waves[wave-1]; !w.Hold && w.Soak == 0 {
		return 0
	}
	return wave
}

// LastCheck returns this host's last round for the open wave; nil if the wave has no check.
func (d *Entry) LastCheck() *wavecheck.Round {
	switch c := d.Check; {
	case d.CheckedWave() == 0:
		return nil
	case c.Plan == d.PlanOf() && c.Stage == d.Common.Stage.Number && c.Round.Outcome != "":
		return &c.Round
	}
	return &wavecheck.Round{Outcome: wavecheck.Unknown, Message: "this host has no result of the check, which doors run on the updated hosts"}
}
