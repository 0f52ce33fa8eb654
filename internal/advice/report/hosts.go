package report

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/statusof"
)

// addHosts counts the hosts, and adds the problems in their Node conditions.
func (s *Status) addHosts(nodes []corev1.Node) {
	s.Hosts.Total = len(nodes)
	cannotSave := map[string]bool{}
	for i := range nodes {
		cannotSave[nodes[i].Name] = statusof.Node(&nodes[i], condition.StorageFailed.Type).Status == corev1.ConditionTrue
	}
	for i := range nodes {
		n := &nodes[i]
		if n.Spec.Unschedulable {
			s.Hosts.Cordoned++
		}
		pressure, daemons, rebooting := false, DaemonConditions(n), IsRebooting(n)
		ready := corev1.NodeCondition{Status: corev1.ConditionUnknown, Message: "no status reported yet"}
		for _, c := range n.Status.Conditions {
			row, _ := condition.Lookup(c.Type)
			switch d, fromDaemon := daemons[c.Type]; {
			case c.Type == corev1.NodeReady:
				ready = c
			case rebooting && (fromDaemon || row.DuringReboot):
			case row == condition.NotJoined && len(s.Rebooting) > 0 && len(s.Rebooting) == len(nodes)-1: // all other hosts are rebooting
			case fromDaemon:
				if d.Bad {
					s.add(daemonProblem(n.Name, d.Daemon, c))
				}
			case c.Status == corev1.ConditionTrue:
				pressure = pressure || strings.HasSuffix(string(c.Type), "Pressure")
				for _, f := range findingsOf(n, c, row) {
					if f.Cause != finding.LargePacketsLost || !cannotSave[f.Host] { // a disk that hangs also makes requests time out
						s.addFinding(n, c, row, f)
					}
				}
			}
		}
		if pressure {
			s.Hosts.Pressure++
		}
		s.addAvailability(n, ready)
	}
}

func (s *Status) addReady(host string, ready corev1.NodeCondition) {
	p := Problem{Hosts: []string{host}, Reason: ready.Reason, Message: condition.WithoutHost(host, ready.Message), Since: timeOrNil(ready.LastTransitionTime)}
	switch ready.Status {
	case corev1.ConditionTrue:
		s.Hosts.Ready++
		return
	case corev1.ConditionFalse:
		s.Hosts.NotReady++
		p.Command = "journalctl -u picketd -u containerd  # on " + host
		switch ready.Reason {
		case reasons.ContainerdUnreachable:
			p.Command = "systemctl status containerd  # on " + host + "; then start or restart containerd"
		case reasons.NodeDeleted:
			p.Command = "picket admit " + host + "  # on a door, to let the host rejoin"
		case reasons.PicketdOutdated:
			p.Command = "picketd --version  # on " + host + "; then install the release that the other hosts run"
		}
	default:
		s.Hosts.NotHeard++
		p.Unreachable = true
		p.Command = "picket status  # on " + host
		if ready.Reason == reasons.NodeDown {
			p.Command += ", after you start it"
		}
		p.Command += "; if the host is permanently gone, run: picket delete node " + host
	}
	s.add(p)
}

// HasNotJoined reports whether the status comes from a host that should be in a fleet and has not reached any other host.
func (s *Status) HasNotJoined() bool {
	return s.Hosts.Total == 1 && slices.ContainsFunc(s.Problems, func(p Problem) bool { return p.Reason == string(condition.NotJoined.Type) })
}

// addKeys reports the hosts whose gossip keys or authorities differ from the majority: their files are outdated, or a rotation is in
// progress.
func (s *Status) addKeys(nodes []corev1.Node) {
	s.addOutliers(nodes, pki.AnnotationGossipKeys, reasons.OtherGossipKeys, "the gossip keys differ: this host has %s, but most hosts have %s")
	s.addOutliers(nodes, pki.AnnotationAuthorities, reasons.OtherAuthorities, "the CA bundle (ca.crt) differs: this host has %s, but most hosts have %s")
}

// addOutliers reports the hosts whose annotation differs from the most common value. Hosts without the annotation are ignored.
func (s *Status) addOutliers(nodes []corev1.Node, annotation, reason, message string) {
	hosts, most := map[string]int{}, ""
	for _, n := range nodes {
		value := n.Annotations[annotation]
		hosts[value]++
		if value != "" && (most == "" || hosts[value] > hosts[most]) {
			most = value
		}
	}
	for _, n := range nodes {
		if value := n.Annotations[annotation]; value != "" && value != most {
			s.add(Problem{Hosts: []string{n.Name}, Reason: reason, Message: fmt.Sprintf(message, value, most), Command: "picket describe node " + n.Name, groupByMessage: true})
		}
	}
}
