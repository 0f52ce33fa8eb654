package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// withCounters runs a phase, and prints the counters that it has changed. The scrapes are outside of the phase's measurements.
func (a *agents) withCounters(ctx context.Context, phase string, run func(context.Context)) {
	first, firstUsage := scrape(ctx, a.processes), readUsage(a.processes)
	run(ctx)
	if ctx.Err() != nil {
		return
	}
	lastUsage := readUsage(a.processes)
	before, after, hosts := map[string]float64{}, map[string]float64{}, 0.0
	for i, text := range scrape(ctx, a.processes) {
		if text == "" || first[i] == "" {
			continue
		}
		hosts++
		addCounters(before, first[i], firstUsage.bytes[i])
		addCounters(after, text, lastUsage.bytes[i])
		if a.logs == "" {
			continue
		}
		if err := a.keep(a.processes[i], phase+".metrics", []byte(text)); err != nil {
			a.report.logf("cannot keep the metrics: %v", err)
		}
	}
	a.report.logf("%s: counters, as the mean of the %.0f hosts that responded", phase, hosts)
	var rows []string
	for _, name := range slices.Sorted(maps.Keys(after)) {
		if from, to := before[name]/hosts, after[name]/hosts; from != to {
			rows = append(rows, fmt.Sprintf("\t%s\t%s\t%s\t%s", name, format(from), format(to), format(to-from)))
		}
	}
	a.report.printTable("\tCOUNTER\tBEFORE\tAFTER\tINCREASE", rows)
}

// printStartCounters prints the counters since the agents' start, and reports whether the measurement continues.
func (a *agents) printStartCounters(ctx context.Context) bool {
	totals, used := map[string]float64{}, readUsage(a.processes)
	for i, text := range scrape(ctx, a.processes) {
		addCounters(totals, text, used.bytes[i])
	}
	var rows []string
	for _, name := range slices.Sorted(maps.Keys(totals)) {
		if totals[name] != 0 {
			rows = append(rows, fmt.Sprintf("\t%s\t%s", name, format(totals[name]/float64(len(a.processes)))))
		}
	}
	a.report.printTable("\tCOUNTER\tMEAN AFTER THE START", rows)
	return ctx.Err() == nil
}

// addCounters adds the counters of a host. The kernel does not count bytes by protocol, so those of UDP come from the agent's metrics.
func addCounters(totals map[string]float64, metrics string, wireBytes float64) {
	const headers = 14 + 20 + 8 + 5 // Ethernet, IPv4, UDP, and memberlist's label with the name of the lab's fleet
	sent := func(suffix string) float64 {
		return number(fieldsAfter(metrics, "\npicket_gossip_packet_size_bytes_"+suffix+`{direction="sent"}`), 0)
	}
	udp := sent("sum") + headers*sent("count")
	totals["wire: bytes sent as UDP (estimate)"] += udp
	totals["wire: bytes sent as TCP and other"] += wireBytes - udp
	for line := range strings.Lines(metrics) {
		line, ours := strings.CutPrefix(line, "picket_")
		if space := strings.LastIndexByte(line, ' '); ours && space > 0 && isFleetCounter(line[:space]) {
			totals[line[:space]] += number(strings.Fields(line[space:]), 0)
		}
	}
}

// isFleetCounter reports whether a series, without the prefix picket_, is a counter of membership, replication or gossip.
func isFleetCounter(series string) bool {
	name, _, _ := strings.Cut(series, "{")
	words := strings.Split(name, "_")
	return slices.Contains([]string{"cluster", "replication", "gossip"}, words[0]) &&
		slices.Contains([]string{"total", "sum", "count"}, words[len(words)-1])
}
