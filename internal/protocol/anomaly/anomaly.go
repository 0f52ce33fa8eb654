// Package anomaly compares a new pod with the pod that it has replaced, to notice a daemon that runs but no longer works. It has no clock
// and no I/O. "Anomalies" in docs/design/rollouts-checks.md has the rules.
package anomaly

import (
	"cmp"
	"time"

	"github.com/picketd/picket/internal/protocol/instant"
)

// Interval is the time between two measurements of a pod.
const Interval = 10 * time.Second

const (
	// A pod may send nothing for trafficGrace, and may log errors for logGrace, while it starts.
	trafficGrace = 30 * time.Second
	logGrace     = 15 * time.Second
	// minErrorSpan is how long errors have to last.
	minErrorSpan = 30 * time.Second
	// minWindow and maxWindow limit the period whose traffic is compared.
	minWindow = 15 * time.Second
	maxWindow = Retention / 2
)

// LeastTime is how long the comparison with an old pod takes, however short the soak time is.
const LeastTime = trafficGrace + minErrorSpan

// SoakOf returns the time for which the pods of a wave are compared. A wave that lasts until its promotion has no soak time of its own.
func SoakOf(waveSoak time.Duration) time.Duration { return cmp.Or(waveSoak, 2*time.Minute) }

// State is all that the planner knows of a comparison.
type State uint8

// These are the states.
const (
	Ignored   State = iota // the host does not compare its pod
	Pending                // the pod has not been observed for long enough
	Unnoticed              // no signal shows an anomaly that can hold, which does not prove that the daemon works
	Anomalous
)

// Verdict is the result of one signal.
type Verdict string

// These are the verdicts. CPU and memory have none, because they change as often with good changes as with bad ones.
const (
	NotCompared Verdict = "NotCompared"
	Normal      Verdict = "Normal"
	Anomaly     Verdict = "Anomaly"
)

// Signal is one quantity of both pods. A value is nil if it is unknown.
type Signal struct {
	Old     *float64 `json:"old,omitempty"`
	New     *float64 `json:"new,omitempty"`
	Verdict Verdict  `json:"verdict,omitempty"`
	Message string   `json:"message,omitempty"`
	// WarnsOnly is set for an anomaly that cannot hold an update. Brief says in a few words what the new pod does, such as "sends 93 % less".
	WarnsOnly bool   `json:"warnsOnly,omitempty"`
	Brief     string `json:"brief,omitempty"`
}

func (s Signal) canHold() bool { return s.Verdict == Anomaly && !s.WarnsOnly }

func (s Signal) with(v Verdict, message string) Signal {
	return Signal{Old: s.Old, New: s.New, Verdict: v, Message: message}
}

func (s Signal) withAnomaly(message, brief string) Signal {
	s = s.with(Anomaly, message)
	s.Brief = brief
	return s
}

// Result is a comparison, and the response of route.Comparison.
type Result struct {
	At      time.Time `json:"at"`
	Pending bool      `json:"pending,omitempty"`
	// End is from when the new pod has been observed for long enough; zero if there is nothing to compare it with.
	End time.Time `json:"end,omitzero"`

	Sent      Signal `json:"sentBytesPerSecond"`
	Errors    Signal `json:"errorLinesPerMinute"`
	Neighbors Signal `json:"neighbors"`
	CPU       Signal `json:"cpuCores"`
	Memory    Signal `json:"memoryBytes"`
	// Pressure is zero unless it is an anomaly.
	Pressure Signal `json:"pressure,omitzero"`
	// FailingNeighbors are the DaemonSets of an anomaly of Neighbors.
	FailingNeighbors []string `json:"failingNeighbors,omitempty"`
	// Lines are the last error lines of a pod with an anomaly.
	Lines []string `json:"lines,omitempty"`
	// RepeatsWarnings is set if the new pod does, unlike the old pod.
	RepeatsWarnings bool `json:"repeatsWarnings,omitempty"`
}

// judged returns the signals that can show an anomaly.
func (r *Result) judged() []*Signal { return []*Signal{&r.Pressure, &r.Sent, &r.Errors, &r.Neighbors} }

// Brief returns that of the first anomaly that can hold an update; "" if there is none.
func (r Result) Brief() string {
	for _, s := range r.judged() {
		if s.canHold() {
			return s.Brief
		}
	}
	return ""
}

// Findings returns the messages of the signals that show an anomaly, including those that only warn.
func (r Result) Findings() (messages []string) {
	for _, s := range r.judged() {
		if s.Verdict == Anomaly {
			messages = append(messages, s.Message)
		}
	}
	return messages
}

