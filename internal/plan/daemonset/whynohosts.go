package daemonset

import (
	"slices"
	"strings"

	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// maxExclusions limits how many different causes the message of the state NoHosts has.
const maxExclusions = 3

// noHosts returns why no host runs a DaemonSet, and a command that shows the hosts' labels or taints.
func (b whyBuilder) noHosts(hosts []whyinfo.Host) (message, command string) {
	var causes, unreported []string
	names := map[string][]string{}
	command = "picket get nodes --show-labels"
	for _, h := range hosts {
		if h.Placed { // by its labels; it would count if it had sent a status
			unreported = append(unreported, h.Host)
			continue
		}
		if names[h.By] == nil {
			causes = append(causes, h.By)
		}
		names[h.By] = append(names[h.By], h.Host)
	}
	if len(unreported) > 0 {
		return "this DaemonSet matches only hosts that have not reported on it yet: " + Named(unreported), "picket describe node " + unreported[0]
	}
	if i := slices.IndexFunc(hosts, func(h whyinfo.Host) bool { return h.Stop != nil }); i >= 0 {
		target := "ds/" + b.ds.Name + inNamespace(b.ds)
		message = "this DaemonSet runs on no host: it was " + hosts[i].Stop.String() + ". To start it, run: picket start " + target + " --all"
		return message, "picket why " + target + " -o wide"
	}
	// A taint is checked last: these hosts match otherwise, so they are the ones that the user meant.
	tainted := slices.IndexFunc(b.statuses, b.isExcludedByTaint)
	if tainted >= 0 {
		command = "picket describe node " + b.statuses[tainted].Node
	}
	var parts []string
	for _, reason := range causes[:min(len(causes), maxExclusions)] {
		parts = append(parts, reason+" ("+Named(names[reason])+")")
	}
	if len(causes) > maxExclusions {
		parts = append(parts, "other hosts are excluded for other reasons")
	}
	return "this DaemonSet matches no host" + withPrefix(": ", strings.Join(parts, "; ")), command
}

// isExcludedByTaint reports whether hostPlacement names a taint for a host that is not placed.
func (b whyBuilder) isExcludedByTaint(s Status) bool {
	code := s.Code
	here := Place(b.ds, b.nodes[s.Node])
	if !here.ShouldRun {
		code = here.cause.code
	}
	return code == CodeTaint || code == CodeEvicted
}
