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
		rowCreate, rowCommand, rowUpdate, rowGap, rowRestart, rowSecondRestart, rowRollback, rowOutage, rowLateRollback, rowLateOutage, rowLost,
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

// format rounds to two significant digits, but keeps all digits before the point.
func (r *row) format(value float64) string {
	decimals := 0
	if value > 0 {
		decimals = max(0, 1-int(math.Floor(math.Log10(value))))
	}
	return strconv.FormatFloat(value, 'f', decimals, 64) + " " + r.unit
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

// value returns the median, or the best median of a system that ran in several configurations.
func (r *results) value(row *row, column string) (best float64, measured bool) {
	for _, samples := range r.samples[cell{row, column}] {
		sorted := slices.Sorted(slices.Values(samples))
		if median := (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2; !measured || row.isBetter(median, best) {
			best, measured = median, true
		}
	}
	return best, measured
}

// print writes a Markdown table of the measured rows. versions has an entry for each column.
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
			line += " " + text + " |"
		}
		if measured {
			fmt.Fprintln(w, line)
		}
	}
}

// verdict lists the rows in which another system is at least as good as picket, and returns those that are required as an error.
func (r *results) verdict(w io.Writer, columns []string) error {
	var errs []error
	for _, row := range allRows {
		own, measured := r.value(row, picketName)
		for _, column := range columns {
			other, exists := r.value(row, column)
			if !measured || !exists || column == picketName || row.isBetter(own, other) {
				continue
			}
			text := fmt.Sprintf("picket is not ahead of %s in %q: %s against %s", column, row.title, row.format(own), row.format(other))
			if row.required {
				errs = append(errs, errors.New(text))
			} else {
				fmt.Fprintln(w, text)
			}
		}
	}
	return errors.Join(errs...)
}
