package main

import (
	"errors"
	"fmt"
	"io"
	"log"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// The groups of rows that -rows selects.
const (
	groupCreate  = "create"
	groupUpdate  = "update"
	groupRestart = "restart"
	groupBad     = "bad-update"
	groupOutput  = "output"
	groupLost    = "lost"
	groupIdle    = "idle"
)

// perSecond is the unit of the rows in which more is better.
const perSecond = "thousand/s"

// row is a measurement.
type row struct {
	title, unit string
	required    bool // picket must be ahead of every other system
}

var (
	rowCreate        = &row{"Start of a new daemon on all hosts", "s", false}
	rowCommand       = &row{"The command that creates it", "s", false}
	rowUpdate        = &row{"Rolling update, one host at a time", "s", true}
	rowGap           = &row{"Time without the daemon during a host's update", "s", true}
	rowRestart       = &row{"Restart after `kill -9`", "s", true}
	rowSecondRestart = &row{"Restart after a second kill", "s", true}
	rowRollback      = &row{"Rollback of a bad update at the first crash", "s", false}
	rowOutage        = &row{"Time without the daemon in that update, summed over the hosts", "s", false}
	rowLateRollback  = &row{"Rollback of a bad update with five restarts allowed", "s", false}
	rowLateOutage    = &row{"Time without the daemon with these restarts, summed over the hosts", "s", false}
	rowUnhealthy     = &row{"Rollback of an update whose health check fails", "s", false}
	rowShortCPU      = &row{"A host's CPU time per GB of output, in lines of 100 bytes", "s", false}
	rowShortRate     = &row{"Highest rate of such lines", perSecond, false}
	rowLongCPU       = &row{"A host's CPU time per GB of output, in lines of 4,000 bytes", "s", false}
	rowLongRate      = &row{"Highest rate of such long lines", perSecond, false}
	rowLost          = &row{"Detection of a failed host, with default heartbeats", "s", false}
	rowMemory        = &row{"Private memory of a host with ten daemons", "MB", true}
	rowAgentMemory   = &row{"The agent's share of it, with its helpers", "MB", false}
	rowCPU           = &row{"Idle CPU of that host, in percent of a core", "%", false}
	rowControlMemory = &row{"Private memory of the control plane", "MB", false}
	rowControlCPU    = &row{"Idle CPU of the control plane", "%", false}

	allRows = []*row{
		rowCreate, rowCommand, rowUpdate, rowGap, rowRestart, rowSecondRestart, rowRollback, rowOutage, rowLateRollback, rowLateOutage,
		rowUnhealthy, rowLost,
		rowShortCPU, rowShortRate, rowLongCPU, rowLongRate,
		rowMemory, rowAgentMemory, rowCPU, rowControlMemory, rowControlCPU,
	}
)

func (r *row) isBetter(a, b float64) bool {
	if r.unit == perSecond {
		return a > b
	}
	return a < b
}

// summary is the median and the range of a system's samples.
type summary struct{ median, low, high float64 }

func summarize(samples []float64) summary {
	sorted := slices.Sorted(slices.Values(samples))
	n := len(sorted)
	return summary{median: (sorted[(n-1)/2] + sorted[n/2]) / 2, low: sorted[0], high: sorted[n-1]}
}

func (s summary) overlaps(other summary) bool { return s.low <= other.high && other.low <= s.high }

// format omits a range whose ends are equal after rounding, such as that of a single sample.
func (r *row) format(s summary) string {
	text := formatNumber(s.median) + " " + r.unit
	low, high := formatNumber(s.low), formatNumber(s.high)
	if low == high {
		return text
	}
	return fmt.Sprintf("%s (%s to %s)", text, low, high)
}

// formatNumber rounds to two significant digits, but keeps all digits before the point.
func formatNumber(value float64) string {
	decimals := 0
	if value > 0 {
		decimals = max(0, 1-int(math.Floor(math.Log10(value))))
	}
	return strconv.FormatFloat(value, 'f', decimals, 64)
}

type cell struct {
	row    *row
	column string
}

// results is safe for concurrent calls of add.
type results struct {
	mu      sync.Mutex
	samples map[cell]map[string][]float64 // by the contender's id
}

func (r *results) add(c contender, row *row, value float64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	key := cell{row, c.name}
	if r.samples == nil {
		r.samples = map[cell]map[string][]float64{}
	}
	if r.samples[key] == nil {
		r.samples[key] = map[string][]float64{}
	}
	r.samples[key][c.id] = append(r.samples[key][c.id], value)
	log.Printf("%s: %s: %.3f %s", c.id, row.title, value, row.unit)
}

// value summarizes a system's samples. Of several configurations, it returns the one with the best median.
func (r *results) value(row *row, column string) (best summary, measured bool) {
	for _, samples := range r.samples[cell{row, column}] {
		s := summarize(samples)
		if !measured || row.isBetter(s.median, best.median) {
			best, measured = s, true
		}
	}
	return best, measured
}

// standing is how picket compares with another system in a row.
type standing string

const (
	notCompared standing = ""
	ahead       standing = "is ahead of"
	tie         standing = "ties with"
	behind      standing = "is behind"
)

func (r *results) standing(row *row, column string) standing {
	own, measured := r.value(row, picketName)
	other, exists := r.value(row, column)
	switch {
	case !measured || !exists || column == picketName:
		return notCompared
	case own.overlaps(other):
		return tie
	case row.isBetter(own.median, other.median):
		return ahead
	}
	return behind
}

// print writes a Markdown table of the measured rows, and marks each tie with picket. versions has an entry for each column.
func (r *results) print(w io.Writer, columns []string, versions map[string]string) {
	line := "| Measurement |"
	for _, column := range columns {
		line += " " + strings.TrimSpace(column+" "+versions[column]) + " |"
	}
	fmt.Fprintf(w, "%s\n|---|%s\n", line, strings.Repeat("---|", len(columns)))
	for _, row := range allRows {
		line, measured := "| "+row.title+" |", false
		for _, column := range columns {
			text := "none"
			if value, ok := r.value(row, column); ok {
				text, measured = row.format(value), true
			}
			if r.standing(row, column) == tie {
				text += ", tie"
			}
			line += " " + text + " |"
		}
		if measured {
			fmt.Fprintln(w, line)
		}
	}
}

// verdict lists the rows in which picket ties with another system or is behind it, and returns those that are required as an error.
func (r *results) verdict(w io.Writer, columns []string) error {
	var errs []error
	for _, row := range allRows {
		own, _ := r.value(row, picketName)
		for _, column := range columns {
			s := r.standing(row, column)
			if s == notCompared || s == ahead {
				continue
			}
			other, _ := r.value(row, column)
			text := fmt.Sprintf("picket %s %s in %q: %s against %s", s, column, row.title, row.format(own), row.format(other))
			if row.required {
				errs = append(errs, errors.New(text))
			} else {
				fmt.Fprintln(w, text)
			}
		}
	}
	return errors.Join(errs...)
}
