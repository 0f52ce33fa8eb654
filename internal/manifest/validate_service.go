package manifest

import (
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"
)

// maxAffinitySeconds is Kubernetes' limit for the timeout of a session affinity.
const maxAffinitySeconds = 86400

// validateService checks what does not depend on the fleet's ranges and other Services.
func validateService(s, _ *corev1.Service) field.ErrorList {
	spec, path := &s.Spec, field.NewPath("spec")
	errs := metavalidation.ValidateLabels(spec.Selector, path.Child("selector"))
	errs = append(errs, oneOf(spec.Type, path.Child("type"),
		corev1.ServiceTypeClusterIP, corev1.ServiceTypeExternalName, corev1.ServiceTypeLoadBalancer, corev1.ServiceTypeNodePort)...)
	errs = append(errs, oneOf(spec.SessionAffinity, path.Child("sessionAffinity"), corev1.ServiceAffinityClientIP, corev1.ServiceAffinityNone)...)
	if spec.Type == corev1.ServiceTypeExternalName {
		errs = append(errs, invalidErrors(path.Child("externalName"), spec.ExternalName, validation.IsDNS1123Subdomain(strings.TrimSuffix(spec.ExternalName, ".")))...)
	}
	return append(errs, validateServicePorts(spec, path.Child("ports"))...)
}

// toleratedErrors returns what Kubernetes refuses, but a release of picket has accepted. These errors are only warnings.
func toleratedErrors(s *corev1.Service) (errs field.ErrorList) {
	spec, path := &s.Spec, field.NewPath("spec")
	if len(validation.IsDNS1123Subdomain(s.Name)) == 0 { // Validate reports other names
		errs = invalidErrors(field.NewPath("metadata", "name"), s.Name, validation.IsDNS1123Label(s.Name))
	}
	if c := spec.SessionAffinityConfig; c != nil && c.ClientIP != nil && c.ClientIP.TimeoutSeconds != nil {
		seconds := *c.ClientIP.TimeoutSeconds
		errs = append(errs, invalidErrors(path.Child("sessionAffinityConfig", "clientIP", "timeoutSeconds"), seconds,
			validation.IsInRange(int(seconds), 1, maxAffinitySeconds))...)
	}
	errs = append(errs, oneOfIfSet(spec.InternalTrafficPolicy, path.Child("internalTrafficPolicy"),
		corev1.ServiceInternalTrafficPolicyCluster, corev1.ServiceInternalTrafficPolicyLocal)...)
	if spec.ExternalTrafficPolicy != "" {
		errs = append(errs, oneOf(spec.ExternalTrafficPolicy, path.Child("externalTrafficPolicy"),
			corev1.ServiceExternalTrafficPolicyCluster, corev1.ServiceExternalTrafficPolicyLocal)...)
	}
	for i, text := range spec.ExternalIPs {
		if address, err := netip.ParseAddr(text); err != nil || !address.IsGlobalUnicast() {
			errs = append(errs, field.Invalid(path.Child("externalIPs").Index(i), text, "must be an IP address that is not loopback, link-local or multicast"))
		}
	}
	if spec.Type == corev1.ServiceTypeExternalName && spec.ClusterIP != "" {
		errs = append(errs, field.Forbidden(path.Child("clusterIP"), "may not be set for ExternalName services"))
	}
	return slices.Concat(errs, validateNodePorts(spec, path.Child("ports")), validateClusterIPs(s, path), validateFamilies(spec, path))
}

func validateNodePorts(spec *corev1.ServiceSpec, path *field.Path) (errs field.ErrorList) {
	used := map[corev1.ServicePort]bool{}
	for i, port := range spec.Ports {
		switch onNode := (corev1.ServicePort{NodePort: port.NodePort, Protocol: port.Protocol}); {
		case port.NodePort == 0:
		case spec.Type == corev1.ServiceTypeClusterIP:
			errs = append(errs, field.Forbidden(path.Index(i).Child("nodePort"), "may not be used when `type` is 'ClusterIP'"))
		case used[onNode]:
			errs = append(errs, field.Duplicate(path.Index(i).Child("nodePort"), port.NodePort))
		default:
			used[onNode] = true
		}
	}
	return errs
}

