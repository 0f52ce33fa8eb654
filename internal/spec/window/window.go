// Package window implements maintenance windows: the weekly times at which hosts may begin their turns in an update or a Job.
package window

import (
	"errors"
	"slices"
	"time"
)

const (
	// Annotation, on a DaemonSet or a Job, has the window. See Parse.
	Annotation = "picket.io/window"
	// AnnotationIgnore lifts the window of a DaemonSet for one update. Its value is State.Update.
	AnnotationIgnore = "picket.io/ignore-window"
)

// ErrUnfinishedWave refuses a promotion. Clients return both at a hold and at a closed window, so a script may take one for the other.
var ErrUnfinishedWave = errors.New("the current wave has not run yet, because it waits for the maintenance window; to skip all waves, use --all")

const day = 24 * time.Hour

// Window is a set of weekly ranges. The zero value is no window.
type Window struct {
	spans []span
	err   error // why a stored text cannot be used on this host
}

// span is a range of local time on some days of the week. If to is before from, it ends on the next day.
type span struct {
	days     [7]bool
	from, to time.Duration // since midnight, as a clock shows them
	zone     *time.Location
}

// Of returns the window in the annotations of an object. A window that cannot be parsed never opens.
func Of(annotations map[string]string) Window {
	text, given := annotations[Annotation]
	if !given {
		return Window{}
	}
	w, err := Parse(text)
	w.err = err
	return w
}

// IsZero reports whether there is no window.
func (w Window) IsZero() bool { return len(w.spans) == 0 && w.err == nil }

// State is a window at one moment. The zero value is no window.
type State struct {
	Closed bool `json:"closed"`
	// Opens is the next opening of a closed window, in the window's time zone.
	Opens   time.Time `json:"opens,omitzero"`
	Message string    `json:"message"`
	// Update identifies the current update of a DaemonSet.
	Update string `json:"update,omitempty"`
	// Undone are the revisions that an undo or a rollback withdraws. Their pods are replaced at any time.
	Undone []string `json:"-"`
}

// Holds reports whether a host whose pod has the revision must wait for the window.
func (s State) Holds(revision string) bool { return s.Closed && !slices.Contains(s.Undone, revision) }

// At returns the state of the window.
func (w Window) At(now time.Time) State {
	switch {
	case w.IsZero():
		return State{}
	case w.err != nil:
		return State{Closed: true, Message: "the maintenance window never opens, because " + Annotation + " is invalid: " + w.err.Error()}
	}
	var opens time.Time
	for _, s := range w.spans {
		if at := s.nextOpen(now); opens.IsZero() || at.Before(opens) {
			opens = at
		}
	}
	if !opens.After(now) {
		return State{Message: "the maintenance window is open"}
	}
	return State{Closed: true, Opens: opens, Message: "the maintenance window opens on " + opens.Format("Mon 2006-01-02 15:04 MST")}
}

// nextOpen returns the first moment in the span that is not before t. It stops at each change of the zone's offset, which can skip the
// span's start or repeat a part of the span.
func (s span) nextOpen(t time.Time) time.Time {
	for t = t.In(s.zone); !s.contains(t); {
		wait := s.from - sinceMidnight(t)
		if wait <= 0 {
			wait += day
		}
		if _, change := t.ZoneBounds(); change.After(t) {
			wait = min(wait, change.Sub(t))
		}
		t = t.Add(wait)
	}
	return t
}

func (s span) contains(local time.Time) bool {
	clock, today := sinceMidnight(local), local.Weekday()
	if s.from < s.to {
		return s.days[today] && s.from <= clock && clock < s.to
	}
	return (s.days[today] && s.from <= clock) || (s.days[(today+6)%7] && clock < s.to)
}

func sinceMidnight(t time.Time) time.Duration {
	hour, minute, second := t.Clock()
	return time.Duration((hour*60+minute)*60+second)*time.Second + time.Duration(t.Nanosecond())
}
