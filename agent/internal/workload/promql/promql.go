// Package promql runs the query of a wave's check on Prometheus. Every answer is input: its size is limited, and its texts are cleaned.
package promql

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	v1 "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/common/config"
	"github.com/prometheus/common/model"
	"golang.org/x/sync/errgroup"

	"github.com/picketd/picket/internal/spec/wavecheck"
	"github.com/picketd/picket/internal/sys/outbound"
)

const (
	// timeout applies to all queries for one list of questions.
	timeout  = 12 * time.Second
	parallel = 5
	// maxRounds is how many rounds of a host are read. Prometheus refuses more than 11,000.
	maxRounds = 10000
	// futureMargin is longer than the queries of one round take.
	futureMargin = 4 * timeout
	// maxAge is how far back the samples of a pod are searched.
	maxAge = 24 * time.Hour
)

// Client has the settings for Prometheus. It is safe for concurrent use.
type Client struct {
	Host       string // this host, for messages
	URL        string
	HTTPConfig string                 // a file, which is read for each call
	Dial       config.DialContextFunc // nil is TCP
	Outbound   outbound.Host          // the proxy, unless HTTPConfig sets one
}

// Run returns the present result for each target. It returns an error if Prometheus cannot be asked, or refuses the query.
func (c Client) Run(ctx context.Context, query string, targets []wavecheck.Target) ([]wavecheck.Result, error) {
	questions := make([]wavecheck.Question, len(targets))
	for i, target := range targets {
		questions[i].Target = target
	}
	answers, err := c.Asker(ctx, query, time.Time{}, 0)(questions)
	var results []wavecheck.Result
	for _, a := range answers {
		results = append(results, a.Result)
	}
	return results, err
}

// Asker returns the function that wavecheck.Wave.Judge needs. now is the present time by the clock of the questions and answers, which
// need not agree with Prometheus' clock. All calls describe the same moment, and rounds that are step apart.
func (c Client) Asker(ctx context.Context, query string, now time.Time, step time.Duration) func([]wavecheck.Question) ([]wavecheck.Answer, error) {
	r := reader{query: query, now: now, step: step}
	return func(questions []wavecheck.Question) ([]wavecheck.Answer, error) {
		conn, err := c.connect()
		if err != nil {
			return nil, err
		}
		defer conn.http.CloseIdleConnections()
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		r.api = v1.NewAPI(conn)
		if err := r.begin(ctx); err != nil {
			return nil, errors.New(c.describe(err))
		}
		answers := make([]wavecheck.Answer, len(questions))
		var group errgroup.Group
		group.SetLimit(parallel)
		for i, q := range questions {
			group.Go(func() error {
				a, err := r.answer(ctx, q)
				if err != nil {
					a = wavecheck.Answer{Result: wavecheck.Result{Host: q.Host, Outcome: wavecheck.Unknown, Message: c.describe(err), Error: true}}
				}
				answers[i] = a
				return nil
			})
		}
		return answers, group.Wait()
	}
}

// reader reads what Prometheus has for a query at one moment.
type reader struct {
	api   v1.API
	query string
	step  time.Duration
	// now is the moment by the caller's clock, and at by Prometheus' clock.
	now, at time.Time
}

// begin validates the query and reads Prometheus' clock, unless that was done.
func (r *reader) begin(ctx context.Context) error {
	if !r.at.IsZero() {
		return nil
	}
	// With its variables, the query is valid and matches nothing. The position of an error is then that in the annotation.
	if _, _, err := r.instant(ctx, r.query); err != nil {
		return err
	}
	value, _, err := r.instant(ctx, "time()")
	if err != nil {
		return err
	}
	switch value := value.(type) {
	case *model.Scalar:
		r.at = value.Timestamp.Time()
	case model.Vector: // VictoriaMetrics has no scalars
		if len(value) > 0 {
			r.at = value[0].Timestamp.Time()
		}
	}
	if r.at.IsZero() {
		return errors.New("the query time() has no result")
	}
	return nil
}

// instant runs a query, and returns its value and the hints about it.
func (r *reader) instant(ctx context.Context, query string) (value model.Value, hints string, err error) {
	value, warnings, _, err := r.api.Query(ctx, query, r.at)
	if err != nil {
		return nil, "", err
	}
	return value, strings.Join(warnings, "; "), checkWhole(warnings)
}

// checkWhole returns an error if a warning is not one of Prometheus' hints about the query, because samples may then be missing.
func checkWhole(warnings v1.Warnings) error {
	for _, warning := range warnings {
		if !strings.HasPrefix(warning, "PromQL") {
			return fmt.Errorf("%w: %s", errPartial, warning)
		}
	}
	return nil
}

