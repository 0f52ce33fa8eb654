package daemonset

import (
	"slices"
	"strings"
)

// maxExclusions limits how many different reasons the message of RolloutNoHosts has.
const maxExclusions = 3

// noHosts returns why no host runs a DaemonSet, and a command that shows the hosts' labels or taints.
func noHosts(hosts []WhyHost) (message, command string) {
	var reasons, unreported []string
	names := map[string][]string{}
	command = "picket get nodes --show-labels"
	for _, h := range hosts {
		if h.Placed { // by its labels; it would count if it had sent a status
			unreported = append(unreported, h.Host)
			continue
		}
		if names[h.By] == nil {
			reasons = append(reasons, h.By)
		}
		names[h.By] = append(names[h.By], h.Host)
	}
	if len(unreported) > 0 {
		return "this DaemonSet matches only hosts that have not reported on it yet: " + Named(unreported), "picket describe node " + unreported[0]
	}
	// A taint is checked last: these hosts match otherwise, so they are the ones that the user meant.
	if i := slices.IndexFunc(reasons, func(reason string) bool { return strings.HasPrefix(reason, "taint ") }); i >= 0 {
		command = "picket describe node " + names[reasons[i]][0]
	}
	var parts []string
	for _, reason := range reasons[:min(len(reasons), maxExclusions)] {
		parts = append(parts, reason+" ("+Named(names[reason])+")")
	}
	if len(reasons) > maxExclusions {
		parts = append(parts, "other hosts are excluded for other reasons")
	}
	return "this DaemonSet matches no host" + withPrefix(": ", strings.Join(parts, "; ")), command
}
