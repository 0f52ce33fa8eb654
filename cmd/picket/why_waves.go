package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/internal/report"
)

// printWaves prints a line for each wave of an update in progress. If there are too many waves, it omits the completed and the last waves.
func printWaves(why *daemonset.Why, out io.Writer) error {
	waves := why.Waves
	if len(waves) == 0 || why.Rollout.State == daemonset.RolloutComplete || why.Rollout.State == daemonset.RolloutNoHosts {
		return nil
	}
	first := 0
	if len(waves) > maxProblems {
		first = slices.IndexFunc(waves, func(w daemonset.WhyWave) bool { return w.State != daemonset.WaveDone })
		first = min(max(first, 0), len(waves)-maxProblems)
	}
	rows := []string{"WAVE\tSELECTOR\tHOSTS\tUPDATED\tAVAILABLE\tSTATE\tUNTIL"}
	for i, w := range waves[first:min(len(waves), first+maxProblems)] {
		rows = append(rows, fmt.Sprintf("%d\t%s\t%d\t%d\t%d\t%s\t%s", first+i+1, cmp.Or(w.Selector, "<all others>"), w.Hosts, w.Updated, w.Available, w.State, untilCell(w)))
	}
	if more := len(waves) - maxProblems; more > 0 {
		rows = append(rows, fmt.Sprintf("%d more are in picket why ds/%s%s -o yaml", more, why.Name, report.NamespaceFlag(why.Namespace)))
	}
	return printTable(out, append(rows, "")...)
}

// untilCell returns what ends a wave, as far as it is known.
func untilCell(w daemonset.WhyWave) string {
	switch {
	case w.Until != nil:
		return w.Until.UTC().Format(time.RFC3339)
	case w.Hold && w.State != daemonset.WaveDone:
		return "promoted"
	}
	return orNone("")
}