func (r *reader) answer(ctx context.Context, q wavecheck.Question) (a wavecheck.Answer, err error) {
	query := wavecheck.Expand(r.query, q.Target)
	value, hints, err := r.instant(ctx, query)
	if err != nil {
		return a, err
	}
	samples, err := samplesOf(value)
	if err != nil {
		return a, err
	}
	a.Result = wavecheck.ResultOf(q.Host, samples)
	a.Cause = causeOf(value)
	if a.Message == "" {
		a.Message = clean(hints)
	}
	if !q.Started.IsZero() {
		if err := r.readPresence(ctx, q, &a); err != nil {
			return a, err
		}
	}
	if q.From.IsZero() || q.From.After(r.now) {
		return a, nil
	}
	if value.Type() == model.ValVector { // one series with only the failed rounds, however many series the query has
		query = "min((" + query + "\n) == 0)" // the query may end in a comment
	}
	a.Failures, err = r.failedRounds(ctx, query, q.From)
	if a.Outcome == wavecheck.Failed {
		a.Failures = append(a.Failures, r.now)
	}
	return a, err
}

func samplesOf(value model.Value) (samples []float64, err error) {
	switch value := value.(type) {
	case *model.Scalar:
		return []float64{float64(value.Value)}, nil
	case model.Vector:
		for _, s := range value {
			if s.Histogram != nil {
				s.Value = model.SampleValue(math.NaN())
			}
			samples = append(samples, float64(s.Value))
		}
		return samples, nil
	}
	return nil, errResultType
}

// causeOf returns what the query says about its samples that are 0, in the order of the answer.
func causeOf(value model.Value) string {
	vector, _ := value.(model.Vector)
	var causes []string
	for _, s := range vector {
		cause := string(s.Metric[wavecheck.CauseLabel])
		isZero := s.Value == 0 && s.Histogram == nil
		if isZero && cause != "" && !slices.Contains(causes, cause) {
			causes = append(causes, cause)
		}
	}
	return clean(strings.Join(causes, "; "))
}

// failedRounds returns the rounds since a time in which the query returned 0. Rounds are multiples of the step, and so the same for all doors.
func (r *reader) failedRounds(ctx context.Context, query string, from time.Time) (failures []time.Time, err error) {
	span := min(r.now.Sub(from), maxRounds*r.step)
	step := r.step.Milliseconds()
	start := time.UnixMilli((r.at.Add(-span).UnixMilli() + step - 1) / step * step)
	if start.After(r.at) {
		return nil, nil
	}
	// An old VictoriaMetrics ignores latency_offset. It repeats an older value in the last 30 seconds, unless the range ends in the future.
	end := r.at.Add(futureMargin + 2*r.step)
	value, warnings, _, err := r.api.QueryRange(ctx, query, v1.Range{Start: start, End: end, Step: r.step})
	if err != nil {
		return nil, err
	}
	matrix, ok := value.(model.Matrix)
	if !ok || len(matrix) > 1 {
		return nil, errors.New("the answer to a range query is not one series")
	}
	for _, series := range matrix {
		for _, point := range series.Values {
			if point.Value == 0 && !point.Timestamp.Time().After(r.at) {
				failures = append(failures, r.now.Add(point.Timestamp.Time().Sub(r.at)))
			}
		}
	}
	return failures, checkWhole(warnings)
}

// readPresence sets the fields of the answer that tell the pod's samples from those of the pod before it.
func (r *reader) readPresence(ctx context.Context, q wavecheck.Question, a *wavecheck.Answer) (err error) {
	// Unlike count_over_time, last_over_time keeps the metric's name, and so also works for a selector of several metrics.
	has := func(selector string, span time.Duration) bool {
		if err != nil || span < time.Millisecond {
			return false
		}
		var value model.Value
		value, _, err = r.instant(ctx, fmt.Sprintf("count(last_over_time(%s[%dms]))", selector, span.Milliseconds()))
		vector, _ := value.(model.Vector)
		return len(vector) > 0
	}
	age, selectors := r.now.Sub(q.Started), wavecheck.Selectors(r.query)
	a.Fresh = len(selectors) == 0
	for _, s := range selectors {
		switch text := wavecheck.Expand(s.Text, q.Target); {
		case has(text, min(age, reach(s))):
			a.Fresh = true
		case age < reach(s) && has(text, reach(s)):
			a.Stale = clean(text)
		case !a.Fresh && !a.Earlier:
			a.Earlier = has(text, min(age+wavecheck.Lookback, maxAge))
		}
	}
	return err
}

// reach returns how old a sample of the selector can be, and still contribute to the query's result.
func reach(s wavecheck.Selector) time.Duration {
	var sum time.Duration
	for _, text := range s.Ranges {
		if seconds, err := strconv.ParseFloat(text, 64); err == nil {
			sum += time.Duration(seconds * float64(time.Second))
		} else if duration, err := model.ParseDuration(text); err == nil { // Prometheus' experimental expressions get the lookback
			sum += time.Duration(duration)
		}
	}
	return max(sum, wavecheck.Lookback)
}
