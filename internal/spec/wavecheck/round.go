package wavecheck

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/picketd/picket/internal/text/shortlist"
)

const (
	// Interval is how often a door judges a wave, and the longest time between two rounds. EarlyInterval applies while Round.Early is set.
	Interval      = 30 * time.Second
	EarlyInterval = 5 * time.Second
	// MaxHosts is how many hosts one round checks.
	MaxHosts = 20
)

// Outcome is the result of the query for a host, or of a round.
type Outcome string

// These are the outcomes.
const (
	Passed     Outcome = "Passed"
	Failed     Outcome = "Failed"
	Unknown    Outcome = "Unknown"    // an error, NaN, no data, or no samples of the pod itself
	Recovering Outcome = "Recovering" // the query passes, but a round has failed within half the soak time
	Outage     Outcome = "Outage"     // hosts that are not updated fail too; only a round has this outcome
)

// Result is the result of the query for one host.
type Result struct {
	Host    string  `json:"host"`
	Outcome Outcome `json:"outcome"`
	// Value is the sample that decides, as Prometheus formats it. Message is an error or a warning.
	Value   string `json:"value,omitempty"`
	Message string `json:"message,omitempty"`
	// Cause has the values of CauseLabel of the samples that are 0.
	Cause string `json:"cause,omitempty"`
	// Error is set if the query has failed, so that the host may have data.
	Error bool `json:"error,omitempty"`
	// Disruptions counts against picket.io/max-restarts. FailedRuns of them are runs of failed rounds; the host has counted the others.
	Disruptions int `json:"disruptions,omitempty"`
	FailedRuns  int `json:"failedRuns,omitempty"`
	// Failing is set if the host has failed steadily or too often, and so counts against the revision.
	Failing bool `json:"failing,omitempty"`
	// FailedAt is when the query began to fail steadily, or when it last failed for a host that recovers. That host must pass until Until.
	FailedAt time.Time `json:"failedAt,omitzero"`
	Until    time.Time `json:"until,omitzero"`
}

// DescribeDisruptions returns a text such as "3 disruptions, 2 from failed checks".
func (r Result) DescribeDisruptions() string {
	text := fmt.Sprintf("%d disruptions", r.Disruptions)
	if r.Disruptions == 1 {
		text = "1 disruption"
	}
	if r.FailedRuns > 0 {
		text += fmt.Sprintf(", %d from failed checks", r.FailedRuns)
	}
	return text
}

// String returns a text such as "host-01: Failed, value 0".
func (r Result) String() string {
	text := r.Host + ": " + string(r.Outcome)
	if r.Value != "" {
		text += ", value " + r.Value
	}
	if r.FailedRuns > 0 && !r.Failing { // the message of a failing host has the count
		text += ", " + r.DescribeDisruptions()
	}
	if r.Message != "" {
		text += " (" + r.Message + ")"
	}
	return r.withCause(text)
}

func (r Result) withCause(text string) string {
	if r.Cause == "" {
		return text
	}
	return text + ": " + r.Cause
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
	// Early is set while the pods are so new that the door expects their first result soon.
	Early bool `json:"early,omitempty"`
	// Skipped is set if the round has passed without a query: see ErrSkipped.
	Skipped bool `json:"skipped,omitempty"`
	// FailsRevision is set if enough hosts are failing.
	FailsRevision bool `json:"-"`
	// SilentSince is when a series of rounds began in which a canary had no samples, although Prometheus worked. It only delays a failure.
	SilentSince time.Time `json:"-"`
}

// Summarize returns the round with these results. err is why Prometheus could not run the query at all.
func Summarize(at time.Time, results []Result, err error) Round {
	r := Round{At: at, Outcome: Unknown, Hosts: results}
	failed, unknown, recovering := filter(results, Failed), filter(results, Unknown), filter(results, Recovering)
	switch {
	case errors.Is(err, ErrSkipped):
		r.Outcome, r.Message, r.Skipped = Passed, err.Error(), true
	case err != nil:
		r.Message = "the check has no result: " + err.Error()
	case len(failed) > 0:
		r.Outcome, r.Message = Failed, failed[0].withCause("the check fails on "+named(failed))
	case len(unknown) > 0:
		r.Message = "the check has no result on " + named(unknown) + ": " + unknown[0].Message
	case len(recovering) > 0:
		r.Outcome, r.Message = Recovering, "the check has failed recently on "+named(recovering)+": "+recovering[0].Message
	case len(results) == 0:
		r.Outcome, r.Message = Passed, "there is no pod to check"
	default:
		r.Outcome, r.Message = Passed, "the check passes on "+named(results)
	}
	return r
}

// withoutOldResults returns a failed round for which the hosts that are not updated could not be checked.
func (r Round) withoutOldResults(err error) Round {
	r.Outcome, r.Message = Unknown, fmt.Sprintf("%s, but has no result on the hosts that are not updated: %v", r.Message, err)
	return r
}

// withOutage returns a failed round in which hosts that are not updated have also failed.
func (r Round) withOutage(also []Result) Round {
	r.Outcome, r.Message = Outage, r.Message+", but also on hosts that are not updated ("+named(also)+"), so the update may not be the cause"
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
