package report

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/picketd/picket/internal/protocol/anomaly"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// maxCompared limits the hosts whose comparison is requested.
const maxCompared = 5

// Comparison is that of one host.
type Comparison struct {
	anomaly.Result
	Host string
	Err  error // why the host's result is unknown
}

// FetchComparisons requests the comparisons of the hosts that soak or have an anomaly, the latter first. omitted counts further such hosts.
// get requests a path of the API with the rights of the user.
func FetchComparisons(ctx context.Context, why *whyinfo.Why, get func(ctx context.Context, path string) ([]byte, error)) (list []Comparison, omitted int) {
	var others []Comparison
	for _, h := range why.Hosts {
		if h.Anomaly {
			list = append(list, Comparison{Host: h.Host})
		} else if h.Compared && h.State == reasons.Available {
			others = append(others, Comparison{Host: h.Host})
		}
	}
	list = append(list, others...)
	omitted = max(0, len(list)-maxCompared)
	list = list[:len(list)-omitted]
	for i := range list {
		ctx, cancel := context.WithTimeout(ctx, podReadTimeout)
		body, err := get(ctx, route.Comparison.Path(list[i].Host, why.Namespace, why.Name))
		cancel()
		if err == nil {
			err = json.Unmarshal(body, &list[i].Result)
		}
		list[i].Err = err
	}
	return list, omitted
}

// IsHeldByAnomaly reports whether the anomaly of a new pod keeps its wave from ending.
func IsHeldByAnomaly(why *whyinfo.Why) bool {
	return slices.ContainsFunc(why.Hosts, func(h whyinfo.Host) bool { return h.Reason == reasons.Anomaly })
}

// DescribeComparisons returns the results of FetchComparisons as lines; "" if there are none.
func DescribeComparisons(list []Comparison, omitted int) string {
	var parts []string
	for _, c := range list {
		parts = append(parts, c.String())
	}
	if omitted > 0 {
		parts = append(parts, fmt.Sprintf("The comparisons of %d more hosts are not shown.", omitted))
	}
	return strings.Join(parts, "\n")
}

// String shows the old pod beside the new pod.
func (c Comparison) String() string {
	switch {
	case c.Err != nil:
		return fmt.Sprintf("Cannot read the comparison on %s: %v", c.Host, c.Err)
	case c.At.IsZero():
		return "The new pod on " + c.Host + " has not been compared yet."
	}
	lines := []string{fmt.Sprintf("Comparison on %s at %s:", c.Host, c.At.UTC().Format(time.RFC3339))}
	add := func(title, old, current, verdict string) {
		lines = append(lines, strings.TrimRight(fmt.Sprintf("  %-15s %-12s %-12s %s", title, old, current, verdict), " "))
	}
	for i, row := range c.Rows() {
		if i == 0 {
			add("SIGNAL", "OLD POD", "NEW POD", "RESULT")
		}
		add(row.Signal, row.Old, row.New, row.Result)
	}
	for _, line := range c.ErrorLines() {
		lines = append(lines, "  | "+line)
	}
	if len(c.Findings()) == 0 {
		lines = append(lines, c.describeGaps()...)
	}
	return strings.Join(lines, "\n")
}

// describeGaps says why a signal that could show an anomaly lacks the evidence.
func (c Comparison) describeGaps() (lines []string) {
	add := func(subject string, s anomaly.Signal) {
		if s.Verdict == anomaly.NotCompared {
			lines = append(lines, "  "+subject+" not compared: "+oneLine(s.Message))
		}
	}
	if c.Sent.Message == c.Errors.Message {
		add("The pods are", c.Sent)
		return lines
	}
	add("Sent bytes are", c.Sent)
	add("Error lines are", c.Errors)
	return lines
}

// ComparisonRow is one signal of a comparison, as text.
type ComparisonRow struct {
	Signal    string `json:"signal"`
	Old       string `json:"old"`
	New       string `json:"new"`
	Result    string `json:"result"` // "" without an anomaly
	IsAnomaly bool   `json:"isAnomaly,omitempty"`
}

// Rows returns the signals that show an anomaly, or are known of both pods.
func (c Comparison) Rows() (rows []ComparisonRow) {
	add := func(title, old, current string, s anomaly.Signal) {
		hasBothValues := s.Old != nil && s.New != nil
		if !hasBothValues && s.Verdict != anomaly.Anomaly {
			return
		}
		canHold := s.Verdict == anomaly.Anomaly && !s.WarnsOnly
		rows = append(rows, ComparisonRow{Signal: title, Old: old, New: current, Result: describeVerdict(s), IsAnomaly: canHold})
	}
	for _, row := range []struct {
		title, format string
		unit          float64
		anomaly.Signal
	}{
		{"Sent", "%.0f B/s", 1, c.Sent},
		{"Error lines", "%.1f/min", 1, c.Errors},
		{"CPU", "%.0fm", 0.001, c.CPU},
		{"Memory", "%.0fMi", 1 << 20, c.Memory},
	} {
		cell := func(value *float64) string {
			if value == nil {
				return "unknown"
			}
			return fmt.Sprintf(row.format, *value/row.unit)
		}
		add(row.title, cell(row.Old), cell(row.New), row.Signal)
	}
	add("Other daemons", "", "", c.Neighbors)
	add("Host pressure", "", "", c.Pressure)
	return rows
}

// ErrorLines returns the last error lines of the new pod, without control characters.
func (c Comparison) ErrorLines() (lines []string) {
	for _, line := range slices.Compact(slices.Clone(c.Lines)) {
		lines = append(lines, oneLine(colorCodes.ReplaceAllString(line, "")))
	}
	return lines
}

// describeVerdict is "" without an anomaly. Many bad changes have none, so any other text would read as a passed test.
func describeVerdict(s anomaly.Signal) string {
	switch {
	case s.Verdict != anomaly.Anomaly:
		return ""
	case s.WarnsOnly:
		return "warning, holds no update: " + oneLine(s.Message)
	}
	return "ANOMALY: " + oneLine(s.Message)
}
