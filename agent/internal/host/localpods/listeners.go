package localpods

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/sys/hostport"
	"github.com/picketd/picket/runtime"
)

// A published port takes the traffic of a program that listens on the host. Docker is such a program for each port that it publishes. So a
// new claim waits for that program as it does for another pod. A DaemonSet that has had the port on this host keeps it, with a warning.

// listenerCheckInterval is the shortest time between two checks for a pod that does not have its ports yet.
const listenerCheckInterval = time.Second

// conflict is a listener whose traffic a published port takes.
type conflict struct {
	port     corev1.ContainerPort
	listener hostport.Listener
}

func (c conflict) String() string {
	return fmt.Sprintf("host port %d/%s is used by a program of the host or by a Docker container, which listens on %s",
		c.port.HostPort, cmp.Or(c.port.Protocol, corev1.ProtocolTCP), c.listener.Address)
}

func (c conflict) advice() string {
	return fmt.Sprintf("find the program with ss -tulpn sport = %d, and stop it, move it to a loopback address, or choose another port", c.port.HostPort)
}

// publishedPorts returns the host ports that are forwarded to a pod. With hostNetwork, the pod opens its ports itself.
func publishedPorts(p *corev1.Pod) []corev1.ContainerPort {
	if p.Spec.HostNetwork {
		return nil
	}
	return pod.HostPorts(p)
}

// readListeners returns the sockets that listen on the host.
func (m *Manager) readListeners() []hostport.Listener {
	listeners, err := m.listeners()
	if err != nil {
		m.Log.Warn("cannot check whether a program listens on a pod's host ports", "error", err)
	}
	return listeners
}

// findConflict returns the first listener that conflicts with one of a pod's ports. The listeners of the pods that it replaces do not count.
func (m *Manager) findConflict(p *corev1.Pod, ports []corev1.ContainerPort, listeners []hostport.Listener) (conflict, bool) {
	for _, port := range ports {
		protocol := string(cmp.Or(port.Protocol, corev1.ProtocolTCP))
		for _, l := range listeners {
			if l.RelationTo(protocol, port.HostIP, port.HostPort) == hostport.Conflict && !m.isOfPredecessor(l, p) {
				return conflict{port, l}, true
			}
		}
	}
	return conflict{}, false
}

// isOfPredecessor reports whether a listener belongs to another pod of the same DaemonSet. A pod with hostNetwork need not declare its ports.
func (m *Manager) isOfPredecessor(l hostport.Listener, p *corev1.Pod) bool {
	return pods.IsDaemon(p) && slices.ContainsFunc(m.Pods.ByOwner.Of(pods.Owner(p)), func(old *pods.Pod) bool {
		return old.Pod.Spec.HostNetwork && old.HasPorts() && l.MayBelongToPod(string(old.Pod.UID))
	})
}

// portOfProgram describes a host port that the pod claims for the first time, and on which a program listens; "" if there is none.
func (m *Manager) portOfProgram(p *corev1.Pod) string {
	claimed := publishedPorts(p)
	if d := m.specs.Entries[pods.Owner(p)]; d != nil && pods.IsDaemon(p) {
		claimed = slices.DeleteFunc(claimed, func(port corev1.ContainerPort) bool { return pods.IncludesPort(d.Memory.HeldPorts, port) })
	}
	if len(claimed) == 0 {
		return ""
	}
	c, found := m.findConflict(p, claimed, m.readListeners())
	if !found {
		return ""
	}
	return c.String() + ": " + c.advice()
}

// recentPortOfProgram is portOfProgram for every round of the loop.
func (m *Manager) recentPortOfProgram(h *pods.Pod) string {
	if now := m.Now(); now.Sub(h.Listeners.At).Abs() >= listenerCheckInterval {
		h.Listeners = pods.ListenerCheck{Taken: m.portOfProgram(h.Pod), At: now}
	}
	return h.Listeners.Taken
}

