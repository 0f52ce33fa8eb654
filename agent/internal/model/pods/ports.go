package pods

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// PortWait describes the host port that a pod waits for.
type PortWait struct {
	Taken string // the port, and the pod or DaemonSet that holds it; "" if the pod does not wait
	Since time.Time
}

// Set updates the port that the pod waits for. Since changes only when the wait begins or ends.
func (w *PortWait) Set(taken string, now time.Time) {
	if w.Taken == "" || taken == "" {
		w.Since = now
	}
	w.Taken = taken
}

// ListenerCheck is the result of a search for programs that listen on a pod's host ports.
type ListenerCheck struct {
	Taken string // as in PortWait
	At    time.Time
}

// HasPorts reports whether the pod holds its host ports.
func (h *Pod) HasPorts() bool {
	finished := !IsDaemon(h.Pod) && h.HasFinished()
	return !h.Warm && h.PortWait.Taken == "" && !h.isReplaceable() && !finished
}

// CommonPort describes a host port that is in both lists; "" if there is none.
func CommonPort(ours, theirs []corev1.ContainerPort) string {
	for _, o := range ours {
		protocol := cmp.Or(o.Protocol, corev1.ProtocolTCP)
		for _, t := range theirs {
			if o.HostPort == t.HostPort && protocol == cmp.Or(t.Protocol, corev1.ProtocolTCP) && sameAddress(o.HostIP, t.HostIP) {
				return fmt.Sprintf("host port %d/%s", o.HostPort, protocol)
			}
		}
	}
	return ""
}

// sameAddress reports whether two values of hostIP have an address in common.
func sameAddress(a, b string) bool { return includesAddress(a, b) || includesAddress(b, a) }

// includesAddress reports whether one value of hostIP has all addresses of another. An empty value, 0.0.0.0 and :: mean every address.
func includesAddress(outer, inner string) bool {
	one, _ := netip.ParseAddr(outer)
	other, _ := netip.ParseAddr(inner)
	return !one.IsValid() || one.IsUnspecified() || one.Unmap() == other.Unmap()
}

// IncludesPort reports whether a list has a host port, on all of that port's addresses.
func IncludesPort(list []corev1.ContainerPort, port corev1.ContainerPort) bool {
	return slices.ContainsFunc(list, func(p corev1.ContainerPort) bool {
		sameProtocol := cmp.Or(p.Protocol, corev1.ProtocolTCP) == cmp.Or(port.Protocol, corev1.ProtocolTCP)
		return p.HostPort == port.HostPort && sameProtocol && includesAddress(p.HostIP, port.HostIP)
	})
}

// maxFormerPorts limits the host ports that a DaemonSet remembers besides its current ports.
const maxFormerPorts = 1024

// RememberPorts returns the ports that a DaemonSet has had, with its current ports first. It does not change its arguments.
func RememberPorts(held, current []corev1.ContainerPort) []corev1.ContainerPort {
	if len(held) >= len(current) && slices.Equal(held[:len(current)], current) {
		return held
	}
	former := slices.DeleteFunc(slices.Clone(held), func(p corev1.ContainerPort) bool { return IncludesPort(current, p) })
	return slices.Concat(current, former[:min(len(former), maxFormerPorts)])
}
