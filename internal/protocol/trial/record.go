// Package trial has the evidence about one attempt of a revision on one host: the Record that the host saves, and the Report that it sends to
// other hosts. Package daemonset judges the evidence. See "The trial of a revision" in docs/design/rollouts.md.
package trial

import (
	"fmt"
	"time"

	"github.com/picketd/picket/internal/protocol/instant"
)

// RepeatTime is the time within which a second disruption makes a pod unstable.
const RepeatTime = 5 * time.Minute

// Reason is the kind of a disruption. The numbers are sent and stored.
type Reason uint8

// These are the reasons.
const (
	None      Reason = iota
	Exited           // a container has exited, or a signal has killed it
	OOMKilled        // a container has exceeded its memory limit
	Evicted          // the pod has exceeded its own limits for storage
	NotReady         // the pod has lost its readiness without an exit
)

// Cause is why a pod was disrupted.
type Cause struct {
	Reason Reason `json:",omitempty"`
	// ExitCode is valid for Exited and OOMKilled. After a signal, it is 128 plus the signal's number.
	ExitCode uint8 `json:",omitempty"`
}

// String returns a text for users, such as "exit code 78".
func (c Cause) String() string {
	switch c.Reason {
	case Exited:
		return fmt.Sprint("exit code ", c.ExitCode)
	case OOMKilled:
		return "out of memory"
	case Evicted:
		return "eviction"
	case NotReady:
		return "loss of readiness"
	case None:
	}
	return "unknown cause"
}

// Exit is the end of a container, or the eviction of a pod.
type Exit struct {
	Cause
	// Started is when the container had started, or the evicted pod was created.
	Started, At time.Time
	// ByProbe is set if a failed liveness probe has ended the container, whatever its exit code.
	ByProbe bool
}

// IsKill reports whether the container was killed for its memory or liveness.
func (e Exit) IsKill() bool { return e.ByProbe || e.Reason == OOMKilled }

// CleanRun returns how long a container ran that has ended by itself with code 0; otherwise zero.
func (e Exit) CleanRun() time.Duration {
	if e.Cause != (Cause{Reason: Exited}) || e.ByProbe {
		return 0
	}
	return e.At.Sub(e.Started)
}

// Pod is the state of the attempt's pod. It is zero while there is no pod, or the pod is being deleted.
type Pod struct {
	Ready bool
	// Changed is when Ready got its value.
	Changed time.Time
	// Exit is the latest exit.
	Exit Exit
}

// Phase is the part of an attempt in which a disruption occurs.
type Phase uint8

// These are the phases.
const (
	// Starting lasts until the pod is available for the first time. A daemon may crash until its backend answers.
	Starting Phase = iota
	// Running follows.
	Running
	// Resuming interrupts Running while a pod starts again after a reboot or a deletion. Only evictions count then.
	Resuming
)

// Record is the evidence of one attempt on one host. A new pod, a restart of the agent and a write that keeps the revision do not reset it.
type Record struct {
	// Early counts the disruptions while Starting, and Late the others.
	Early, Late int `json:",omitempty"`
	// First and Last are the times of the first and the last disruption. Cause is that of the last one.
	First, Last time.Time `json:",omitzero"`
	Cause       Cause     `json:",omitzero"`
	// UnstableUntil is when a pod that was disrupted twice within RepeatTime is stable again.
	UnstableUntil time.Time `json:",omitzero"`
	// Down is since when the host has had no ready pod, after it had one; zero while the pod is ready.
	Down time.Time `json:",omitzero"`
	// Seen is the time of the latest exit or change of readiness that the record reflects.
	Seen time.Time `json:",omitzero"`
	// LastExit is the time of the latest exit that was observed, whether it counted or not.
	LastExit time.Time `json:",omitzero"`
	// Soaked is the longest soak time that the pod has completed without a disruption.
	Soaked time.Duration `json:",omitempty"`
}

// Observe returns the record with the events that the pod shows, as far as they are new.
func (r Record) Observe(pod Pod, phase Phase, now time.Time) Record {
	r = r.clampTo(now)
	// A pod can lose and regain its readiness between two observations.
	wentDown := phase != Starting && r.Down.IsZero() && pod.Changed.After(r.Seen) && !pod.Changed.After(now)
	// A busy host reports a container as ready that has already exited, so the exit that takes a pod down can be earlier than Seen.
	isNewExit := pod.Exit.At.After(r.LastExit) && !pod.Exit.At.After(now)
	disrupted := wentDown || !r.Down.IsZero()
	exited := isNewExit && (disrupted || pod.Exit.At.After(r.Seen))
	switch {
	case !r.Last.IsZero() && pod.Exit.At.Equal(r.Last) && pod.Exit.Cause != r.Cause && !exited:
		r.Cause = pod.Exit.Cause // containerd may report an OOM kill after the exit
	case exited && (phase != Resuming || pod.Exit.Reason == Evicted):
		r.addExit(pod.Exit, phase)
	case wentDown && phase == Running:
		r.add(Cause{Reason: NotReady}, pod.Changed, phase)
	}
	if isNewExit {
		r.LastExit, r.Seen = pod.Exit.At, instant.Max(r.Seen, pod.Exit.At)
	}
	switch {
	case phase == Starting:
	case !pod.Ready && r.Down.IsZero():
		r.Down = now
	case pod.Ready && !pod.Changed.After(now):
		r.Down, r.Seen = time.Time{}, instant.Max(r.Seen, pod.Changed)
	}
	return r
}

// addExit counts an exit, unless it belongs to the last disruption: the pod has not been ready since then, and the container was running
// then. So a loss of readiness and the restart that follows count once, and so do containers that exit together.
func (r *Record) addExit(exit Exit, phase Phase) {
	continues := !exit.Started.After(r.Last) && (phase == Starting || !r.Down.IsZero())
	switch {
	case !continues:
		r.add(exit.Cause, exit.At, phase)
	case r.Cause.Reason == NotReady:
		r.Cause = exit.Cause
	}
}

func (r *Record) add(cause Cause, at time.Time, phase Phase) {
	if gap := at.Sub(r.Last); r.Late > 0 && gap < RepeatTime {
		r.UnstableUntil = at.Add(2 * gap) // longer than the pod has stayed up, so that the verdict does not flap
	}
	if phase == Starting {
		r.Early++
	} else {
		r.Late++
	}
	if r.First.IsZero() {
		r.First = at
	}
	r.Last, r.Cause = at, cause
}

// Forgive returns the record without its disruptions, because they had a cause elsewhere.
func (r Record) Forgive() Record {
	r.Early, r.Late, r.UnstableUntil = 0, 0, time.Time{}
	return r
}

// clampTo replaces times that a clock wrote before it was set back.
func (r Record) clampTo(now time.Time) Record {
	if instant.Max(r.Seen, instant.Max(r.Last, r.Down)).After(now) {
		r.UnstableUntil = time.Time{}
	}
	for _, t := range []*time.Time{&r.First, &r.Last, &r.Down, &r.Seen, &r.LastExit} {
		if t.After(now) {
			*t = now
		}
	}
	return r
}
