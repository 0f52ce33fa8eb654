package manifest

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/spec/poddefaults"
)

// The annotations that picketd maintains on Services.
const (
	// AnnotationClusterIPOrigin is one of the origins below. A Service without it has the address that its author requested.
	AnnotationClusterIPOrigin = "picket.io/cluster-ip-origin"
	// AnnotationPreviousClusterIP is the address that the Service gave up in its last conflict.
	AnnotationPreviousClusterIP = "picket.io/previous-cluster-ip"
)

// The values of AnnotationClusterIPOrigin.
const (
	OriginPending    = "pending"    // the Service is from a manifest file, and is headless until the fleet has a range
	OriginAssigned   = "assigned"   // a door chose the address
	OriginReassigned = "reassigned" // a door chose it after a conflict
	OriginDisplaced  = "displaced"  // the same, but the Service had requested the previous address, so a user must act
)

// LabelServiceProxyName makes the default Service proxy ignore a Service.
const LabelServiceProxyName = "service.kubernetes.io/service-proxy-name"

// ClusterIPs returns the addresses of a Service; nil if it is headless, or has none yet.
func ClusterIPs(s *corev1.Service) []string {
	switch {
	case s.Spec.ClusterIP == "" || s.Spec.ClusterIP == corev1.ClusterIPNone || s.Spec.Type == corev1.ServiceTypeExternalName:
		return nil
	case len(s.Spec.ClusterIPs) > 0:
		return s.Spec.ClusterIPs
	}
	return []string{s.Spec.ClusterIP}
}

// NeedsProxy reports whether a Service works only on hosts that run the default Service proxy.
func NeedsProxy(s *corev1.Service) bool {
	return ClusterIPs(s) != nil && !metav1.HasLabel(s.ObjectMeta, LabelServiceProxyName)
}

// SetOrigin sets the annotations about a Service's address. It removes those with an empty value.
func SetOrigin(s *corev1.Service, origin, previous string) {
	for key, value := range map[string]string{AnnotationClusterIPOrigin: origin, AnnotationPreviousClusterIP: previous} {
		delete(s.Annotations, key)
		if value != "" {
			metav1.SetMetaDataAnnotation(&s.ObjectMeta, key, value)
		}
	}
}

// defaultService leaves an empty clusterIP as it is: the door that stores the Service decides it.
func defaultService(s *corev1.Service) {
	spec := &s.Spec
	s.Status = corev1.ServiceStatus{}
	poddefaults.IfZero(&spec.Type, corev1.ServiceTypeClusterIP)
	poddefaults.IfZero(&spec.SessionAffinity, corev1.ServiceAffinityNone)
	if spec.SessionAffinity == corev1.ServiceAffinityClientIP {
		poddefaults.IfNil(&spec.SessionAffinityConfig, corev1.SessionAffinityConfig{})
		poddefaults.IfNil(&spec.SessionAffinityConfig.ClientIP, corev1.ClientIPConfig{})
		poddefaults.IfNil(&spec.SessionAffinityConfig.ClientIP.TimeoutSeconds, corev1.DefaultClientIPServiceAffinitySeconds)
	}
	for i := range spec.Ports {
		port := &spec.Ports[i]
		poddefaults.IfZero(&port.Protocol, corev1.ProtocolTCP)
		if port.TargetPort == intstr.FromInt32(0) || port.TargetPort == intstr.FromString("") {
			port.TargetPort = intstr.FromInt32(port.Port)
		}
	}
	if spec.Type == corev1.ServiceTypeExternalName {
		if spec.ClusterIP == corev1.ClusterIPNone { // set under the Service's previous type
			spec.ClusterIP = ""
		}
		return
	}
	poddefaults.IfNil(&spec.InternalTrafficPolicy, corev1.ServiceInternalTrafficPolicyCluster)
	if spec.Type != corev1.ServiceTypeClusterIP {
		poddefaults.IfZero(&spec.ExternalTrafficPolicy, corev1.ServiceExternalTrafficPolicyCluster)
	}
	if spec.Type == corev1.ServiceTypeLoadBalancer {
		poddefaults.IfNil(&spec.AllocateLoadBalancerNodePorts, true)
		s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{}} // Helm 3 waits for an entry, which needs no address
	}
}

