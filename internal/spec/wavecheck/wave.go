package wavecheck

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/picketd/picket/internal/spec/failureshare"
)

// This file judges a wave from what Prometheus has stored. A door remembers nothing, so a restarted door agrees with the other doors.

const (
	// Lookback is how long Prometheus returns a sample by default.
	Lookback = 5 * time.Minute
	// FirstScrape is how long a new pod may need for its first sample, with Prometheus' default scrape interval and timeout.
	FirstScrape = 75 * time.Second
	// steadyFailure is the time from the first to the last round of a run that fails a host by itself.
	steadyFailure = 2 * Interval
	// roundsPerSoak is the least number of rounds in a soak time, unless they would be less than a second apart.
	roundsPerSoak = 20
)

// Question is what a door asks about a pod, besides the present result of the query.
type Question struct {
	Target
	Started time.Time // only later samples are the pod's own; zero if that does not matter
	From    time.Time // the first round to read; zero for none
}

// Answer is what Prometheus has for a Question.
type Answer struct {
	Result
	Failures []time.Time // the failed rounds, oldest first
	Fresh    bool        // a selector has a recent sample from after the pod's start
	Stale    string      // a selector that has recent samples, but none since the pod started
	Earlier  bool        // a selector had samples before, of this pod or the one before it; only valid if none is fresh
}

// Pod is an available pod of the wave.
type Pod struct {
	Target
	Began       time.Time // when the host's attempt began
	Started     time.Time // see Question
	Ready       time.Time // when the pod last became ready
	Available   time.Time // when the pod last became available
	Disruptions int       // those that the host has counted
}

// Wave is an open wave that must pass its check.
type Wave struct {
	First bool
	Soak  time.Duration
	Hold  bool
	// Alone is set if no selected host lacks the update, so the wave's pods are all that there are.
	Alone bool
	// MaxRestarts is how many disruptions a host may have. With Hold, the limit applies only if MaxRestartsSet is true.
	MaxRestarts    int
	MaxRestartsSet bool
	// MaxSilence is how long after its soak time a canary may lack samples; 0 is for ever. SilentSince is that of the previous Round.
	MaxSilence  time.Duration
	SilentSince time.Time

	Replaced []Pod
	// Kept are the wave's unchanged pods. They must pass, because they may have a change of an earlier revision that the later waves lack.
	// Their failure says nothing against this revision.
	Kept []Pod
	Old  []Target // the update has not reached them
}

// Pods returns the pods that must pass.
func (w Wave) Pods() []Pod { return slices.Concat(w.Replaced, w.Kept) }

// Step returns the time between two rounds.
func (w Wave) Step() time.Duration {
	if w.Hold {
		return Interval
	}
	return min(max(w.Soak/roundsPerSoak, time.Second), Interval).Truncate(time.Second)
}

// half is how long the rounds of a new pod do not count, because the query may still see the old pod. It is also how long they must pass.
func (w Wave) half() time.Duration {
	if w.Hold {
		return Lookback
	}
	return w.Soak / 2
}

// Judge returns the present round. ask returns one answer for each question, or why Prometheus cannot run the query at all.
func (w Wave) Judge(now time.Time, ask func([]Question) ([]Answer, error)) Round {
	pods := w.Pods()
	questions := make([]Question, len(pods))
	for i, p := range pods {
		questions[i] = Question{Target: p.Target, Started: p.Started, From: p.Began.Add(w.half())}
	}
	answers, err := ask(questions)
	if err != nil {
		return Summarize(now, nil, err)
	}
	old := w.askOld(now, answers, ask)
	results, early := make([]Result, len(pods)), false
	for i, p := range pods {
		results[i] = w.judgePod(now, p, answers[i], old)
		lacksSamples := results[i].Outcome == Unknown && !results[i].Error
		early = early || (lacksSamples && now.Before(p.Started.Add(FirstScrape)))
	}
	silentSince := w.failSilent(now, answers, results, ask)
	round := w.summarize(now, results, old)
	round.SilentSince = silentSince
	round.Early = early && round.Outcome == Unknown
	return round
}

