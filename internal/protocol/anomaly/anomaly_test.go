package anomaly

import (
	"encoding/json"
	"strings"
	"testing"
	"time"
)

var start = time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)

func at(second int) time.Time { return start.Add(time.Duration(second) * time.Second) }

// daemon returns how many bytes it sends, and as many errors it logs, in a second since the update.
type daemon func(second int) int

func every(period, amount int) daemon {
	return func(s int) int {
		if s%period != 0 {
			return 0
		}
		return amount
	}
}

func (d daemon) between(from, to int) daemon {
	return func(s int) int {
		if s < from || s >= to {
			return 0
		}
		return d(s)
	}
}

var silent = every(1, 0)

func observe(sends, fails daemon, from, to int) Activity {
	return observeLine("error: no", sends, fails, from, to)
}

func observeLine(line string, sends, fails daemon, from, to int) (a Activity) {
	a.Log.From, a.Log.To = at(from), at(to)
	total := 0
	for s := from; s <= to; s++ {
		total += sends(s)
		if s%10 == 0 {
			a.Traffic.Add(Sample{at(s), uint64(total)})
		}
		for range fails(s) {
			a.Log.Add(at(s), line)
		}
	}
	return a
}

func afterSoak(old, current Activity) Result {
	return Compare(Input{Old: old, New: current, Started: start, Observed: start, Soak: 2 * time.Minute}, at(120))
}

func TestTraffic(t *testing.T) {
	steady := every(1, 1000)
	backlog := func(s int) int { return 1000 + every(1, 1e6).between(-600, -300)(s) }
	for name, tt := range map[string]struct {
		old, current daemon
		want         Verdict
	}{
		"wrong address":            {steady, silent, Anomaly},
		"only handshakes":          {steady, every(10, 600), Anomaly},
		"stops after its start":    {steady, steady.between(0, 25), Anomaly},
		"no longer scraped":        {every(60, 50_000), silent, Anomaly},
		"drops four fifths":        {steady, every(1, 200), Normal},
		"slow start":               {steady, steady.between(60, 120), Normal},
		"end of a backlog":         {backlog, steady, Normal},
		"flush every five minutes": {every(300, 1e6), silent, NotCompared},
		"quiet since a while":      {steady.between(-600, -120), silent, NotCompared},
		"no traffic":               {silent, silent, NotCompared},
	} {
		if got := afterSoak(observe(tt.old, silent, -600, 0), observe(tt.current, silent, 0, 120)); got.Sent.Verdict != tt.want || got.Pending {
			t.Errorf("%s: got %+v, want %s", name, got, tt.want)
		}
	}
}

func TestAnUnchangedRhythmIsNoAnomaly(t *testing.T) {
	for _, period := range []int{1, 15, 30, 45, 60, 90, 120, 300, 600} {
		for _, age := range []int{20, 60, 100, 200, 900} {
			for phase := 0; phase < period; phase += 7 {
				old := func(s int) int { return every(period, 1e5)(s + phase) }
				if got := afterSoak(observe(old, silent, -age, 0), observe(every(period, 1e5), silent, 0, 120)); got.State() != Unnoticed {
					t.Errorf("period %d, phase %d, age %d: %+v", period, phase, age, got.Sent)
				}
			}
		}
	}
}

func TestErrors(t *testing.T) {
	backOff := func(s int) int { return map[int]int{5: 1, 10: 1, 20: 1, 40: 1, 80: 1}[s] }
	for name, tt := range map[string]struct {
		old, current daemon
		want         Verdict
	}{
		"each attempt fails":    {silent, every(15, 1), Anomaly},
		"with a back-off":       {silent, backOff, Anomaly},
		"three times as many":   {every(5, 1), every(5, 3), Anomaly},
		"as many as before":     {every(5, 1), every(5, 1), Normal},
		"while it starts":       {silent, every(1, 5).between(0, 40), Normal},
		"an outage of 15 s":     {silent, every(1, 5).between(105, 120), Normal},
		"an outage that's over": {silent, every(1, 5).between(20, 70), Normal},
	} {
		got := afterSoak(observe(silent, tt.old, -600, 0), observe(silent, tt.current, 0, 120))
		if got.Errors.Verdict != tt.want || (len(got.Lines) > 0) != (tt.want == Anomaly) {
			t.Errorf("%s: got %+v, want %s", name, got, tt.want)
		}
	}
}

