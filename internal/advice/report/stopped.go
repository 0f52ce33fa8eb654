package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/exits"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/stopped"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// Stopped lists the hosts on which one user has stopped a daemon set.
type Stopped struct {
	DaemonSet string      `json:"daemonSet"` // "namespace/name"
	Hosts     []string    `json:"hosts"`
	User      string      `json:"user"`
	Since     metav1.Time `json:"since"` // the earliest stop
	Message   string      `json:"message"`
	Command   string      `json:"command"` // starts it on these hosts
}

// addStops omits the stops of daemon sets that do not exist.
func (s *Status) addStops(in Input) {
	for i := range in.Nodes {
		for _, stop := range stopped.On(&in.Nodes[i]) {
			exists := func(ds DaemonSet) bool { return ds.Namespace == stop.Namespace && ds.Name == stop.DaemonSet }
			if slices.ContainsFunc(in.DaemonSets, exists) {
				s.addStop(in.Nodes[i].Name, stop)
			}
		}
	}
	slices.SortStableFunc(s.Stopped, func(a, b Stopped) int { return cmp.Compare(a.DaemonSet, b.DaemonSet) })
}

// omitNotesAboutStops removes the note that a daemon set has no hosts, if a stop says that already.
func (s *Status) omitNotesAboutStops() {
	for i := range s.DaemonSets {
		line := &s.DaemonSets[i]
		isStopped := slices.ContainsFunc(s.Stopped, func(stop Stopped) bool { return stop.DaemonSet == line.Namespace+"/"+line.Name })
		if isStopped && line.Rollout == reasons.NoHosts {
			line.Message, line.Command = "", ""
		}
	}
}

func (s *Status) addStop(host string, stop stopped.Stop) {
	key := stop.Namespace + "/" + stop.DaemonSet
	i := slices.IndexFunc(s.Stopped, func(o Stopped) bool { return o.DaemonSet == key && o.User == stop.User })
	if i < 0 {
		i = len(s.Stopped)
		s.Stopped = append(s.Stopped, Stopped{DaemonSet: key, User: stop.User, Since: metav1.NewTime(stop.Since)})
	}

	group := &s.Stopped[i]
	group.Hosts = append(group.Hosts, host)
	if stop.Since.Before(group.Since.Time) {
		group.Since.Time = stop.Since
	}
	group.Message = fmt.Sprintf("stopped by %s at %s", group.User, group.Since.UTC().Format(time.RFC3339))
	group.Command = "picket start ds/" + stop.DaemonSet + NamespaceFlag(stop.Namespace) + " --host " + group.Hosts[0]
	if len(group.Hosts) > 1 {
		group.Command += "  # or --all"
	}
}

// String returns "default/web on host-03: stopped by USER at TIME".
func (s Stopped) String() string {
	return s.DaemonSet + " on " + daemonset.Named(s.Hosts) + ": " + s.Message
}

// WhyOnHost returns the command that explains a daemon on one host.
func WhyOnHost(namespace, name, host string) string {
	return "picket why ds/" + name + NamespaceFlag(namespace) + " --host " + host
}

// DescribeUncleanStops returns a sentence about the old pods that have crashed or were killed while they stopped, and a command that shows
// their last lines. Both are "" if there are no such pods.
func DescribeUncleanStops(why *whyinfo.Why) (message, command string) {
	var outcomes []exits.Outcome
	hosts := map[exits.Outcome][]string{}
	for _, h := range why.Hosts {
		if !h.LastStop.IsUncleanStop() {
			continue
		}
		if hosts[h.LastStop] == nil {
			outcomes = append(outcomes, h.LastStop)
		}
		hosts[h.LastStop] = append(hosts[h.LastStop], h.Host)
	}
	if len(outcomes) == 0 {
		return "", ""
	}

	var parts []string
	for _, o := range outcomes {
		parts = append(parts, "on "+daemonset.Named(hosts[o])+", the previous pod "+o.Text())
	}
	command = "picket logs ds/" + why.Name + NamespaceFlag(why.Namespace) + " --host " + hosts[outcomes[0]][0] + " --previous --tail 20"
	return strings.Join(parts, "; ") + ". It may not have saved its state", command
}
