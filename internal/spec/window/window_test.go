package window

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

func windowOf(text string) Window { return Of(map[string]string{Annotation: text}) }

func TestNextOpening(t *testing.T) {
	for _, tt := range []struct{ window, now, want string }{ // want is "" if the window is open
		{"Mon-Thu 09:00-16:00 Europe/Berlin", "2026-03-27T21:00:00Z", "2026-03-30T07:00:00Z"}, // summer time begins in between
		{"Mon-Thu 09:00-16:00 Europe/Berlin", "2026-03-26T14:59:59Z", ""},
		{"Mon-Thu 09:00-16:00 Europe/Berlin", "2026-03-26T15:00:00Z", "2026-03-30T07:00:00Z"},
		{"saturday 22:00-04:00 utc", "2026-03-29T03:59:00Z", ""}, // the range belongs to its first day
		{"SAT 22:00-04:00 UTC", "2026-03-28T03:59:00Z", "2026-03-28T22:00:00Z"},
		{"Fri-Mon 00:00-24:00 UTC", "2026-03-29T23:59:59Z", ""},
		{"Tues, Thurs 9:00 - 10:00 UTC;\nSun 23:00-00:00 Etc/GMT-2;\n", "2026-03-27T00:00:00Z", "2026-03-29T21:00:00Z"},
		{"02:00-04:00 UTC", "2026-03-27T04:00:00Z", "2026-03-28T02:00:00Z"},
		{"Sun 02:30-04:00 Europe/Berlin", "2026-03-29T00:00:00Z", "2026-03-29T01:00:00Z"}, // the clock skips the start
		{"Sun 02:00-03:00 Europe/Berlin", "2026-03-29T00:00:00Z", "2026-04-05T00:00:00Z"}, // and here the whole range
		{"Sun 02:00-02:30 Europe/Berlin", "2026-10-25T00:45:00Z", "2026-10-25T01:00:00Z"}, // the clock repeats it
	} {
		now, _ := time.Parse(time.RFC3339, tt.now)
		want, _ := time.Parse(time.RFC3339, tt.want)
		if got := windowOf(tt.window).At(now); got.Closed != (tt.want != "") || !got.Opens.Equal(want) {
			t.Errorf("%q at %s: got %+v, want the opening %q", tt.window, tt.now, got, tt.want)
		}
	}
}

// TestOpeningIsTheFirstOpenMinute compares the next opening with a search, in zones with unusual changes.
func TestOpeningIsTheFirstOpenMinute(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	zones := []string{"Europe/Berlin", "America/Santiago", "Australia/Lord_Howe", "Africa/Casablanca", "Asia/Kathmandu"}
	for range 300 {
		w := windowOf("Sat,Sun 00:00-01:00 " + zones[random.IntN(len(zones))])
		s := &w.spans[0]
		s.from = time.Duration((44+random.IntN(12))%48) * 30 * time.Minute
		s.to = (s.from + time.Duration(1+random.IntN(4))*30*time.Minute) % day
		_, change := time.Date(2026+random.IntN(20), time.Month(1+random.IntN(12)), 1, 0, 0, 0, 0, s.zone).ZoneBounds()
		if change.IsZero() {
			change = time.Date(2040, 12, 31, 0, 0, 0, 0, s.zone)
		}
		now := change.Truncate(time.Minute).Add(-time.Duration(random.IntN(2000)) * time.Minute)
		want := now
		for !s.contains(want.In(s.zone)) {
			want = want.Add(time.Minute)
		}
		if got := s.nextOpen(now); !got.Equal(want) {
			t.Fatalf("%+v at %s: got %s, want %s", *s, now, got, want)
		}
	}
}

func TestErrorsHavePositions(t *testing.T) {
	for text, want := range map[string]string{
		"":                                   "position 1: expected days",
		"Mon-Fri":                            "position 1: expected days",
		"Mon-Fry 09:00-16:00 UTC":            `position 5: "Fry" is not a day`,
		"Mon Tue 09:00-16:00 UTC":            `position 1: "Mon Tue" is not a day`,
		"Mon-Tue-Wed 09:00-16:00 UTC":        "position 1: \"Mon-Tue-Wed\" is not a range of days",
		"Mon 09:00-16:00":                    "position 16: a time zone is required",
		"Mon 09:00-16:00 CEST":               `position 17: "CEST" is not a time zone`,
		"Mon 09:00-16:00 Local":              "position 17",
		"Mon 09:00-16:00 localtime":          "position 17",
		"Mon 09:00 UTC":                      "position 5: \"09:00\" is not a range of times",
		"Mon 9am-4pm UTC":                    `position 5: "9am" is not a time`,
		"Mon 24:00-04:00 UTC":                "position 5",
		"Mon 09:00-09:00 UTC":                "is empty",
		"Mon 1:00-2:00 UTC; So 1:00-2:00 Z":  `position 20: "So" is not a day`,
		"Mon 1:00-2:00 UTC, Tue 1:00-2:00 Z": `separate ranges with ";"`,
	} {
		if _, err := Parse(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
		if s := windowOf(text).At(time.Now()); !s.Closed || !strings.Contains(s.Message, want) {
			t.Errorf("a stored window %q must stay closed and say why: %+v", text, s)
		}
	}
}
