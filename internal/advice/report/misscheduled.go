package report

import (
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// Misscheduled lists the pods of a daemon set that keep running on hosts with a NoSchedule taint that it does not tolerate. They are not a
// problem, but the counts of the daemon set omit them.
type Misscheduled struct {
	DaemonSet string   `json:"daemonSet"` // "namespace/name"
	Hosts     []string `json:"hosts"`
	Pods      []string `json:"pods"` // in the order of Hosts
	Message   string   `json:"message"`
	Command   string   `json:"command"` // deletes the pods
}

// HasMisscheduled reports whether a daemon set has pods on hosts that it does not select. Only its Why names them.
func HasMisscheduled(ds *appsv1.DaemonSet) bool { return ds.Status.NumberMisscheduled > 0 }

// MisscheduledHosts returns the reachable hosts that keep a pod although the daemon set does not select them.
func MisscheduledHosts(why *whyinfo.Why) (hosts []whyinfo.Host) {
	mayBeGone := []string{reasons.Silent, reasons.Rebooting, reasons.Terminating}
	for _, h := range why.Hosts {
		isMisscheduled := h.Pod != "" && !h.Placed && !h.Guess
		if isMisscheduled && !slices.Contains(mayBeGone, h.State) {
			hosts = append(hosts, h)
		}
	}
	return hosts
}

func (s *Status) addMisscheduled(ds DaemonSet) {
	if ds.Why == nil {
		return
	}
	hosts := MisscheduledHosts(ds.Why)
	if len(hosts) == 0 {
		return
	}
	m := Misscheduled{DaemonSet: ds.Namespace + "/" + ds.Name}
	for _, h := range hosts {
		m.Hosts, m.Pods = append(m.Hosts, h.Host), append(m.Pods, h.Pod)
	}
	first := hosts[0]
	m.Message = fmt.Sprintf("the pod on %s still runs %s. It gets no updates and would not start again, because %s", first.Host, revisionOfPod(first), first.By)
	if len(hosts) > 1 {
		m.Message += ". Taints also exclude the pods on " + daemonset.Named(m.Hosts[1:])
	}
	m.Command = "picket delete pod " + strings.Join(m.Pods[:min(len(m.Pods), maxDeletedPods)], " ") + NamespaceFlag(ds.Namespace) +
		"  # or remove the taint, or tolerate it"
	s.Misscheduled = append(s.Misscheduled, m)
}

func revisionOfPod(h whyinfo.Host) string {
	if h.Revision == 0 {
		return "a revision that is no longer in the history"
	}
	return fmt.Sprint("revision ", h.Revision)
}
