// Package promqltest is a Prometheus for tests in virtual time. It evaluates a small part of PromQL over samples, and refuses the rest.
package promqltest

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"time"

	"github.com/prometheus/common/model"
)

// These are Prometheus' defaults.
const (
	lookback  = 5 * time.Minute
	maxPoints = 11000
)

// Sample is a stored value.
type Sample struct {
	At    time.Time
	Value float64
}

// Fault is how an answer goes wrong. The zero Fault is a whole answer.
type Fault struct {
	Status  int  // an HTTP status instead of an answer
	Partial bool // a remote store is down: the host's series is missing, and the answer has a warning
	Hint    bool // the answer is whole, and has a warning about the query's style
}

// Server serves /api/v1/query and /api/v1/query_range. It has one series for each host, under any metric name.
//
// It knows time(), NAME{node="HOST"} with an optional "or vector(N)", "== bool N" or "> bool N", and the door's two wrappers:
// count(last_over_time(SELECTOR[RANGE])) and min((QUERY) == 0).
type Server struct {
	// Last returns the newest sample of a host at or before a time. The answer for a time in the past must not change.
	Last func(node string, at time.Time) (Sample, bool)
	// Fault is optional. node is "" if the query has no selector.
	Fault func(node string) Fault
}

const selector = `\w+\{node="[^"]*"\}`

var (
	nodePattern     = regexp.MustCompile(`node="([^"]*)"`)
	queryPattern    = regexp.MustCompile(`^` + selector + `(?: or vector\((\d+)\)| (==|>) bool (\d+))?$`)
	presencePattern = regexp.MustCompile(`^count\(last_over_time\(` + selector + `\[(\w+)\]\)\)$`)
	failuresPattern = regexp.MustCompile(`^min\(\((.*)\n\) == 0\)$`)
)

// expression returns the value of a query at a time, if it has one.
type expression func(at time.Time) (float64, bool)

func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	query, node := r.FormValue("query"), ""
	if match := nodePattern.FindStringSubmatch(query); match != nil {
		node = match[1]
	}
	var fault Fault
	if s.Fault != nil {
		fault = s.Fault(node)
	}
	if fault.Status != 0 {
		http.Error(w, http.StatusText(fault.Status), fault.Status)
		return
	}
	data, err := evaluate(r, func(at time.Time, reach time.Duration) (float64, bool) {
		if fault.Partial || node == "$(NODE)" {
			return 0, false
		}
		sample, ok := s.Last(node, at)
		return sample.Value, ok && at.Sub(sample.At) < reach
	})
	answer := map[string]any{"status": "success", "data": data}
	w.Header().Set("Content-Type", "application/json")
	switch {
	case err != nil:
		w.WriteHeader(http.StatusBadRequest)
		answer = map[string]any{"status": "error", "errorType": "bad_data", "error": err.Error()}
	case fault.Partial:
		answer["warnings"] = []string{"remote_read: error sending request: connection refused"}
	case fault.Hint:
		answer["warnings"] = []string{"PromQL info: metric might not be a counter"}
	}
	_ = json.NewEncoder(w).Encode(answer) // the client may be gone
}

// series returns the value of the newest sample that is less than reach before a time.
type series func(at time.Time, reach time.Duration) (float64, bool)

func evaluate(r *http.Request, read series) (data any, err error) {
	query := r.FormValue("query")
	if query == "time()" && r.URL.Path == "/api/v1/query" {
		now := model.Now()
		return result("scalar", model.Scalar{Timestamp: now, Value: model.SampleValue(now) / 1000}), nil
	}
	e, err := parse(query, read)
	switch {
	case err != nil:
		return nil, err
	case r.URL.Path == "/api/v1/query":
		return evaluateInstant(r, e)
	case r.URL.Path == "/api/v1/query_range":
		return evaluateRange(r, e)
	}
	return nil, fmt.Errorf("promqltest does not serve %s", r.URL.Path)
}

func result(kind string, value any) any { return map[string]any{"resultType": kind, "result": value} }

func parse(query string, read series) (expression, error) {
	if match := failuresPattern.FindStringSubmatch(query); match != nil {
		inner, err := parse(match[1], read)
		return func(at time.Time) (float64, bool) {
			value, ok := inner(at)
			return 0, ok && value == 0
		}, err
	}
	if match := presencePattern.FindStringSubmatch(query); match != nil {
		reach, err := model.ParseDuration(match[1])
		if err != nil || reach == 0 {
			return nil, errors.New("parse error: duration must be greater than 0")
		}
		return func(at time.Time) (float64, bool) {
			_, ok := read(at, time.Duration(reach))
			return 1, ok
		}, nil
	}
	match := queryPattern.FindStringSubmatch(query)
	if match == nil {
		return nil, fmt.Errorf("parse error: promqltest does not know the query %q", query)
	}
	fallback, operator := match[1], match[2]
	number, _ := strconv.ParseFloat(fallback+match[3], 64) // digits, or nothing
	return func(at time.Time) (float64, bool) {
		switch value, ok := read(at, lookback); {
		case !ok:
			return number, fallback != ""
		case operator == "":
			return value, true
		case operator == "==" && value == number, operator == ">" && value > number:
			return 1, true
		}
		return 0, true
	}, nil
}

func evaluateInstant(r *http.Request, e expression) (any, error) {
	at := model.Now()
	if text := r.FormValue("time"); text != "" {
		milliseconds, err := parseSeconds(text)
		if err != nil {
			return nil, err
		}
		at = milliseconds
	}
	vector := model.Vector{}
	if value, ok := e(at.Time()); ok {
		vector = append(vector, &model.Sample{Metric: model.Metric{}, Timestamp: at, Value: model.SampleValue(value)})
	}
	return result("vector", vector), nil
}

func evaluateRange(r *http.Request, e expression) (any, error) {
	start, startErr := parseSeconds(r.FormValue("start"))
	end, endErr := parseSeconds(r.FormValue("end"))
	step, stepErr := parseSeconds(r.FormValue("step"))
	switch err := errors.Join(startErr, endErr, stepErr); {
	case err != nil:
		return nil, err
	case end < start:
		return nil, errors.New("end timestamp must not be before start time")
	case step <= 0:
		return nil, errors.New("zero or negative query resolution step widths are not accepted")
	case (end-start)/step > maxPoints:
		return nil, errors.New("exceeded maximum resolution of 11,000 points per timeseries")
	}
	stream := &model.SampleStream{Metric: model.Metric{}}
	for at := start; at <= end; at += step {
		if value, ok := e(at.Time()); ok {
			stream.Values = append(stream.Values, model.SamplePair{Timestamp: at, Value: model.SampleValue(value)})
		}
	}
	if len(stream.Values) == 0 {
		return result("matrix", model.Matrix{}), nil
	}
	return result("matrix", model.Matrix{stream}), nil
}

// parseSeconds parses a time or a duration to milliseconds.
func parseSeconds(text string) (model.Time, error) {
	seconds, err := strconv.ParseFloat(text, 64)
	return model.Time(seconds*1000 + 0.5), err
}