// failSilent fails the results of the canaries that have no samples after MaxSilence, and returns Round.SilentSince. If the old pods have
// none either, Prometheus is the cause. After such a time, it may scrape the canaries last.
func (w Wave) failSilent(now time.Time, answers []Answer, results []Result, ask func([]Question) ([]Answer, error)) (since time.Time) {
	if w.MaxSilence == 0 || !w.First || w.Hold {
		return since
	}
	var silent []int
	for i := range w.Replaced { // they are the first of Pods
		lacksSamples := results[i].Outcome == Unknown && !results[i].Error && !answers[i].Fresh
		hadSamples := answers[i].Earlier || answers[i].hasOnlyOldSamples()
		wasNeverScraped := w.Alone && !hadSamples // its own old pod is the only evidence
		if lacksSamples && !wasNeverScraped {
			silent = append(silent, i)
		}
	}
	if len(silent) == 0 || !w.hasScrapedOldPods(now, ask) {
		return since
	}
	since = cmp.Or(w.SilentSince, now)
	for _, i := range silent {
		if r := &results[i]; now.Sub(since) >= FirstScrape && now.Sub(w.Replaced[i].Began) >= w.Soak+w.MaxSilence {
			r.Outcome, r.Value, r.Failing = Failed, "no samples", true
			r.Message = "the pod has no samples after its soak time and the progress deadline"
		}
	}
	return since
}

// hasScrapedOldPods reports whether an old pod has a recent sample, or there are no old pods.
func (w Wave) hasScrapedOldPods(now time.Time, ask func([]Question) ([]Answer, error)) bool {
	if len(w.Old) == 0 {
		return true
	}
	questions := make([]Question, len(w.Old))
	for i, target := range w.Old {
		questions[i] = Question{Target: target, Started: now.Add(-FirstScrape)}
	}
	answers, err := ask(questions)
	return err == nil && slices.ContainsFunc(answers, func(a Answer) bool { return a.Fresh })
}

// summarize returns the round with these results. A later wave does not wait for failing hosts while they are too few to fail it.
func (w Wave) summarize(now time.Time, results []Result, old oldPods) Round {
	var failing, others []Result
	for _, r := range results {
		if r.Failing {
			failing = append(failing, r)
		} else {
			others = append(others, r)
		}
	}
	isEnough := w.First || failureshare.HaltsUpdate(len(failing), len(w.Replaced))
	if len(failing) > 0 && isEnough {
		message := failing[0].withCause("the check fails on " + named(failing) + ": " + failing[0].Message)
		return Round{At: now, Outcome: Failed, Message: message, Hosts: results, FailsRevision: true}
	}
	r := Summarize(now, others, nil)
	r.Hosts = results
	switch also := old.outageAt(now); {
	case r.Outcome == Failed && old.err != nil:
		return r.withoutOldResults(old.err)
	case r.Outcome == Failed && len(also) > 0:
		return r.withOutage(also)
	case len(failing) > 0:
		r.Message += "; too few hosts fail to halt the wave: " + named(failing)
	}
	return r
}

