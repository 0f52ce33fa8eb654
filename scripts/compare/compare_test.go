package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestUpdateGaps(t *testing.T) {
	for _, test := range []struct {
		name          string
		before, after []string // the probes' files, by host
		want          []time.Duration
		wantErr       string
	}{
		{name: "one at a time", before: []string{"1\n-30\n", "2\n-10\n"}, after: []string{"37\n", "15\n"}, want: []time.Duration{5, 7}},
		{name: "overlap", before: []string{"1\n-12\n", "2\n-10\n"}, after: []string{"37\n", "15\n"}, wantErr: "at the same time"},
		{name: "new daemon first", before: []string{"1\n-12\n"}, after: []string{"11\n"}, wantErr: "did not stop"},
		{name: "no SIGTERM", before: []string{"1\n"}, after: []string{"11\n"}, wantErr: "did not stop"},
	} {
		t.Run(test.name, func(t *testing.T) {
			parse := func(files []string) (records []record) {
				for _, text := range files {
					r, err := parseRecord(text)
					if err != nil {
						t.Fatal(err)
					}
					records = append(records, r)
				}
				return records
			}
			got, err := updateGaps(parse(test.before), parse(test.after))
			if !slices.Equal(got, test.want) || err != nil && (test.wantErr == "" || !strings.Contains(err.Error(), test.wantErr)) {
				t.Errorf("got %v, %v; want %v, %q", got, err, test.want, test.wantErr)
			}
		})
	}
}

func TestTableAndVerdict(t *testing.T) {
	own, slow, fast := contender{id: "p", name: picketName}, contender{id: "slow", name: "Swarm"}, contender{id: "fast", name: "Swarm"}
	columns := []string{picketName, "Swarm"}
	var r results
	for _, seconds := range []float64{9, 1, 2} {
		r.add(own, rowUpdate, seconds)
	}
	r.add(slow, rowUpdate, 11)
	r.add(own, rowCommand, 0.06)
	r.add(slow, rowCommand, 0.04)
	r.add(slow, rowControlMemory, 123.4)
	r.add(slow, rowControlMemory, 123.1)
	for _, rate := range []float64{10, 20} {
		r.add(own, rowShortRate, rate+10)
		r.add(slow, rowShortRate, rate)
	}

	var out strings.Builder
	r.print(&out, columns, map[string]string{"Swarm": "20.10.24"})
	err := r.verdict(&out, columns)
	const want = `| Measurement | picket | Swarm 20.10.24 |
|---|---|---|
| The command that creates it | 0.060 s | 0.040 s |
| Rolling update, one host at a time | 2.0 s (1.0 to 9.0) | 11 s |
| Highest rate of such lines | 25 thousand/s (20 to 30) | 15 thousand/s (10 to 20), tie |
| Private memory of the control plane | none | 123 MB |
picket is behind Swarm in "The command that creates it": 0.060 s against 0.040 s
picket ties with Swarm in "Highest rate of such lines": 25 thousand/s (20 to 30) against 15 thousand/s (10 to 20)
`
	if out.String() != want || err != nil {
		t.Errorf("got error %v and\n%s\nwant no error and\n%s", err, out.String(), want)
	}

	r.add(fast, rowUpdate, 8)
	r.add(fast, rowUpdate, 10)
	if err := r.verdict(&out, columns); err == nil || !strings.Contains(err.Error(), "against 9.0 s (8.0 to 10)") {
		t.Errorf("a tie with the better configuration in a required row: got %v, want an error", err)
	}
}

func TestStanding(t *testing.T) {
	for _, test := range []struct {
		name       string
		row        *row
		own, other []float64
		want       standing
	}{
		{"all rounds are faster", rowUpdate, []float64{1, 2}, []float64{3, 4}, ahead},
		{"all rounds are slower", rowUpdate, []float64{3, 4}, []float64{1, 2}, behind},
		{"a better median, but one slow round", rowUpdate, []float64{1, 1, 5}, []float64{4, 4, 6}, tie},
		{"a worse median, but one fast round", rowUpdate, []float64{1, 5, 5}, []float64{2, 2, 3}, tie},
		{"a higher rate", rowShortRate, []float64{3, 4}, []float64{1, 2}, ahead},
		{"picket has no such row", rowControlMemory, nil, []float64{1}, notCompared},
	} {
		var r results
		for _, value := range test.own {
			r.add(contender{name: picketName}, test.row, value)
		}
		for _, value := range test.other {
			r.add(contender{name: "Nomad"}, test.row, value)
		}
		got := r.standing(test.row, "Nomad")
		if got != test.want {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}

func TestRoundsAlternate(t *testing.T) {
	var got []string
	for _, turn := range alternate([]contender{{id: "a"}, {id: "b"}}, 2) {
		got = append(got, fmt.Sprint(turn.id, turn.round))
	}
	want := []string{"a0", "b0", "a1", "b1"}
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestRollbackOf(t *testing.T) {
	for _, test := range []struct {
		name             string
		files            []string // of the old version, by host; the update begins at 10
		restored, outage int64
	}{
		{name: "not stopped yet", files: []string{"1", "1 -2 3"}},
		{name: "one host is back, one is not", files: []string{"1 -11 14", "1 -12"}},
		{name: "killed earlier, and stopped twice", files: []string{"1 2 -11 14 -15 20", "1 -12 13"}, restored: 20, outage: 9},
	} {
		var records []record
		for _, text := range test.files {
			r, _ := parseRecord(text)
			records = append(records, r)
		}
		restored, outage := rollbackOf(records, time.Unix(0, 10))
		if restored.IsZero() != (test.restored == 0) || test.restored != 0 && restored.UnixNano() != test.restored || int64(outage) != test.outage {
			t.Errorf("%s: got %v and %v", test.name, restored, outage)
		}
	}
}