// HoldingFindings returns those of the Findings that can hold an update.
func (r Result) HoldingFindings() (messages []string) {
	for _, s := range r.judged() {
		if s.canHold() {
			messages = append(messages, s.Message)
		}
	}
	return messages
}

// State summarizes the result.
func (r Result) State() State {
	switch {
	case len(r.HoldingFindings()) > 0:
		return Anomalous
	case r.Pending, r.At.IsZero():
		return Pending
	}
	return Unnoticed
}

// Activity is what a host has measured of one pod.
type Activity struct {
	Traffic Traffic
	Log     Log
	// CPU is the average since the start of the containers, in cores. Memory is the working set, in bytes.
	CPU, Memory *float64 `json:",omitempty"`
}

// Input has the arguments of Compare.
type Input struct {
	Old, New Activity
	// NoBaseline is why Old says nothing about a pod that works; "" if it does.
	NoBaseline string
	// Began is when the change reached the host, and Started when the new pod became available. Observed is when its measurement began.
	Began, Started, Observed time.Time
	Soak                     time.Duration
	Neighbors                []Neighbor
	// IsReturn is set if the new pod's revision has run on all hosts before. The old pod may then be the one that was wrong.
	IsReturn bool
	// Pressure is the result of JudgePressure.
	Pressure Signal
}

// Compare judges the new pod.
func Compare(in Input, now time.Time) Result {
	window := min(max(in.Soak-trafficGrace, minErrorSpan), maxWindow)
	recent := in.New.Traffic.since(in.Started.Add(trafficGrace)).since(now.Add(-window))
	r := Result{
		At:     now,
		Errors: compareLogs(in.Old.Log, in.New.Log.since(in.Started.Add(logGrace))),
		CPU:    Signal{Old: in.Old.CPU, New: in.New.CPU},
		Memory: Signal{Old: in.Old.Memory, New: in.New.Memory},
	}
	r.RepeatsWarnings = r.Errors.WarnsOnly || warnsSlowly(in.Old.Log, in.New.Log, in.Started.Add(logGrace))
	r.Sent = compareTraffic(in.Old.Traffic, recent, r.minSentShare())
	if r.RepeatsWarnings && r.Sent.Verdict == Anomaly {
		r.Sent.Message += ", and repeats warnings"
	}
	r.Neighbors, r.FailingNeighbors = judgeNeighbors(in.Neighbors, in.Began, now)
	if in.NoBaseline != "" {
		r.Sent, r.Errors = r.Sent.with(NotCompared, in.NoBaseline), r.Errors.with(NotCompared, in.NoBaseline)
	} else {
		began := instant.Max(in.Started.Add(trafficGrace), in.Observed)
		r.End = began.Add(max(window-Interval, minErrorSpan)) // the last measurement precedes the end of the soak time
		r.Pending = now.Before(r.End)
	}
	r.Pending = r.Pending || len(awaitedNeighbors(in.Neighbors, in.Began, now)) > 0
	if in.IsReturn {
		r.excuseReturn()
	}
	r.Pressure = in.Pressure // it does not depend on the old pod, so a return does not excuse it
	if len(r.Findings()) > 0 {
		r.Lines = in.New.Log.LastErrors
	}
	return r
}

// minSentShare returns how much of the old pod's bytes the new pod must send. Repeated warnings and fewer bytes are both weak signs, but
// together they are evidence.
func (r Result) minSentShare() float64 {
	if r.RepeatsWarnings {
		return reducedShare
	}
	return 1.0 / trafficFactor
}

// excuseReturn lets a return to an earlier revision be held only if it sends nothing, as when its backend no longer exists.
func (r *Result) excuseReturn() {
	for _, s := range r.judged() {
		s.WarnsOnly = s.Verdict == Anomaly
	}
	hasSent := r.Sent.New != nil && *r.Sent.New > 0
	oldHasSent := r.Sent.Old != nil && *r.Sent.Old > 0
	if hasSent || !oldHasSent {
		r.Pending = false
		return
	}
	r.Sent.WarnsOnly = false
}

// problemOf returns why a signal could not be measured for one of the pods; "" if it could.
func problemOf(old, current string) string {
	if old != "" {
		old = "old pod: " + old
	}
	return cmp.Or(current, old)
}

const (
	oldTooShort = "picketd has not observed the old pod for long enough"
	newTooShort = "picketd has not observed the new pod for long enough yet"
)