func TestErrorLines(t *testing.T) {
	for line, want := range map[string]level{
		`ts=2027-01-01T00:00:00Z caller=trace.go:1 level=warn msg="retrying"`:   levelWarning,
		`ts=2027-01-01T00:00:00Z level=debug msg="collector failed" err="none"`: levelDebug,
		`{"msg":"request failed","level":"debug"}`:                              levelDebug,
		`{"severity":"ERROR","message":"no"}`:                                   levelError,
		`E0101 10:00:00.000000 1 list.go:5] watch ended`:                        levelError,
		`I0101 10:00:00.000000 1 list.go:5] 0 failed`:                           levelInfo,
		`2027-01-01T00:00:00Z W! [agent] slow`:                                  levelWarning,
		"[\x1b[91merror\x1b[0m] no upstream":                                    levelError,
		`connect to 10.0.0.1: Connection refused`:                               levelWarning,
		`GET /error 200, error_count=0`:                                         levelUnknown,

		`ts=2027-01-01T00:00:00Z caller=textfile.go:2 level=error msg="no"`: levelError,
		`{"@level": "error", "@message": "no"}`:                             levelError,
		`2027/01/01 00:00:00 [emerg] 1#1: bind() failed`:                    levelError,
		`[2027/01/01 00:00:00] [error] [output] no upstream`:                levelError,
		`[2027/01/01 00:00:00] [ warn] [engine] failed to flush`:            levelWarning,
		"2027-01-01T00:00:00Z\terror\texporter/queue.go:1\tDropping data":   levelError,
		`2027-01-01 00:00:00 UTC | CORE | ERROR | no`:                       levelError,
		`2027-01-01 00:00:00,000 - app - CRITICAL - no`:                     levelError,
		`00:00:00.000 [main] ERROR c.e.App - no`:                            levelError,
		`ERROR:root:no`:                                                     levelError,
		`ERRO[0012] no`:                                                     levelError,
		`app: fatal: no`:                                                    levelError,

		`W0101 10:00:00.000000 1 list.go:5] error: no`:                        levelWarning,
		`WARN request failed: ERROR: no`:                                      levelWarning,
		`INFO forwarded level=error`:                                          levelInfo,
		`{"msg":"the level error is set","level":"info"}`:                     levelInfo,
		`{"body":"{\"level\":\"error\"}","level":"info"}`:                     levelInfo,
		`level=info msg="got: ERROR no"`:                                      levelInfo,
		`{"error":null,"msg":"flushed"}`:                                      levelWarning,
		`  "error": null,`:                                                    levelWarning,
		`error=nil flushed`:                                                   levelWarning,
		`2027/01/01 00:00:00 http: TLS handshake error from 192.0.2.1:1: EOF`: levelWarning,
		`http: proxy error: context canceled`:                                 levelWarning,
		`Error reading a file`:                                                levelWarning,
		`using log_level=error`:                                               levelWarning,
		`ERROR_COUNT 0`:                                                       levelUnknown,
	} {
		if got, _ := levelOf(line); got != want {
			t.Errorf("%s: got the level %d, want %d", line, got, want)
		}
	}
}

func TestOnlyStatedErrorsHold(t *testing.T) {
	quiet := observe(silent, silent, -600, 0)
	for line, want := range map[string]State{
		`level=error msg="wrong password"`:                    Anomalous,
		`level=warn msg="the setting workers is deprecated"`:  Unnoticed,
		`{"msg":"flushed","error":null}`:                      Unnoticed,
		`http: TLS handshake error from 192.0.2.1:50000: EOF`: Unnoticed,
	} {
		got := afterSoak(quiet, observeLine(line, silent, every(10, 1), 0, 120))
		if got.State() != want || len(got.Findings()) != 1 || len(got.Lines) == 0 {
			t.Errorf("%s: got %+v, want the state %d, a finding and its lines", line, got, want)
		}
	}
	warns := observeLine("level=warn", silent, every(1, 1), -600, 0)
	if got := afterSoak(warns, observe(silent, every(10, 1), 0, 120)); got.State() != Anomalous {
		t.Errorf("the warnings of the old pod hide new errors: %+v", got.Errors)
	}
}

