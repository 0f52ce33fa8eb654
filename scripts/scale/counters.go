package main

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"text/tabwriter"
)

// counterLine matches the samples of the counters of membership, replication and gossip.
var counterLine = regexp.MustCompile(`(?m)^picket_((?:cluster|replication|gossip)_\w+_(?:total|sum|count)(?:\{.*\})?) (\S+)$`)

// withCounters runs a phase, and prints the counters that it has changed. The scrapes are outside of the phase's measurements.
func (a *agents) withCounters(ctx context.Context, phase string, run func(context.Context)) {
	first := scrape(ctx, a.processes)
	run(ctx)
	if ctx.Err() != nil {
		return
	}
	before, after, hosts := map[string]float64{}, map[string]float64{}, 0.0
	for i, text := range scrape(ctx, a.processes) {
		if text == "" || first[i] == "" {
			continue
		}
		hosts++
		addCounters(before, first[i])
		addCounters(after, text)
		if a.logs == "" {
			continue
		}
		if err := a.keep(a.processes[i], phase+".metrics", []byte(text)); err != nil {
			a.report.logf("cannot keep the metrics: %v", err)
		}
	}
	a.report.logf("%s: counters, as the mean of the %.0f hosts that responded", phase, hosts)
	w := tabwriter.NewWriter(a.report.out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "\t\tCOUNTER\tBEFORE\tAFTER\tINCREASE")
	for _, name := range slices.Sorted(maps.Keys(after)) {
		if from, to := before[name]/hosts, after[name]/hosts; from != to {
			fmt.Fprintf(w, "\t\t%s\t%s\t%s\t%s\n", name, format(from), format(to), format(to-from))
		}
	}
	_ = w.Flush()
}

func addCounters(totals map[string]float64, metrics string) {
	for _, match := range counterLine.FindAllStringSubmatch(metrics, -1) {
		value, _ := strconv.ParseFloat(match[2], 64)
		totals[match[1]] += value
	}
}
