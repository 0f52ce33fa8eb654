package main

import (
	"strings"
	"testing"
)

const testList = `
- {spec: known, reason: by design}
- {spec: waits, reason: by design, stopAfter: 1m}
`

func testSpecs() []*spec {
	return []*spec{{Name: "a plain spec"}, {Name: "a known spec"}, {Name: "a spec that waits"}}
}

func TestJudge(t *testing.T) {
	for name, c := range map[string]struct {
		states []string // of the plain, the known and the waiting spec
		ok     bool
		want   string
	}{
		"as expected":          {[]string{"passed", "failed", "timedout"}, true, "1 of 3 specs passed"},
		"not stopped":          {[]string{"passed", "failed", "failed"}, true, "a spec that waits\n    by design"},
		"failure":              {[]string{"failed", "failed", "failed"}, false, "FAILED (000.log): a plain spec"},
		"unexpected pass":      {[]string{"passed", "passed", "failed"}, false, "UNEXPECTED PASS (000.log): a known spec"},
		"skip":                 {[]string{"skipped", "failed", "failed"}, false, "SKIPPED (000.log): a plain spec"},
		"skip of a known spec": {[]string{"passed", "skipped", "failed"}, false, "SKIPPED (000.log): a known spec"},
		"timeout":              {[]string{"passed", "timedout", "failed"}, false, "DID NOT FINISH (000.log): a known spec"},
		"crash of the suite":   {[]string{"passed", "failed", ""}, false, "DID NOT FINISH (000.log): a spec that waits"},
	} {
		t.Run(name, func(t *testing.T) {
			specs := testSpecs()
			if err := expectFailures(specs, []byte(testList)); err != nil {
				t.Fatal(err)
			}
			for i, state := range c.states {
				specs[i].result.State = state
			}
			var out strings.Builder
			if err := judge(&out, specs); (err == nil) != c.ok || !strings.Contains(out.String(), c.want) {
				t.Errorf("got error %v and\n%s\nwant ok = %t and %q", err, &out, c.ok, c.want)
			}
		})
	}
}

func TestBadExpectations(t *testing.T) {
	for list, want := range map[string]string{
		`[{spec: gone, reason: r}]`:                              "matches 0 specs",
		`[{spec: spec, reason: r}]`:                              "matches 3 specs",
		`[{spec: known}]`:                                        "has no reason",
		`[{spec: known, reason: r}, {spec: a known, reason: r}]`: "listed twice",
		`[{spec: known, reason: r, stop: 1m}]`:                   "unknown field",
	} {
		if err := expectFailures(testSpecs(), []byte(list)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", list, err, want)
		}
	}
}
