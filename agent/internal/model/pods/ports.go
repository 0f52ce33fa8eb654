package pods

import (
	"cmp"
	"fmt"
	"net/netip"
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

// sameAddress reports whether two values of hostIP have an address in common. An empty value, 0.0.0.0 and :: mean every address.
func sameAddress(a, b string) bool {
	one, _ := netip.ParseAddr(a)
	other, _ := netip.ParseAddr(b)
	every := func(ip netip.Addr) bool { return !ip.IsValid() || ip.IsUnspecified() }
	return every(one) || every(other) || one.Unmap() == other.Unmap()
}
