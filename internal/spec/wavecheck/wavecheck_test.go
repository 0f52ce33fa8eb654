package wavecheck

import (
	"fmt"
	"math"
	"strings"
	"testing"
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

func TestIsOptional(t *testing.T) {
	const query = `up{node="$(NODE)"}`
	for text, want := range map[string]bool{
		"# picket:optional\n" + query:      true,
		"# picket:optional \r\n" + query:   true,
		query:                              false,
		"# optional\n" + query:             false,
		"# picket:optional? No.\n" + query: false,
		query + "\n# picket:optional":      false,
	} {
		if got := IsOptional(text); got != want {
			t.Errorf("IsOptional(%q) = %t, want %t", text, got, want)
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

func TestSelectors(t *testing.T) {
	for query, want := range map[string]string{
		`rate(errors{node="$(NODE)"}[2m]) <= bool 0.05 * rate(a:b {pod='$(POD)'} [1h] offset 1m)`: `[{errors{node="$(NODE)"} [2m]} {a:b{pod='$(POD)'} [1h]}]`,
		`up{job="a"} and {__name__=~"a|b{1}",node="$(NODE)"} or on(x) group_left{n="$(NODE)"}`:    `[{{__name__=~"a|b{1}",node="$(NODE)"} []} {{n="$(NODE)"} []}]`,
		`min_over_time((up{node="$(NODE)",a="}[5m]"} > limit)[30m:1m])`:                           `[{up{node="$(NODE)",a="}[5m]"} [30m]}]`,
		"up # was down{node=\"$(NODE)\"}\n{node=\"$(NODE)\"}":                                     `[{up{node="$(NODE)"} []}]`,
		`label_replace(vector(1), "node", "$(NODE)", "", "")`:                                     `[]`,
	} {
		if got := fmt.Sprint(Selectors(query)); got != want {
			t.Errorf("%s: got %s, want %s", query, got, want)
		}
	}
}

func TestMayCompareNaN(t *testing.T) {
	for query, want := range map[string]bool{
		`rate(e[2m]) / rate(r[2m]) < bool 0.05`:         true,
		`1 - e/r >= bool 0.95`:                          true,
		`histogram_quantile(0.9, rate(b[2m])) < bool 1`: true,
		`e <= bool 0.05 * r`:                            false,
		`e / (r > 0) < bool 0.05`:                       false,
		`e / clamp_min(r, 1) < bool 0.05`:               false,
		`bytes / 1024 < bool 5`:                         false,
		`free{path="/var/log"} > bool 0 # e/r`:          false,
	} {
		if got := MayCompareNaN(query); got != want {
			t.Errorf("%s: got %t", query, got)
		}
	}
}
