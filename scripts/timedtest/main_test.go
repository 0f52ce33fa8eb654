package main

import (
	"strings"
	"testing"
)

func TestReport(t *testing.T) {
	const events = `{"Action":"build-output","Output":"c.go:1: syntax error\n"}
{"Action":"output","Package":"a","Test":"TestOne","Output":"    noise\n"}
{"Action":"output","Package":"b","Test":"TestOne","Output":"=== RUN   TestOne\n"}
{"Action":"output","Package":"b","Test":"TestOne","Output":"    the reason\n"}
{"Action":"pass","Package":"a","Test":"TestOne","Elapsed":1.5}
{"Action":"output","Package":"a","Output":"PASS\n"}
{"Action":"output","Package":"a","Output":"ok a\n"}
{"Action":"pass","Package":"a","Elapsed":2}
{"Action":"output","Package":"b","Test":"TestOne","Output":"--- FAIL: TestOne (3.00s)\n"}
{"Action":"fail","Package":"b","Test":"TestOne","Elapsed":3}
{"Action":"output","Package":"b","Test":"TestHang","Output":"panic: test timed out\n"}
{"Action":"output","Package":"b","Output":"FAIL b\n"}
{"Action":"fail","Package":"b","Elapsed":9}
`
	const want = `c.go:1: syntax error
ok a
--- FAIL: TestOne (3.00s)
    the reason
=== UNFINISHED TestHang
panic: test timed out
FAIL b
`
	var out, timings strings.Builder
	if err := report(strings.NewReader(events), &out, &timings, false); err != nil || out.String() != want {
		t.Errorf("got %q, %v; want %q", &out, err, want)
	}
	if want := "1.50\tpass\ta\tTestOne\n2.00\tpass\ta\t\n3.00\tfail\tb\tTestOne\n9.00\tfail\tb\t\n"; timings.String() != want {
		t.Errorf("got the timings %q, want %q", &timings, want)
	}
}