func TestAnAnomalyOfTheTrafficSaysHowMuchLess(t *testing.T) {
	old := observe(every(1, 1000), silent, -600, 0)
	held := afterSoak(old, observe(every(1, 70), silent, 0, 120))
	later := afterSoak(old, observe(every(1, 50), silent, 0, 120)).Sustaining(held)
	if held.Brief() != "sends 93 % less" || later.Brief() != held.Brief() || later.Sent.Message != "the new pod sends 95 % less" {
		t.Errorf("first %+v, then %+v", held.Sent, later.Sent)
	}
	for bytes := 1000; bytes < 1100; bytes++ { // no rounding error may leave 99 %
		if got := afterSoak(observe(every(7, bytes), silent, -600, 0), observe(silent, silent, 0, 120)).Brief(); got != "sends 100 % less" {
			t.Fatalf("a silent pod %s", got)
		}
	}
}

// That release has counted loopback, so a daemon with a local backend would seem to have stopped.
func TestTheBytesThatRelease120HasCountedAreNoBaseline(t *testing.T) {
	var old Activity
	stored := `{"Traffic":{"Samples":[{"At":"2026-12-31T23:58:00Z","Bytes":0},{"At":"2026-12-31T23:59:00Z","Bytes":60000},
		{"At":"2027-01-01T00:00:00Z","Bytes":120000}]}}`
	if err := json.Unmarshal([]byte(stored), &old); err != nil {
		t.Fatal(err)
	}
	if got := afterSoak(old, observe(silent, silent, 0, 120)); got.Sent.Verdict != NotCompared {
		t.Errorf("got %+v", got.Sent)
	}
	held := Result{Sent: Signal{Old: new(1000.0), Verdict: Anomaly}}
	for sends, want := range map[int]State{0: Anomalous, 1000: Unnoticed} {
		if got := afterSoak(old, observe(every(1, sends), silent, 0, 120)).Sustaining(held); got.State() != want {
			t.Errorf("after a hold of that release, with %d B/s: %+v", sends, got.Sent)
		}
	}
}

func TestTheWaitForTheRollbackOfANeighborEnds(t *testing.T) {
	onTrial := Neighbor{Created: at(-1), Since: at(5), Crashes: true, OnTrial: true, Elsewhere: 3, Working: 3}
	for second, want := range map[int]State{600: Pending, 900: Unnoticed} {
		if got := Compare(Input{NoBaseline: "none", Began: start, Neighbors: []Neighbor{onTrial}}, at(second)); got.State() != want {
			t.Errorf("after %d seconds: %+v", second, got)
		}
	}
}

func TestNeighbors(t *testing.T) {
	for name, tt := range map[string]struct {
		Neighbor
		want Verdict
	}{
		"crashes only here":         {Neighbor{Since: at(100), Crashes: true, Elsewhere: 3, Working: 2}, Anomaly},
		"not ready only here":       {Neighbor{Since: at(20), Elsewhere: 3, Working: 3}, Anomaly},
		"briefly not ready":         {Neighbor{Since: at(110), Elsewhere: 3, Working: 3}, Normal},
		"crashed before":            {Neighbor{Since: at(-5), Crashes: true, Elsewhere: 3, Working: 3}, Normal},
		"created later":             {Neighbor{Created: at(5), Since: at(5), Elsewhere: 3, Working: 3}, Normal},
		"fails everywhere":          {Neighbor{Since: at(20), Crashes: true, Elsewhere: 3, Working: 1}, NotCompared},
		"fails after its rollback":  {Neighbor{Created: at(60), Since: at(70), Restored: true, Elsewhere: 3, Working: 3}, Anomaly},
		"starts after its rollback": {Neighbor{Created: at(110), Since: at(110), Restored: true, Elsewhere: 3, Working: 3}, NotCompared},
		"rolled back long ago":      {Neighbor{Created: at(-99), Since: at(-5), Restored: true, Elsewhere: 3, Working: 3}, Normal},
		"has recovered":             {Neighbor{Since: at(70), Works: true, Elsewhere: 3, Working: 3}, Normal},
		"runs only here":            {Neighbor{Since: at(20), Crashes: true}, NotCompared},
	} {
		if got, _ := judgeNeighbors([]Neighbor{tt.Neighbor}, start, at(120)); got.Verdict != tt.want {
			t.Errorf("%s: got %+v, want %s", name, got, tt.want)
		}
	}
}