// ReportCutOffPrograms reports the programs that lose their traffic to a pod. It is called regularly, because a program can start at any
// time, and its listen call succeeds.
func (m *Manager) ReportCutOffPrograms() {
	listeners := sync.OnceValue(m.readListeners)
	var messages []string
	reported := map[types.UID]string{}
	for _, p := range core.OwnPods(m.Env) {
		ports := publishedPorts(p)
		if h := m.Pods.ByUID[p.UID]; len(ports) == 0 || h == nil || !h.HasPorts() {
			continue
		}
		c, found := m.findConflict(p, ports, inFamiliesOf(p, ports, listeners()))
		if !found {
			continue
		}
		messages = append(messages, fmt.Sprintf("%s. Pod %s/%s gets that program's traffic: %s", c, p.Namespace, p.Name, c.advice()))
		reported[p.UID] = c.String()
		if m.cutOff[p.UID] != c.String() {
			m.Events.Record(events.ReferenceTo("v1", "Pod", p), corev1.EventTypeWarning, reasons.HostPortConflict,
				c.String()+". The pod keeps the port, and gets that program's traffic: "+c.advice())
		}
	}
	m.cutOff = reported
	slices.Sort(messages)
	m.hosts.SetProblem(condition.HostPortConflict, reasons.ProgramCutOff, nodes.Shorten(strings.Join(messages, "; ")))
}

// inFamiliesOf returns the listeners on a pod's ports in the IP families of its addresses. The ports are published only in these families.
func inFamiliesOf(p *corev1.Pod, ports []corev1.ContainerPort, listeners []hostport.Listener) (selected []hostport.Listener) {
	for _, l := range listeners {
		own := l.Address.Addr()
		isOnPort := func(port corev1.ContainerPort) bool { return port.HostPort == int32(l.Address.Port()) }
		accepts := func(a corev1.PodIP) bool {
			isSameFamily := own.Is6() == strings.Contains(a.IP, ":")
			return isSameFamily || (own == netip.IPv6Unspecified() && !l.IsIPv6Only())
		}
		if slices.ContainsFunc(ports, isOnPort) && slices.ContainsFunc(p.Status.PodIPs, accepts) {
			selected = append(selected, l)
		}
	}
	return selected
}

// hasStarted reports whether a pod with these containers has got its ports: no container starts before.
func hasStarted(containers []runtime.ContainerStatus) bool {
	return slices.ContainsFunc(containers, func(c runtime.ContainerStatus) bool { return c.State != runtime.ContainerCreated })
}

// deriveHeldPorts sets Memory.HeldPorts after an earlier release, which has saved only Memory.Ports. Release 1.2.0 saved these ports even
// if it refused them to the pod. So if the DaemonSet's pod has not started, only the ports of revisions that have been available count.
func (m *Manager) deriveHeldPorts(byPod map[types.UID][]runtime.ContainerStatus) {
	isUnstarted := func(h *pods.Pod) bool { return h.StopRequest() == nil && !hasStarted(byPod[h.Pod.UID]) }
	for name, d := range m.specs.Entries {
		if len(d.Memory.HeldPorts) > 0 || len(d.Memory.Ports) == 0 {
			continue
		}
		d.Memory.HeldPorts, d.MemoryUnsaved = d.Memory.Ports, true
		if own := m.Pods.ByOwner.Of(name); d.Object != nil && len(own) == 1 && isUnstarted(own[0]) {
			held := m.portsOfAvailableRevisions(d)
			d.Memory.HeldPorts = held
			d.Memory.Ports = slices.DeleteFunc(d.Memory.Ports, func(port corev1.ContainerPort) bool { return !pods.IncludesPort(held, port) })
		}
	}
}

// portsOfAvailableRevisions returns the host ports of the revisions that have been available on all hosts.
func (m *Manager) portsOfAvailableRevisions(d *specs.Entry) (ports []corev1.ContainerPort) {
	for _, revision := range d.Revisions {
		outcome := revision.Annotations[revisionmeta.AnnotationOutcome]
		if outcome != revisionmeta.OutcomeAvailable && outcome != revisionmeta.OutcomeProvisional {
			continue
		}
		if p, err := daemonset.NewPod(d.Object, revision, m.Node.Current, 0); err == nil { // the creation of a pod reports the error
			ports = pods.RememberPorts(ports, pod.HostPorts(p))
		}
	}
	return ports
}
