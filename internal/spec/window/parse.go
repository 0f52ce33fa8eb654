package window

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
	_ "time/tzdata" // for hosts without the package tzdata
	"unicode/utf8"
)

const (
	example  = `"Mon-Thu 09:00-16:00 Europe/Berlin; Sat 22:00-04:00 UTC"`
	maxSpans = 50
)

var (
	// Time zones can contain "-", so only a word that begins with a digit is taken for the times.
	timesPattern = regexp.MustCompile(`(?:^|[\s,])(\d\S*(?:\s*-\s*\d\S*)?)`)
	clockPattern = regexp.MustCompile(`^(\d\d?):([0-5]\d)$`)
)

// Parse parses ranges of the form "DAYS HH:MM-HH:MM ZONE", separated by ";". DAYS are names and ranges of names, separated by ","; without
// them the range applies to every day. An error has the position in the text.
func Parse(text string) (Window, error) {
	var w Window
	parts := token{text: text, all: text}.trim()
	parts.text = strings.TrimSuffix(parts.text, ";")
	for _, part := range parts.split(";") {
		s, err := parseSpan(part)
		if err != nil {
			return Window{}, err
		}
		w.spans = append(w.spans, s)
		if len(w.spans) > maxSpans {
			return Window{}, part.errorf("a window can have at most %d ranges", maxSpans)
		}
	}
	return w, nil
}

func parseSpan(t token) (s span, err error) {
	match := timesPattern.FindStringSubmatchIndex(t.text)
	if match == nil {
		return s, t.errorf("expected days, times and a time zone, such as %s", example)
	}
	s.days, err = parseDays(t.slice(0, match[2]))
	if err != nil {
		return s, err
	}
	s.from, s.to, err = parseTimes(t.slice(match[2], match[3]))
	if err != nil {
		return s, err
	}
	s.zone, err = parseZone(t.slice(match[3], len(t.text)))
	return s, err
}

func parseDays(t token) (days [7]bool, err error) {
	if t.text == "" {
		return [7]bool{true, true, true, true, true, true, true}, nil
	}
	for _, part := range t.split(",") {
		ends := part.split("-")
		if len(ends) > 2 {
			return days, part.errorf("%q is not a range of days, such as Mon-Fri", part.text)
		}
		first, err := parseDay(ends[0])
		if err != nil {
			return days, err
		}
		last, err := parseDay(ends[len(ends)-1])
		if err != nil {
			return days, err
		}
		for days[first] = true; first != last; days[first] = true {
			first = (first + 1) % 7
		}
	}
	return days, nil
}

// parseDay accepts any beginning of a name with at least three letters.
func parseDay(t token) (time.Weekday, error) {
	for d := time.Sunday; d <= time.Saturday; d++ {
		if len(t.text) >= 3 && strings.HasPrefix(strings.ToLower(d.String()), strings.ToLower(t.text)) {
			return d, nil
		}
	}
	return 0, t.errorf("%q is not a day: use English names, separated by commas, such as Mon-Wed,Friday", t.text)
}

func parseTimes(t token) (from, to time.Duration, err error) {
	ends := t.split("-")
	if len(ends) != 2 {
		return 0, 0, t.errorf("%q is not a range of times, such as 22:00-04:00", t.text)
	}
	from, err = parseClock(ends[0], day-time.Minute)
	if err != nil {
		return 0, 0, err
	}
	to, err = parseClock(ends[1], day)
	if err == nil && from == to {
		err = t.errorf("%q is empty; for a whole day, use 00:00-24:00", t.text)
	}
	return from, to, err
}

func parseClock(t token, latest time.Duration) (time.Duration, error) {
	if match := clockPattern.FindStringSubmatch(t.text); match != nil {
		hour, _ := strconv.Atoi(match[1])
		minute, _ := strconv.Atoi(match[2])
		if clock := time.Duration(hour*60+minute) * time.Minute; clock <= latest {
			return clock, nil
		}
	}
	return 0, t.errorf("%q is not a time of day, such as 09:00 or 22:30", t.text)
}

// parseZone refuses the names that differ between hosts: Local, and files such as localtime, which begin with a lowercase letter.
func parseZone(t token) (*time.Location, error) {
	switch {
	case t.text == "":
		return nil, t.errorf("a time zone is required, such as UTC or Europe/Berlin")
	case strings.EqualFold(t.text, "UTC"):
		return time.UTC, nil
	}
	zone, err := time.LoadLocation(t.text)
	if err != nil || zone == time.Local || t.text[0] < 'A' || t.text[0] > 'Z' {
		return nil, t.errorf(`%q is not a time zone: use UTC or a name such as Europe/Berlin, and separate ranges with ";"`, t.text)
	}
	return zone, nil
}

// token is a part of a text, with its offset.
type token struct {
	text, all string
	offset    int
}

func (t token) trim() token {
	t.offset += len(t.text) - len(strings.TrimLeft(t.text, " \t\r\n"))
	t.text = strings.Trim(t.text, " \t\r\n")
	return t
}

func (t token) slice(from, to int) token {
	return token{t.text[from:to], t.all, t.offset + from}.trim()
}

func (t token) split(separator string) (parts []token) {
	from := 0
	for part := range strings.SplitSeq(t.text, separator) {
		parts = append(parts, t.slice(from, from+len(part)))
		from += len(part) + len(separator)
	}
	return parts
}

func (t token) errorf(format string, args ...any) error {
	return fmt.Errorf("at position %d: %s", 1+utf8.RuneCountInString(t.all[:t.offset]), fmt.Sprintf(format, args...))
}
