package wavecheck

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/picketd/picket/internal/shortlist"
)

// These are the reasons of the condition RolloutBlocked.
const (
	ReasonFailed    = "CheckFailed"    // the revision has failed
	ReasonNotPassed = "CheckNotPassed" // the soak time is over, and the wave waits for its check
)

const (
	// Interval is the time between two rounds of queries, and MaxHosts how many hosts one round checks.
	Interval = 30 * time.Second
	MaxHosts = 20
	// MaxFailures is the number of consecutive failed rounds that fail a revision.
	MaxFailures = 3
	// failureShare: after the first wave, one in this many hosts has to fail.
	failureShare = 10
)

// Outcome is the result of the query for a host, or of a round.
type Outcome string

// These are the outcomes.
const (
	Passed  Outcome = "Passed"
	Failed  Outcome = "Failed"
	Unknown Outcome = "Unknown" // an error, NaN or no data
	Outage  Outcome = "Outage"  // hosts that are not updated fail too; only a round has this outcome
)

// Result is the result of the query for one host.
type Result struct {
	Host    string  `json:"host"`
	Outcome Outcome `json:"outcome"`
	// Value is the sample that decides, as Prometheus formats it. Message is an error or a warning.
	Value   string `json:"value,omitempty"`
	Message string `json:"message,omitempty"`
	// Error is set if the query has failed, so that the host may have data.
	Error bool `json:"error,omitempty"`
}

// String returns a text such as "host-01: Failed, value 0".
func (r Result) String() string {
	text := r.Host + ": " + string(r.Outcome)
	if r.Value != "" {
		text += ", value " + r.Value
	}
	if r.Message != "" {
		text += " (" + r.Message + ")"
	}
	return text
}

// ResultOf judges the samples of a host. It passes if there are samples, and all are nonzero numbers.
func ResultOf(host string, samples []float64) Result {
	r := Result{Host: host, Outcome: Unknown, Message: "no data"}
	for i, v := range samples {
		switch value := strconv.FormatFloat(v, 'g', -1, 64); {
		case v == 0:
			return Result{Host: host, Outcome: Failed, Value: "0"}
		case math.IsNaN(v):
			r = Result{Host: host, Outcome: Unknown, Value: value, Message: "the value is NaN"}
		case i == 0:
			r = Result{Host: host, Outcome: Passed, Value: value}
		}
	}
	return r
}

// Round is the result of the query for the hosts of a wave.
type Round struct {
	At      time.Time `json:"at,omitzero"` // when it began
	Outcome Outcome   `json:"outcome"`
	Message string    `json:"message"`
	Hosts   []Result  `json:"hosts,omitempty"`
}

// Summarize returns the round with these results. err is why Prometheus could not run the query at all.
func Summarize(at time.Time, results []Result, err error) Round {
	r := Round{At: at, Outcome: Unknown, Hosts: results}
	switch failed, unknown := filter(results, Failed), filter(results, Unknown); {
	case err != nil:
		r.Message = "the check has no result: " + err.Error()
	case len(failed) > 0:
		r.Outcome, r.Message = Failed, "the check fails on "+named(failed)
	case len(unknown) > 0:
		r.Message = "the check has no result on " + named(unknown) + ": " + unknown[0].Message
	case len(results) == 0:
		r.Outcome, r.Message = Passed, "there is no pod to check"
	default:
		r.Outcome, r.Message = Passed, "the check passes on "+named(results)
	}
	return r
}

// Blames reports whether enough hosts fail for the round to count against the revision. settled reports whether a host has run its pod for
// so long that the query cannot see the previous pod.
func (r Round) Blames(firstWave bool, settled func(host string) bool) bool {
	failures := 0
	for _, h := range filter(r.Hosts, Failed) {
		if settled(h.Host) {
			failures++
		}
	}
	return failures > 0 && (firstWave || failures*failureShare >= len(r.Hosts))
}

// Against compares a failed round with the results of hosts that are not updated. One failure among several hosts is no outage.
func (r Round) Against(old []Result, err error) Round {
	if i := slices.IndexFunc(old, func(h Result) bool { return h.Error }); i >= 0 {
		err = errors.New(old[i].Message)
	}
	switch failed := filter(old, Failed); {
	case err != nil:
		r.Outcome, r.Message = Unknown, fmt.Sprintf("%s, but has no result on the hosts that are not updated: %v", r.Message, err)
	case len(failed) > 0 && len(failed) >= min(len(old), 2) && len(failed)*failureShare >= len(old):
		r.Outcome, r.Message = Outage, r.Message+", but also on hosts that are not updated ("+named(failed)+"), so the update may not be the cause"
	}
	return r
}

func filter(results []Result, outcome Outcome) (matching []Result) {
	for _, r := range results {
		if r.Outcome == outcome {
			matching = append(matching, r)
		}
	}
	return matching
}

func named(results []Result) string {
	names := make([]string, len(results))
	for i, r := range results {
		names[i] = r.Host
	}
	return shortlist.Sentence.Join(names, 3)
}
