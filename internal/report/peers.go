package report

import (
	"cmp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"
)

// addCondition adds the problem of a Node condition. The message of a Peer... condition begins with the name of the suspected host. The
// problem is listed once under that host, although all its neighbours may report it.
func (s *Status) addCondition(host string, c corev1.NodeCondition, message string) {
	message = cmp.Or(plainMessages[message], message)
	suspect, rest, found := strings.Cut(message, ": ")
	if found && strings.HasPrefix(string(c.Type), "Peer") && len(validation.IsDNS1123Subdomain(suspect)) == 0 {
		if slices.ContainsFunc(s.Problems, func(p Problem) bool { return p.Reason == string(c.Type) && slices.Contains(p.Hosts, suspect) }) {
			return
		}
		if message = rest; suspect != host {
			message = "reported by " + host + ": " + rest
		}
		host = suspect
	}
	s.add(Problem{
		Hosts: []string{host}, Reason: string(c.Type), Message: message, Since: timeOrNil(c.LastTransitionTime), Command: conditionCommand(c.Type, host), groupByMessage: true,
	})
}

// HasNotJoined reports whether the status comes from a host that should be in a fleet and has not reached any other host.
func (s *Status) HasNotJoined() bool {
	return s.Hosts.Total == 1 && slices.ContainsFunc(s.Problems, func(p Problem) bool { return p.Reason == "NotJoined" })
}