// KeepAddresses gives a defaulted Service the addresses of its previous version, unless it specifies others. old is nil on create.
// KeepAddresses is idempotent, and does nothing for other kinds.
func KeepAddresses(obj, old Object) {
	s, ok := obj.(*corev1.Service)
	if !ok {
		return
	}
	was, _ := old.(*corev1.Service)
	spec, origin, previous := &s.Spec, "", ""
	switch {
	case was == nil || was.Spec.Type == corev1.ServiceTypeExternalName:
	case spec.Type == corev1.ServiceTypeExternalName:
		if spec.ClusterIP == "" || spec.ClusterIP == was.Spec.ClusterIP {
			spec.ClusterIP, spec.ClusterIPs, spec.IPFamilies, spec.IPFamilyPolicy = "", nil, nil, nil
		}
	case spec.ClusterIP != "" && spec.ClusterIP != was.Spec.ClusterIP:
		if slices.Equal(spec.ClusterIPs, was.Spec.ClusterIPs) { // the client has changed only clusterIP
			spec.ClusterIPs = nil
		}
	default:
		origin, previous = was.Annotations[AnnotationClusterIPOrigin], was.Annotations[AnnotationPreviousClusterIP]
		if origin == OriginDisplaced && acceptsAddress(s, was) {
			origin = OriginReassigned
		}
		spec.ClusterIP = was.Spec.ClusterIP
		if ClusterIPs(was) != nil {
			keepFamilies(spec, &was.Spec)
		}
	}
	SetOrigin(s, origin, previous)
}

// acceptsAddress reports whether an update that keeps the new address of a displaced Service also ends the request for the lost one.
func acceptsAddress(s, was *corev1.Service) bool {
	changed := func(key string) bool { return s.Annotations[key] != was.Annotations[key] }
	return s.Spec.ClusterIP == "" || changed(AnnotationClusterIPOrigin) || changed(corev1.LastAppliedConfigAnnotation)
}

func keepFamilies(spec, was *corev1.ServiceSpec) {
	if was.IPFamilyPolicy != nil {
		poddefaults.IfNil(&spec.IPFamilyPolicy, *was.IPFamilyPolicy)
	}
	single := ptr.Deref(spec.IPFamilyPolicy, "") == corev1.IPFamilyPolicySingleStack
	spec.ClusterIPs = keepByFamily(spec.ClusterIPs, was.ClusterIPs, single)
	spec.IPFamilies = keepByFamily(spec.IPFamilies, was.IPFamilies, single)
}

// keepByFamily completes a list with one item for each IP family from its previous version. single drops the previous second item.
func keepByFamily[T comparable](list, was []T, single bool) []T {
	if len(list) > len(was) || !slices.Equal(list, was[:len(list)]) {
		return list
	}
	if single && len(was) > 1 {
		was = was[:1]
	}
	return slices.Clone(was)
}

// serviceWarnings lists the parts of a Service that Kubernetes or a cloud provider would allocate, or refuse.
func serviceWarnings(s *corev1.Service) []Warning {
	d, spec := linter{ref: RefOf(s)}, field.NewPath("spec")
	for _, e := range toleratedErrors(s) {
		d.warnings = append(d.warnings, Warning{Ref: d.ref, Field: e.Field, Text: e.ErrorBody() + "; Kubernetes would refuse this Service, and proxies may ignore it"})
	}
	if len(s.Spec.Selector) == 0 && s.Spec.Type != corev1.ServiceTypeExternalName {
		d.warn(spec.Child("selector"), "a Service without a selector has no endpoints, because Endpoints and EndpointSlices cannot be written: add a selector")
	}
	if s.Spec.Type == corev1.ServiceTypeLoadBalancer {
		d.warn(spec.Child("type"), "picket provides no load balancer: to reach the Service from outside the fleet, set externalIPs, or nodePort in its ports")
	}
	for i, port := range s.Spec.Ports {
		if s.Spec.Type == corev1.ServiceTypeNodePort && port.NodePort == 0 {
			d.warn(spec.Child("ports").Index(i).Child("nodePort"), "picket does not assign node ports: set a port from 30000 to 32767")
		}
	}
	return d.warnings
}
