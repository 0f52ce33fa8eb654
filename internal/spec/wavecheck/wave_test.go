package wavecheck

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

var began = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// judge returns the last round of a wave with a soak time of 10 minutes. A timeline has one letter for each round since the update began:
// "." passes, "x" fails and "E" is an error; spaces are ignored. The first ten rounds are the first half of the soak time.
func judge(change func(*Wave), updated, old []string) Round {
	w, timelines := Wave{First: true, Soak: 10 * time.Minute, MaxRestarts: 2}, map[string]string{}
	for i, timeline := range updated {
		host := fmt.Sprint("new-", i)
		timelines[host] = strings.ReplaceAll(timeline, " ", "")
		w.Replaced = append(w.Replaced, Pod{Target: Target{Host: host}, Began: began, Started: began, Ready: began, Available: began})
	}
	for i, timeline := range old {
		host := fmt.Sprint("old-", i)
		timelines[host] = strings.ReplaceAll(timeline, " ", "")
		w.Old = append(w.Old, Target{Host: host})
	}
	if change != nil {
		change(&w)
	}
	at := func(round int) time.Time { return began.Add(time.Duration(round) * Interval) }
	return w.Judge(at(len(timelines["new-0"])-1), func(questions []Question) (answers []Answer, _ error) {
		for _, q := range questions {
			a := Answer{Fresh: true}
			for i, letter := range timelines[q.Host] {
				a.Result = map[rune]Result{'.': ResultOf(q.Host, []float64{1}), 'x': ResultOf(q.Host, []float64{0}), 'E': {Outcome: Unknown, Error: true}}[letter]
				if letter == 'x' && !at(i).Before(q.From) {
					a.Failures = append(a.Failures, at(i))
				}
			}
			answers = append(answers, a)
		}
		return answers, nil
	})
}

func verdictOf(r Round) Outcome {
	if r.FailsRevision {
		return revisionFails
	}
	return r.Outcome
}

const revisionFails Outcome = "the revision fails"

const firstHalf = ".........."

func TestVerdictOfACanary(t *testing.T) {
	hold := func(w *Wave) { w.Hold, w.Soak = true, 0 }
	availableAfter := func(d time.Duration, disruptions, limit int) func(*Wave) {
		return func(w *Wave) {
			p := &w.Replaced[0]
			p.Ready, p.Available, p.Disruptions, w.MaxRestarts = began.Add(d), began.Add(d), disruptions, limit
		}
	}
	for _, tt := range []struct {
		name, canary string
		old          []string
		change       func(*Wave)
		want         Outcome
	}{
		{"the first half does not count", "xxxxxxxxxx .", nil, nil, Passed},
		{"two failed rounds", firstHalf + "..xx", nil, nil, Failed},
		{"three failed rounds", firstHalf + "..xxx", nil, nil, revisionFails},
		{"... which a door sees late", firstHalf + "..xxx....", nil, nil, revisionFails},
		{"a short run delays", firstHalf + "xx .........", nil, nil, Recovering},
		{"... for half the soak time", firstHalf + "xx ..........", nil, nil, Passed},
		{"runs at the limit", firstHalf + "xx.xx.", nil, nil, Recovering},
		{"runs beyond the limit", firstHalf + "xx.xx.x", nil, nil, revisionFails},
		{"runs that are just too close", firstHalf + "x........x........x", nil, nil, revisionFails},
		{"rare runs after a pass", firstHalf + strings.Repeat("x.............", 5), nil, nil, Passed},
		{"Hold has no default limit", firstHalf + "x.x.x.x.", nil, hold, Recovering},
		{"Hold with a limit", firstHalf + strings.Repeat("x.............", 3), nil, func(w *Wave) { hold(w); w.MaxRestartsSet = true }, revisionFails},
		{"the host's disruptions add", firstHalf + "..x.", nil, availableAfter(0, 2, 2), revisionFails},
		{"... unless it has passed", firstHalf + "..............x.", nil, availableAfter(0, 2, 2), Recovering},
		{"a slow start", "xxxxxxxxxx xxxxxx .", nil, availableAfter(8*time.Minute, 0, 0), Recovering},
		{"... whose metrics recover first", "xxxxxxxxxx xx.....", nil, availableAfter(8*time.Minute, 0, 0), Recovering},
		{"a restart counts once", firstHalf + "..xxxx.", nil, availableAfter(7*time.Minute, 1, 1), Recovering},
		{"a restart keeps the earlier runs", firstHalf + "..x.x.....", nil, availableAfter(9*time.Minute, 1, 2), revisionFails},
		{"an unchanged pod", firstHalf + "xxxx", nil, func(w *Wave) { w.Kept, w.Replaced = w.Replaced, nil }, Failed},
		{"an outage", firstHalf + "xxxx", []string{firstHalf + "xxxx"}, nil, Outage},
		{"one old host of three", firstHalf + "xxx", []string{firstHalf + "xxx", ".", "."}, nil, revisionFails},
		{"past outages", firstHalf + "xxxx..x...x...x.", []string{firstHalf + ".xx....x..x..x.."}, nil, Recovering},
		{"a failure outlasts an outage", firstHalf + "xxxxxx", []string{firstHalf + "xx...."}, nil, revisionFails},
		{"old hosts without an answer", firstHalf + "xxx", []string{"E"}, nil, Unknown},
	} {
		if r := judge(tt.change, []string{tt.canary}, tt.old); verdictOf(r) != tt.want {
			t.Errorf("%s: got %q (%s), want %q", tt.name, verdictOf(r), r.Message, tt.want)
		}
	}
}

