package localpods

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/runtime"
)

// A host port belongs to one pod at a time, whether the pod publishes the port (hostPort) or listens on it directly (hostNetwork). As in
// Kubernetes, a pod whose port is in use is Pending until the port is free. A DaemonSet reserves its ports between two of its pods, also
// across a reboot.

// noFreePorts is Kubernetes' message for a pod whose port is taken.
const noFreePorts = "0/1 nodes are available: 1 node(s) didn't have free ports for the requested pod ports: "

// unavailablePort describes a host port that a new pod cannot get, and who has it. It returns "" if the pod gets all its ports.
func (m *Manager) unavailablePort(p *corev1.Pod) string {
	if taken := m.takenPort(p); taken != "" {
		return taken
	}
	return m.portOfProgram(p)
}

// takenPort describes a host port that the pod needs and that another pod or DaemonSet holds. It returns "" if all ports are free. Pods of
// one DaemonSet do not conflict: the planner starts the next pod only after the previous pod has exited.
func (m *Manager) takenPort(p *corev1.Pod) string {
	wanted, owner := pod.HostPorts(p), pods.Owner(p)
	if len(wanted) == 0 {
		return ""
	}
	var taken []string
	for uid, h := range m.Pods.ByUID {
		if uid == p.UID || (pods.IsDaemon(p) && pods.Owner(h.Pod) == owner) || !h.HasPorts() {
			continue
		}
		if port := pods.CommonPort(wanted, pod.HostPorts(h.Pod)); port != "" {
			taken = append(taken, port+" is taken by pod "+h.Pod.Namespace+"/"+h.Pod.Name)
		}
	}
	for name, d := range m.specs.Entries {
		if name == owner || d.Object == nil || !m.Pods.ByOwner.IsBetweenPods(name) {
			continue
		}
		if port := pods.CommonPort(wanted, d.Memory.Ports); port != "" {
			taken = append(taken, port+" is reserved for the next pod of DaemonSet "+name.String())
		}
	}
	if len(taken) == 0 {
		return ""
	}
	return slices.Min(taken)
}

// PortsOf returns the host ports that a DaemonSet holds here: the ports of its pod or, until the next pod exists, of its last pod.
func (m *Manager) PortsOf(name types.NamespacedName, placed bool) []corev1.ContainerPort {
	for _, h := range m.Pods.ByOwner.Of(name) {
		switch {
		case h.Stop != nil:
		case h.PortWait.Taken != "":
			return nil
		default:
			return pod.HostPorts(h.Pod)
		}
	}
	if !placed {
		return nil
	}
	return m.specs.Entries[name].Memory.Ports
}

// startPod runs a new pod on this host, at once or when its host ports are free.
func (m *Manager) startPod(p *corev1.Pod, now time.Time) error {
	taken := m.unavailablePort(p)
	if err := m.Pods.Create(p, pods.PortWait{Taken: taken, Since: now}, m.contentsDeadline(p, now), now); err != nil {
		return err
	}
	if taken == "" {
		return nil
	}
	m.markUnschedulable(m.Pods.ByUID[p.UID], taken)
	return nil
}

// markUnschedulable publishes a pod as Pending because of a taken port, as Kubernetes shows a pod that cannot be scheduled.
func (m *Manager) markUnschedulable(h *pods.Pod, taken string) {
	h.PortWait.Set(taken, m.Now())
	h.Pod = h.Pod.DeepCopy()
	scheduled := corev1.PodCondition{
		Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: corev1.PodReasonUnschedulable, Message: noFreePorts + taken,
		LastTransitionTime: metav1.NewTime(h.PortWait.Since),
	}
	ready := scheduled
	ready.Type = corev1.PodReady // metrics and alerts read it
	h.Pod.Status = corev1.PodStatus{Phase: corev1.PodPending, Message: taken, Conditions: []corev1.PodCondition{ready, scheduled}}
	m.Pods.Publish(h)
	m.Events.Record(events.ReferenceTo("v1", "Pod", h.Pod), corev1.EventTypeWarning, reasons.FailedScheduling, noFreePorts+taken)
	m.specs.EntryOf(pods.Owner(h.Pod)).MarkDirty()
}

// AssignFreedPorts starts the pods whose host ports have become free, the oldest first, and updates the status of the other waiting pods.
// It reports whether anything has changed.
func (m *Manager) AssignFreedPorts() (changed bool) {
	if !m.Adopted || m.hosts.Status.GoingDown {
		return false
	}
	prepared := func(h *pods.Pod) bool { return h.Warm && !h.ImagesOnly && !h.Dropped }
	for _, h := range m.Pods.ByUID.OldestFirst(func(h *pods.Pod) bool { return h.StopRequest() == nil && (h.PortWait.Taken != "" || prepared(h)) }) {
		taken := m.takenPort(h.Pod)
		if taken == "" {
			taken = m.recentPortOfProgram(h)
		}
		if taken == h.PortWait.Taken {
			continue
		}
		changed = true
		switch {
		case prepared(h): // the planner keeps the old pod while the port is in use
			h.PortWait.Set(taken, m.Now())
			m.specs.EntryOf(pods.Owner(h.Pod)).MarkDirty()
		case taken == "":
			h.PortWait, h.ContentsDeadline = pods.PortWait{}, time.Time{}
			h.Worker.Release()
		default:
			m.markUnschedulable(h, taken)
		}
	}
	return changed
}

// assignPortsAtStart assigns the host ports when the agent starts: first to running pods, then to pods of DaemonSets that held the ports
// before, then by age.
func (m *Manager) assignPortsAtStart(byPod map[types.UID][]runtime.ContainerStatus) {
	rank := func(h *pods.Pod) int {
		mayRun := func(c runtime.ContainerStatus) bool { return c.State.MayRun() }
		switch {
		case h.StopRequest() != nil || slices.ContainsFunc(byPod[h.Pod.UID], mayRun):
			return 0
		case pods.CommonPort(pod.HostPorts(h.Pod), m.specs.EntryOf(pods.Owner(h.Pod)).Memory.Ports) != "":
			return 1
		}
		return 2
	}
	list := m.Pods.ByUID.OldestFirst(func(h *pods.Pod) bool { return !h.Warm && h.Worker == nil })
	slices.SortStableFunc(list, func(a, b *pods.Pod) int { return cmp.Compare(rank(a), rank(b)) })
	for _, h := range list {
		h.PortWait.Taken = "not decided yet"
	}
	for _, h := range list {
		h.PortWait = pods.PortWait{}
		taken := m.takenPort(h.Pod)
		if taken == "" && h.HasPorts() && !hasStarted(byPod[h.Pod.UID]) {
			taken = m.portOfProgram(h.Pod)
		}
		switch {
		case h.StopRequest() != nil, taken == "":
			// The pod does not wait.
		case rank(h) > 0:
			m.markUnschedulable(h, taken)
		default: // an older release let both run
			m.Events.Record(events.ReferenceTo("v1", "Pod", h.Pod), corev1.EventTypeWarning, reasons.HostPortConflict, taken+" too; both pods keep running until one of them is replaced")
		}
	}
}