func validateServicePorts(spec *corev1.ServiceSpec, path *field.Path) (errs field.ErrorList) {
	names, numbers := map[string]bool{}, map[corev1.ServicePort]bool{}
	for i, port := range spec.Ports {
		at := path.Index(i)
		switch {
		case port.Name == "" && len(spec.Ports) > 1:
			errs = append(errs, field.Required(at.Child("name"), ""))
		case names[port.Name]:
			errs = append(errs, field.Duplicate(at.Child("name"), port.Name))
		case port.Name != "":
			errs = append(errs, invalidErrors(at.Child("name"), port.Name, validation.IsDNS1123Label(port.Name))...)
		}
		number := corev1.ServicePort{Port: port.Port, Protocol: port.Protocol}
		if numbers[number] {
			errs = append(errs, field.Duplicate(at, number))
		}
		names[port.Name], numbers[number] = true, true
		errs = append(errs, invalidErrors(at.Child("port"), port.Port, validation.IsValidPortNum(int(port.Port)))...)
		errs = append(errs, oneOf(port.Protocol, at.Child("protocol"), corev1.ProtocolSCTP, corev1.ProtocolTCP, corev1.ProtocolUDP)...)
		errs = append(errs, validatePort(port.TargetPort, at.Child("targetPort"))...)
	}
	return errs
}

// FamilyOf returns the IP family of an address.
func FamilyOf(address netip.Addr) corev1.IPFamily {
	if address.Is4() {
		return corev1.IPv4Protocol
	}
	return corev1.IPv6Protocol
}

func validateClusterIPs(s *corev1.Service, path *field.Path) field.ErrorList {
	spec := &s.Spec
	if len(spec.ClusterIPs) > 0 && spec.ClusterIPs[0] != spec.ClusterIP && spec.Type != corev1.ServiceTypeExternalName {
		return field.ErrorList{field.Invalid(path.Child("clusterIPs"), spec.ClusterIPs, "the first value must match `clusterIP`")}
	}
	var families []corev1.IPFamily
	for i, text := range ClusterIPs(s) {
		at := path.Child("clusterIP")
		if i > 0 {
			at = path.Child("clusterIPs").Index(i)
		}
		if errs := validation.IsValidIP(at, text); len(errs) > 0 {
			return errs
		}
		address, _ := netip.ParseAddr(text)
		if slices.Contains(families, FamilyOf(address)) {
			return field.ErrorList{field.Invalid(at, text, "may specify no more than one IP for each IP family")}
		}
		families = append(families, FamilyOf(address))
		if i < len(spec.IPFamilies) && spec.IPFamilies[i] != families[i] {
			return field.ErrorList{field.Invalid(at, text, "does not match the IP family in `ipFamilies`")}
		}
	}
	return nil
}

func validateFamilies(spec *corev1.ServiceSpec, path *field.Path) field.ErrorList {
	errs := oneOfIfSet(spec.IPFamilyPolicy, path.Child("ipFamilyPolicy"),
		corev1.IPFamilyPolicyPreferDualStack, corev1.IPFamilyPolicyRequireDualStack, corev1.IPFamilyPolicySingleStack)
	for i, family := range spec.IPFamilies {
		errs = append(errs, oneOf(family, path.Child("ipFamilies").Index(i), corev1.IPv4Protocol, corev1.IPv6Protocol)...)
		if slices.Contains(spec.IPFamilies[:i], family) {
			errs = append(errs, field.Duplicate(path.Child("ipFamilies").Index(i), family))
		}
	}
	if policy := ptr.Deref(spec.IPFamilyPolicy, ""); policy == corev1.IPFamilyPolicySingleStack && max(len(spec.IPFamilies), len(spec.ClusterIPs)) > 1 {
		errs = append(errs, field.Invalid(path.Child("ipFamilyPolicy"), policy, "must be 'RequireDualStack' or 'PreferDualStack' for two IP families"))
	}
	return errs
}

// validateServiceCIDR validates a range of Service addresses. old is nil on create.
func validateServiceCIDR(c, old *networkingv1.ServiceCIDR) (errs field.ErrorList) {
	path, cidrs := field.NewPath("spec", "cidrs"), c.Spec.CIDRs
	if len(cidrs) == 0 {
		return field.ErrorList{field.Required(path, "an unused subnet, such as 10.96.0.0/16")}
	}
	families := map[corev1.IPFamily]bool{}
	for i, text := range cidrs {
		if invalid := validation.IsValidCIDR(path.Index(i), text); len(invalid) > 0 {
			return invalid
		}
		prefix, _ := netip.ParsePrefix(text)
		switch family := FamilyOf(prefix.Addr()); {
		case families[family]:
			errs = append(errs, field.Invalid(path.Index(i), text, "may specify no more than one subnet for each IP family: create another ServiceCIDR"))
		case !prefix.Addr().IsGlobalUnicast() || prefix.Addr().BitLen()-prefix.Bits() < 2:
			errs = append(errs, field.Invalid(path.Index(i), text, "must be a subnet with at least 4 addresses that is not loopback, link-local or multicast"))
		default:
			families[family] = true
		}
	}
	if old != nil && !slices.Equal(cidrs[:min(len(cidrs), len(old.Spec.CIDRs))], old.Spec.CIDRs) {
		errs = append(errs, field.Invalid(path, cidrs, "field is immutable, except to add the other IP family: create another ServiceCIDR"))
	}
	return errs
}