func TestAFailedMeasurementEndsNoAnomaly(t *testing.T) {
	old := observe(every(1, 1000), silent, -600, 0)
	held := afterSoak(old, observe(silent, every(5, 1), 0, 120))
	failed := afterSoak(old, Activity{Traffic: Traffic{Problem: "no"}, Log: Log{Problem: "no"}}).Sustaining(held)
	repaired := afterSoak(old, observe(every(1, 1000), silent, 0, 120)).Sustaining(failed)
	if len(failed.Findings()) != 2 || repaired.State() != Unnoticed {
		t.Errorf("after the failure: %q; after the repair: %q", failed.Findings(), repaired.Findings())
	}
}

func TestUnreachableHostsDoNotEndTheAnomalyOfANeighbor(t *testing.T) {
	began := time.Unix(1000, 0)
	for hasFailed, want := range map[bool]Verdict{true: Anomaly, false: NotCompared} {
		n := Neighbor{Name: "default/other", Created: began.Add(-time.Hour), Since: began.Add(time.Second), Crashes: true, HasFailed: hasFailed}
		if got := Compare(Input{Began: began, Neighbors: []Neighbor{n}}, began.Add(time.Minute)).Neighbors; got.Verdict != want {
			t.Errorf("with an earlier anomaly %t: %+v, want %s", hasFailed, got, want)
		}
	}
}

func TestTwoWeakSignsHold(t *testing.T) {
	const refused = `level=warn msg="no delivery" err="connection refused"`
	trace := "10:00:00 ERROR status 401" + strings.Repeat("\n    at org.example.Client.post(Client.java)", 16)
	for name, tt := range map[string]struct {
		lines         string
		period, bytes int
		isReturn      bool
		want          State
	}{
		"warnings and a third":       {refused, 5, 330, false, Anomalous},
		"a warning in each minute":   {refused, 63, 460, false, Anomalous},
		"a warning at the start":     {refused, 1000, 330, false, Unnoticed},
		"only warnings":              {refused, 5, 950, false, Unnoticed},
		"only half":                  {"level=info msg=sent", 5, 500, false, Unnoticed},
		"a level between brackets":   {"[10:00:00,123][ERROR][http    ] status 401", 5, 1000, false, Anomalous},
		"an alert":                   {"2027/01/01 10:00:00 [alert] 1#1: a worker has exited", 5, 1000, false, Anomalous},
		"a stack trace":              {trace, 5, 1000, false, Anomalous},
		"a return that sends less":   {refused, 5, 50, true, Unnoticed},
		"a return that sends no bit": {refused, 5, 0, true, Anomalous},
	} {
		in := Input{Started: start, Observed: start, Soak: 2 * time.Minute, IsReturn: tt.isReturn}
		in.Old = observe(every(1, 1000), silent, -600, 0)
		in.New = observe(every(1, tt.bytes), silent, 0, 120)
		for second := 10; second <= 120; second += tt.period {
			for line := range strings.Lines(tt.lines) {
				in.New.Log.Add(at(second), line)
			}
		}
		r := Compare(in, at(120))
		if r.State() != tt.want {
			t.Errorf("%s: state %d, want %d: %q", name, r.State(), tt.want, r.Findings())
		}
		holdsForWarnings := tt.lines == refused && tt.want == Anomalous && !tt.isReturn
		if holdsForWarnings && !strings.Contains(r.Sent.Message, "warnings") {
			t.Errorf("%s: the hold names only one of its causes: %s", name, r.Sent.Message)
		}
	}
}
