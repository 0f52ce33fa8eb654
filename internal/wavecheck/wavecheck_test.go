package wavecheck

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"
)

func TestValidate(t *testing.T) {
	for query, want := range map[string]string{
		`rate(errors{node="$(NODE)"}[2m]) == bool 0`:            "",
		"up{pod='$(POD)', a=\"(\\\"\"} # it's $(X) (\n> bool 0": "",
		`up{node=$(NODE)}`:                "1:9: a variable must be inside a string",
		"up{\n node=\"$(HOST)\"}":         "2:8: $(HOST) is not a variable",
		`up{node="$(NODE)}`:               "1:9: the string has no closing quote",
		`rate(up{node="$(NODE)"}[2m] > 0`: "1:5: the bracket is not closed",
		`rate(up{node="$(NODE)")`:         "1:23: unexpected )",
		`up{namespace="$(NAMESPACE)"}`:    "selects one host",
		``:                                "selects one host",
	} {
		if err := Validate(query); (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: got %v, want %q", query, err, want)
		}
	}
}

func TestExpandEscapesNames(t *testing.T) {
	target := Target{Host: "a.lan", Namespace: "n", Pod: `p"} or 1 \`}
	for query, want := range map[string]string{
		`up{node="$(NODE)",ns='$(NAMESPACE)'}`:   `up{node="a.lan",ns='n'}`,
		`up{instance=~"$(NODE):.*",n="$(NODE)"}`: `up{instance=~"a\\.lan:.*",n="a.lan"}`,
		"up{instance!~ `$(NODE)`} # $(POD)":      "up{instance!~ `a\\.lan`} # $(POD)",
		`up{pod="$(POD)"}`:                       `up{pod="p\"} or 1 \\"}`,
	} {
		if got := Expand(query, target); got != want {
			t.Errorf("%s: got %s, want %s", query, got, want)
		}
	}
}

func TestResultOf(t *testing.T) {
	nan := math.NaN()
	for want, cases := range map[Outcome][][]float64{
		Passed:  {{1}, {-2, 0.5}, {math.Inf(1)}},
		Failed:  {{0}, {1, 0}, {nan, 0}},
		Unknown: {nil, {nan}, {1, nan}, {nan, 1}},
	} {
		for _, samples := range cases {
			if got := ResultOf("a", samples); got.Outcome != want {
				t.Errorf("%v: got %+v, want %s", samples, got, want)
			}
		}
	}
}

func TestBlame(t *testing.T) {
	hosts := func(failed, all int) (results []Result) {
		for i := range all {
			results = append(results, ResultOf(fmt.Sprint(i), []float64{float64(max(0, i-failed+1))}))
		}
		return results
	}
	settled := func(string) bool { return true }
	one, two := Summarize(time.Time{}, hosts(1, 20), nil), Summarize(time.Time{}, hosts(2, 20), nil)
	if !one.Blames(true, settled) || one.Blames(false, settled) || !two.Blames(false, settled) || one.Outcome != Failed {
		t.Error("one host must be enough in the first wave, and a tenth later; no failure may pass")
	}
	if two.Blames(true, func(string) bool { return false }) {
		t.Error("hosts count although the query may see their previous pods")
	}
	for _, tt := range []struct {
		old  []Result
		err  error
		want Outcome
	}{
		{nil, nil, Failed},
		{hosts(1, 3), nil, Failed},
		{hosts(2, 20), nil, Outage},
		{hosts(1, 1), nil, Outage},
		{[]Result{ResultOf("a", nil)}, nil, Failed},
		{nil, errors.New("refused"), Unknown},
		{[]Result{{Outcome: Unknown, Error: true}}, nil, Unknown},
	} {
		if got := two.Against(tt.old, tt.err); got.Outcome != tt.want {
			t.Errorf("against %v, %v: got %s, want %s", tt.old, tt.err, got.Outcome, tt.want)
		}
	}
}
