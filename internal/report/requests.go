package report

import (
	"regexp"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

var workloadLine = regexp.MustCompile(`^(DaemonSet|Pod) ([a-z0-9-]+)/([a-z0-9.-]+): (.*)$`)

// addRefusedRequests adds the problems in condition.PodRequestsRefused. A DaemonSet gets one problem, with the message of its first host.
func (s *Status) addRefusedRequests(host string, c corev1.NodeCondition) {
	for line := range strings.SplitSeq(c.Message, "\n") {
		p := Problem{
			Hosts: []string{host}, Reason: string(c.Type), Message: line, Since: timeOrNil(c.LastTransitionTime),
			Command: conditionCommand(c, host), groupByMessage: true,
		}
		if match := workloadLine.FindStringSubmatch(line); match != nil {
			kind, namespace, name := match[1], match[2], match[3]
			if kind == "DaemonSet" {
				p.DaemonSet, p.Message, p.groupByMessage = namespace+"/"+name, match[4], false
				name = "ds/" + name
			}
			p.Command = "picket logs " + name + NamespaceFlag(namespace)
		}
		s.add(p)
	}
}
