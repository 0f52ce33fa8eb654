package main

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/internal/report"
)

// printGroups prints a line for each group of hosts, and the command that prints one for each host.
func printGroups(why *daemonset.Why, now time.Time, out io.Writer) error {
	rows := []string{"HOSTS\tPLACED\tREVISION\tSTATE\tSINCE\tNAMES\tWHY"}
	groups := report.GroupHosts(why.Hosts)
	for _, g := range groups[:min(len(groups), maxProblems)] {
		h := g.First
		because := h.Message
		if !h.Placed {
			because = h.By
		}
		rows = append(rows, strings.Join([]string{
			strconv.Itoa(len(g.Names)), placedCell(h), revisionCell(h), h.State, sinceCell(h.Since, now), daemonset.Named(g.Names), orNone(because),
		}, "\t"))
	}
	if err := printTable(out, rows...); err != nil {
		return err
	}
	if more := len(groups) - maxProblems; more > 0 {
		fmt.Fprintf(out, "%d more groups are left out.\n", more)
	}
	_, err := fmt.Fprintf(out, "\nEach host: picket why ds/%s%s -o wide\n", why.Name, report.NamespaceFlag(why.Namespace))
	return err
}