func TestRecoveringHostHasItsTimes(t *testing.T) {
	r := judge(nil, []string{"xxxxxxxxxx xx..."}, nil).Hosts[0]
	want := "returned 0 at " + r.FailedAt.UTC().Format(time.RFC3339) + ", and must pass until " + r.Until.UTC().Format(time.RFC3339)
	if !r.Until.After(r.FailedAt) || !strings.HasSuffix(r.Message, want) {
		t.Errorf("got %q, want the suffix %q", r.Message, want)
	}
}

func TestATenthFailsALaterWave(t *testing.T) {
	for _, tt := range []struct {
		first   bool
		failing int
		want    Outcome
	}{{true, 1, revisionFails}, {false, 1, Passed}, {false, 2, revisionFails}} {
		hosts := make([]string, MaxHosts)
		for i := range hosts {
			hosts[i] = firstHalf + "..."
			if i < tt.failing {
				hosts[i] = firstHalf + "xxx"
			}
		}
		if r := judge(func(w *Wave) { w.First = tt.first }, hosts, nil); verdictOf(r) != tt.want || !strings.Contains(r.Message, "new-0") {
			t.Errorf("%+v: got %q (%s)", tt, verdictOf(r), r.Message)
		}
	}
}

func TestOnlyOwnSamplesCount(t *testing.T) {
	passes, fails := ResultOf("a", []float64{1}), ResultOf("a", []float64{0})
	steady := []time.Time{began.Add(time.Second), began.Add(steadyFailure + time.Second)}
	for _, tt := range []struct {
		name        string
		canary, old Answer
		oldErr      error
		want        Outcome
	}{
		{name: "own samples", canary: Answer{Result: passes, Fresh: true}, want: Passed},
		{name: "one selector has only old samples", canary: Answer{Result: passes, Fresh: true, Stale: "s"}, want: Unknown},
		{name: "the old pod fails", canary: Answer{Result: fails, Stale: "s", Failures: steady}, want: Unknown},
		{name: "the query fails a pod without samples", canary: Answer{Result: fails, Earlier: true}, want: Failed},
		{name: "the host had samples", canary: Answer{Result: passes, Earlier: true}, want: Unknown},
		{name: "old pods have samples", canary: Answer{Result: passes}, old: Answer{Fresh: true}, want: Unknown},
		{name: "old pods may have samples", canary: Answer{Result: passes}, oldErr: errors.New("refused"), want: Unknown},
		{name: "no pod has samples", canary: Answer{Result: passes}, want: Passed},
	} {
		w := Wave{First: true, Soak: time.Hour, Replaced: []Pod{{Target: Target{Host: "a"}, Started: began, Available: began}}, Old: []Target{{Host: "b"}}}
		for _, age := range []time.Duration{time.Minute, 2 * time.Minute} {
			r := w.Judge(began.Add(age), func(q []Question) ([]Answer, error) {
				if q[0].Host == "a" {
					return []Answer{tt.canary}, nil
				}
				return []Answer{tt.old}, tt.oldErr
			})
			if verdictOf(r) != tt.want || r.Early != (tt.want == Unknown && age == time.Minute) {
				t.Errorf("%s, after %s: got %+v, want %s", tt.name, age, r, tt.want)
			}
		}
	}
}

func TestASilentCanaryFailsOnlyWhilePrometheusScrapesOthers(t *testing.T) {
	for name, c := range map[string]struct {
		maxSilence           time.Duration
		scrapedFrom, failsAt time.Duration // the first sample of the old pod; 0 is never
	}{
		"protected":                {5 * time.Minute, time.Second, 15 * time.Minute},
		"not protected":            {0, time.Second, 0},
		"nothing is scraped":       {5 * time.Minute, 0, 0},
		"scraping begins too late": {5 * time.Minute, 20 * time.Minute, 21*time.Minute + 30*time.Second},
	} {
		w := Wave{
			First: true, Soak: 10 * time.Minute, MaxSilence: c.maxSilence, Old: []Target{{Host: "old"}},
			Replaced: []Pod{{Target: Target{Host: "new"}, Began: began, Started: began}},
		}
		var failedAt time.Duration
		for at := time.Duration(0); at < time.Hour && failedAt == 0; at += Interval {
			round := w.Judge(began.Add(at), func(questions []Question) ([]Answer, error) {
				fresh := questions[0].Host == "old" && c.scrapedFrom > 0 && at >= c.scrapedFrom
				return []Answer{{Result: ResultOf(questions[0].Host, nil), Fresh: fresh}}, nil
			})
			if w.SilentSince = round.SilentSince; round.FailsRevision {
				failedAt = at
			}
		}
		if failedAt != c.failsAt {
			t.Errorf("%s: the canary fails after %s, want %s", name, failedAt, c.failsAt)
		}
	}
}

func TestTheOnlyHostFailsForSilenceOnlyIfItHadSamples(t *testing.T) {
	for name, c := range map[string]struct {
		answer Answer
		fails  bool
	}{
		"earlier samples":               {Answer{Earlier: true}, true},
		"recent samples of the old pod": {Answer{Stale: "up"}, true},
		"no samples at all":             {Answer{}, false},
	} {
		w := Wave{
			First: true, Alone: true, Soak: time.Minute, MaxSilence: time.Minute, SilentSince: began,
			Replaced: []Pod{{Target: Target{Host: "only"}, Began: began, Started: began}},
		}
		c.answer.Result = ResultOf("only", nil)
		round := w.Judge(began.Add(time.Hour), func([]Question) ([]Answer, error) { return []Answer{c.answer}, nil })
		if round.FailsRevision != c.fails || round.Outcome == Passed {
			t.Errorf("%s: the round is %+v", name, round)
		}
	}
}
