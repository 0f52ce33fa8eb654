package endpoints

import (
	"cmp"
	"encoding/binary"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/podspec"
)

// target is one address of a pod that a Service selects. It is immutable and comparable.
type target struct {
	host, pod string // pod is "" for the pod API
	address   netip.Addr
	// primary means that the address belongs in the Endpoints object, which has only one IP family.
	primary bool
	// omitted means that the address must not be listed: see fleet.identifies. The remaining fields are then zero.
	omitted bool

	uid                         types.UID
	hostname, zone              string
	ports                       portNumbers
	ready, serving, terminating bool
}

func compareTargets(a, b *target) int {
	return cmp.Or(cmp.Compare(a.host, b.host), cmp.Compare(a.pod, b.pod), a.address.Compare(b.address))
}

func (t *target) reference(namespace string) *corev1.ObjectReference {
	if t.pod == "" {
		return nil
	}
	return &corev1.ObjectReference{Kind: "Pod", Namespace: namespace, Name: t.pod, UID: t.uid}
}

// portNumbers has a pod's port for each port of a Service, in two bytes each; 0 if the pod lacks the named port.
type portNumbers string

func numberPorts(svc *corev1.Service, numberOf func(corev1.ServicePort) int32) portNumbers {
	var b []byte
	for _, port := range svc.Spec.Ports {
		b = binary.BigEndian.AppendUint16(b, uint16(numberOf(port)))
	}
	return portNumbers(b)
}

// resolve returns the ports of the Service that the pod has, with the pod's numbers.
func (n portNumbers) resolve(svc *corev1.Service) (list []corev1.EndpointPort) {
	for i, port := range svc.Spec.Ports {
		if number := int32(n[2*i])<<8 | int32(n[2*i+1]); number != 0 {
			list = append(list, corev1.EndpointPort{Name: port.Name, Port: number, Protocol: port.Protocol, AppProtocol: port.AppProtocol})
		}
	}
	return list
}

// targetsOf returns the sorted targets of a Service among the pods of a host.
func (f *fleet) targetsOf(svc *corev1.Service, host string, candidates []*corev1.Pod, inGrace bool) (list []*target) {
	if isAPIService(svc) && host == f.Node && f.PodAPI.IsValid() {
		// The endpoint has the listener's port: a connection that a proxy has translated is not redirected again.
		ports := numberPorts(svc, func(corev1.ServicePort) int32 { return int32(f.PodAPI.Port()) })
		return []*target{{host: host, address: f.PodAPI.Addr(), primary: true, ports: ports, ready: true, serving: true}}
	}
	for _, pod := range candidates {
		if pod.Namespace != svc.Namespace || !selects(svc, pod.Labels) {
			continue
		}
		families := familiesOf(svc)
		for i, address := range addressesOf(pod) {
			if len(families) > 0 {
				i = slices.Index(families, manifest.FamilyOf(address))
			}
			if i < 0 {
				continue
			}
			t := &target{host: host, pod: pod.Name, address: address, primary: i == 0, omitted: !f.identifies(address, pod)}
			if !t.omitted {
				t.describe(svc, pod, f.nodeOf(host).zone, isServing(pod) || (inGrace && wasReady(pod)))
			}
			list = append(list, t)
		}
	}
	slices.SortFunc(list, compareTargets)
	return list
}

func (t *target) describe(svc *corev1.Service, pod *corev1.Pod, zone string, serving bool) {
	t.uid, t.zone = pod.UID, zone
	t.ports = numberPorts(svc, func(port corev1.ServicePort) int32 { return targetPort(port, &pod.Spec) })
	t.serving, t.terminating = serving, pod.DeletionTimestamp != nil
	t.ready = svc.Spec.PublishNotReadyAddresses || (t.serving && !t.terminating)
	if pod.Spec.Subdomain == svc.Name {
		t.hostname = pod.Spec.Hostname
	}
}

func hasSelector(svc *corev1.Service) bool {
	return len(svc.Spec.Selector) > 0 && svc.Spec.Type != corev1.ServiceTypeExternalName
}

func selects(svc *corev1.Service, podLabels map[string]string) bool {
	for key, want := range svc.Spec.Selector {
		if got, ok := podLabels[key]; !ok || got != want {
			return false
		}
	}
	return hasSelector(svc)
}

// familiesOf returns the IP families of a Service, the primary one first; nil if it accepts the families of its pods.
func familiesOf(svc *corev1.Service) []corev1.IPFamily {
	if len(svc.Spec.IPFamilies) > 0 || isHeadless(svc) {
		return svc.Spec.IPFamilies
	}
	if address, err := netip.ParseAddr(svc.Spec.ClusterIP); err == nil {
		return []corev1.IPFamily{manifest.FamilyOf(address)}
	}
	return nil
}

func isHeadless(svc *corev1.Service) bool { return svc.Spec.ClusterIP == corev1.ClusterIPNone }

// addressesOf returns the addresses of a pod. A finished pod has none, because they may have been reused.
func addressesOf(pod *corev1.Pod) (list []netip.Addr) {
	if pods.IsFinished(pod) {
		return nil
	}
	for _, ip := range pod.Status.PodIPs {
		if address, err := netip.ParseAddr(ip.IP); err == nil {
			list = append(list, address.Unmap())
		}
	}
	return list
}

// isServing reports whether a pod is ready, regardless of its termination. A terminating pod of another host is never shown as ready, but
// its condition has no reason while the host is reachable and all containers are ready.
func isServing(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && (c.Status == corev1.ConditionTrue || (pod.DeletionTimestamp != nil && c.Reason == ""))
	})
}

// wasReady reports whether all containers were ready in the last status of the pod's host.
func wasReady(pod *corev1.Pod) bool {
	return pod.Status.Phase == corev1.PodRunning && !slices.ContainsFunc(pods.ContainerStatuses(pod), func(c corev1.ContainerStatus) bool { return !c.Ready })
}

// targetPort returns the pod's port for a port of a Service; 0 if no container or sidecar has the named port.
func targetPort(port corev1.ServicePort, spec *corev1.PodSpec) int32 {
	if port.TargetPort.Type == intstr.Int {
		return port.TargetPort.IntVal
	}
	for i, containers := range [][]corev1.Container{spec.Containers, spec.InitContainers} {
		for j := range containers {
			if i == 1 && !podspec.IsSidecar(&containers[j]) {
				continue
			}
			for _, p := range containers[j].Ports {
				if p.Name == port.TargetPort.StrVal && p.Protocol == port.Protocol {
					return p.ContainerPort
				}
			}
		}
	}
	return 0
}
