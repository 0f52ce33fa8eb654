package report

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// RangeOverlap lists the hosts whose pod range overlaps the same other network. It is not a problem: these hosts have no pod in the
// range, or know of no address that the range hides.
type RangeOverlap struct {
	Hosts   []string `json:"hosts"`
	Message string   `json:"message"` // includes the fix
}

// String returns the message with its hosts.
func (o RangeOverlap) String() string { return daemonset.Named(o.Hosts) + ": " + o.Message }

func (s *Status) addRangeOverlaps(nodes []corev1.Node) {
	for _, n := range nodes {
		message := n.Annotations[fleetinfo.AnnotationPodRangeOverlap]
		if message == "" {
			continue
		}
		if i := slices.IndexFunc(s.RangeOverlaps, func(o RangeOverlap) bool { return o.Message == message }); i >= 0 {
			s.RangeOverlaps[i].Hosts = append(s.RangeOverlaps[i].Hosts, n.Name)
			continue
		}
		s.RangeOverlaps = append(s.RangeOverlaps, RangeOverlap{Hosts: []string{n.Name}, Message: message})
	}
}
