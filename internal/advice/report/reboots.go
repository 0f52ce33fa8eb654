package report

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// RebootingHost is a host that a Job reboots.
type RebootingHost struct {
	Host     string      `json:"host"`
	Job      string      `json:"job"`      // "namespace/name"
	Deadline metav1.Time `json:"deadline"` // when the host has to be back, with its daemons available
}

// IsRebooting reports whether a host reboots on purpose, and is not overdue.
func IsRebooting(n *corev1.Node) bool { return fleetinfo.IsRebooting(n.Annotations) }

// lastingReasons are the reasons of the condition Ready that do not end with a reboot.
var lastingReasons = []string{reasons.NodeDeleted, reasons.PicketdOutdated}

func (s *Status) addRebooting(nodes []corev1.Node) {
	for i := range nodes {
		if r, ok := fleetinfo.RebootOf(nodes[i].Annotations); ok && !r.Overdue {
			s.Rebooting = append(s.Rebooting, RebootingHost{Host: nodes[i].Name, Job: r.Job, Deadline: metav1.NewTime(r.Deadline)})
		}
	}
}

// addAvailability counts a host as ready, not ready, unreachable or rebooting, and adds the problem in that.
func (s *Status) addAvailability(n *corev1.Node, ready corev1.NodeCondition) {
	r, marked := fleetinfo.RebootOf(n.Annotations)
	switch {
	case !marked || slices.Contains(lastingReasons, ready.Reason):
		s.addReady(n.Name, ready)
	case !r.Overdue:
		s.Hosts.Rebooting++
	case ready.Status != corev1.ConditionUnknown: // the host is back, and fails the Job itself
		s.addReady(n.Name, ready)
	default:
		s.Hosts.NotHeard++
		s.add(Problem{
			Hosts: []string{n.Name}, Reason: reasons.RebootOverdue, Since: &metav1.Time{Time: r.Deadline}, Unreachable: true, groupByMessage: true,
			Message: "the host has not returned from its reboot for Job " + r.Job,
			Command: "journalctl -b -p warning  # on the console of " + n.Name + "; if the host is permanently gone, run: picket delete node " + n.Name,
		})
	}
}

// whyJobCommand returns the command that explains the Job "namespace/name".
func whyJobCommand(key string) string {
	namespace, name, _ := strings.Cut(key, "/")
	return "picket why job/" + name + NamespaceFlag(namespace)
}

func (s *Status) isRebooting(host string) bool {
	return slices.ContainsFunc(s.Rebooting, func(r RebootingHost) bool { return r.Host == host })
}

// RebootNote returns a sentence about the rebooting hosts; "" if there are none.
func (s *Status) RebootNote() string {
	if len(s.Rebooting) == 0 {
		return ""
	}
	var hosts []string
	for _, r := range s.Rebooting {
		hosts = append(hosts, r.Host)
	}
	last := slices.MaxFunc(s.Rebooting, func(a, b RebootingHost) int { return a.Deadline.Compare(b.Deadline.Time) })
	return fmt.Sprintf("Job %s is rebooting %s, which must be back by %s.", last.Job, daemonset.Named(hosts), last.Deadline.UTC().Format(time.RFC3339))
}
