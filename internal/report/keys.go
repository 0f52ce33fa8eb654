package report

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/cluster/pki"
)

// addKeys reports the hosts whose gossip keys or authorities differ from the majority: their files are outdated, or a rotation is in
// progress.
func (s *Status) addKeys(nodes []corev1.Node) {
	s.addOutliers(nodes, pki.AnnotationGossipKeys, "OtherGossipKeys", "it has the gossip keys %s, and most hosts have %s")
	s.addOutliers(nodes, pki.AnnotationAuthorities, "OtherAuthorities", "it has the authorities %s in ca.crt, and most hosts have %s")
}

// addOutliers reports the hosts whose annotation differs from the most common value. Hosts without the annotation are ignored.
func (s *Status) addOutliers(nodes []corev1.Node, annotation, reason, message string) {
	hosts, most := map[string]int{}, ""
	for _, n := range nodes {
		value := n.Annotations[annotation]
		if hosts[value]++; value != "" && (most == "" || hosts[value] > hosts[most]) {
			most = value
		}
	}
	for _, n := range nodes {
		if value := n.Annotations[annotation]; value != "" && value != most {
			s.add(Problem{Hosts: []string{n.Name}, Reason: reason, Message: fmt.Sprintf(message, value, most), Command: "picket describe node " + n.Name, groupByMessage: true})
		}
	}
}