// judgePod returns the result of a pod. It passes only on samples of its own, and only if no round has failed for half the soak time.
func (w Wave) judgePod(now time.Time, p Pod, a Answer, old oldPods) Result {
	r := a.Result
	r.Disruptions = p.Disruptions
	if doubt := doubt(a, old); doubt != "" {
		r.Outcome, r.Value, r.Cause, r.Message = Unknown, "", "", doubt
	}
	mayBeEarly := w.MaxSilence > 0 && len(w.Old) == 0 && now.Before(p.Started.Add(FirstScrape)) // as with a new protected DaemonSet
	if mayBeEarly && r.Outcome == Passed && !a.Fresh {
		r.Outcome, r.Value, r.Message = Unknown, "", "the pod has no samples yet, and no old pod shows whether it should have some"
	}
	if r.Error || a.hasOnlyOldSamples() {
		return r
	}
	t := w.tally(now, p, a.Failures, old)
	r.FailedRuns, r.Disruptions = t.runs, t.runs+t.own
	mayFail := old.err == nil && slices.Contains(w.Replaced, p)
	limited := t.runs > 0 && (!w.Hold || w.MaxRestartsSet)
	var verdict string
	switch until := t.lastFailure.Add(w.half()); {
	case mayFail && !t.steadySince.IsZero():
		r.FailedAt = t.steadySince
		verdict = fmt.Sprintf("the query returned 0 for %s or longer, from %s", steadyFailure, formatTime(r.FailedAt))
	case mayFail && limited && r.Disruptions > w.MaxRestarts:
		verdict = fmt.Sprintf("the query returned 0 again and again: %s, and picket.io/max-restarts is %d", r.DescribeDisruptions(), w.MaxRestarts)
	case r.Outcome == Passed && now.Before(until):
		r.Outcome, r.FailedAt, r.Until = Recovering, t.lastFailure, until
		r.Message = fmt.Sprintf("the query returned 0 at %s, and must pass until %s", formatTime(r.FailedAt), formatTime(r.Until))
	}
	if verdict != "" {
		r.Outcome, r.Value, r.Message, r.Failing = Failed, "0", verdict, true
	}
	return r
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }

func (a Answer) hasOnlyOldSamples() bool { return !a.Fresh && a.Stale != "" }

// doubt returns why the present value says nothing about the pod, or "". A query may fail a pod for having no samples.
func doubt(a Answer, old oldPods) string {
	switch {
	case a.Outcome == Passed && a.Stale != "", a.Outcome == Failed && a.hasOnlyOldSamples():
		return a.Stale + " has only samples from before the pod started"
	case a.Outcome != Passed || a.Fresh:
		return ""
	case a.Earlier || slices.ContainsFunc(old.answers, func(a Answer) bool { return a.Fresh }):
		return "the pod is silent: it has no recent samples, although this host had some, or the old pods have some"
	case old.err != nil:
		return "the pod has no samples, and the hosts that are not updated have no result: " + old.err.Error()
	}
	return ""
}

// oldPods is what Prometheus has for the hosts that are not updated.
type oldPods struct {
	answers []Answer
	err     error
	step    time.Duration
}

// askOld asks about the old pods, if an updated pod has failed rounds or no samples.
func (w Wave) askOld(now time.Time, updated []Answer, ask func([]Question) ([]Answer, error)) oldPods {
	old := oldPods{step: w.Step()}
	var q Question
	for _, a := range updated {
		if len(a.Failures) > 0 && (q.From.IsZero() || a.Failures[0].Before(q.From)) {
			q.From = a.Failures[0].Add(-old.step)
		}
		if a.Outcome == Passed && !a.Fresh {
			q.Started = now.Add(-Lookback)
		}
	}
	if q == (Question{}) || len(w.Old) == 0 {
		return old
	}
	questions := make([]Question, len(w.Old))
	for i, target := range w.Old {
		questions[i] = Question{Target: target, Started: q.Started, From: q.From}
	}
	old.answers, old.err = ask(questions)
	if i := slices.IndexFunc(old.answers, func(a Answer) bool { return a.Error }); i >= 0 {
		old.err = errors.New(old.answers[i].Message)
	}
	return old
}

// outageAt returns the old pods that fail within one round of a time, if they are enough for an outage.
func (o oldPods) outageAt(t time.Time) (failed []Result) {
	for _, a := range o.answers {
		i, _ := slices.BinarySearchFunc(a.Failures, t.Add(-o.step), time.Time.Compare)
		if i < len(a.Failures) && !a.Failures[i].After(t.Add(o.step)) {
			failed = append(failed, a.Result)
		}
	}
	if !failureshare.IsOutage(len(failed), len(o.answers)) {
		return nil
	}
	return failed
}
