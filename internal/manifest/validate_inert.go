package manifest

import (
	"reflect"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// This file validates RBAC objects and the kinds that have no effect, so that mistakes are reported as in Kubernetes.

func validateRole(r, _ *rbacv1.Role) field.ErrorList { return validateRules(r.Rules, true) }

func validateRoleBinding(b, old *rbacv1.RoleBinding) field.ErrorList {
	errs := validateBinding(b.RoleRef, b.Subjects, "Role", "ClusterRole")
	if old != nil {
		errs = append(errs, validateSameRole(b.RoleRef, old.RoleRef)...)
	}
	return errs
}

func validateClusterRole(r, _ *rbacv1.ClusterRole) field.ErrorList {
	return validateRules(r.Rules, false)
}

func validateClusterRoleBinding(b, old *rbacv1.ClusterRoleBinding) field.ErrorList {
	errs := validateBinding(b.RoleRef, b.Subjects, "ClusterRole")
	if old != nil {
		errs = append(errs, validateSameRole(b.RoleRef, old.RoleRef)...)
	}
	return errs
}

func equalIgnoringMetadata(a, b Object) bool {
	is, err := toBodyMap(a)
	was, wasErr := toBodyMap(b)
	if err != nil || wasErr != nil {
		return false
	}
	delete(is, "metadata")
	delete(was, "metadata")
	return reflect.DeepEqual(is, was)
}

func validateBudget(budget, _ *policyv1.PodDisruptionBudget) field.ErrorList {
	spec, path := &budget.Spec, field.NewPath("spec")
	errs := metavalidation.ValidateLabelSelector(spec.Selector, metavalidation.LabelSelectorValidationOptions{}, path.Child("selector"))
	if spec.MinAvailable != nil && spec.MaxUnavailable != nil {
		errs = append(errs, field.Invalid(path, "minAvailable, maxUnavailable", "minAvailable and maxUnavailable cannot be both set"))
	}
	errs = append(errs, validateIntOrPercent(spec.MinAvailable, path.Child("minAvailable"))...)
	errs = append(errs, validateIntOrPercent(spec.MaxUnavailable, path.Child("maxUnavailable"))...)
	return append(errs, oneOfIfSet(spec.UnhealthyPodEvictionPolicy, path.Child("unhealthyPodEvictionPolicy"), policyv1.AlwaysAllow, policyv1.IfHealthyBudget)...)
}

func validateNetworkPolicy(policy, _ *networkingv1.NetworkPolicy) field.ErrorList {
	spec, path := &policy.Spec, field.NewPath("spec")
	errs := metavalidation.ValidateLabelSelector(&spec.PodSelector, metavalidation.LabelSelectorValidationOptions{}, path.Child("podSelector"))
	for i, policy := range spec.PolicyTypes {
		errs = append(errs, oneOf(policy, path.Child("policyTypes").Index(i), networkingv1.PolicyTypeEgress, networkingv1.PolicyTypeIngress)...)
	}
	for i, rule := range spec.Ingress {
		errs = append(errs, validatePeers(rule.From, rule.Ports, path.Child("ingress").Index(i), "from")...)
	}
	for i, rule := range spec.Egress {
		errs = append(errs, validatePeers(rule.To, rule.Ports, path.Child("egress").Index(i), "to")...)
	}
	return errs
}

func validatePeers(peers []networkingv1.NetworkPolicyPeer, ports []networkingv1.NetworkPolicyPort, path *field.Path, name string) field.ErrorList {
	var errs field.ErrorList
	for i, port := range ports {
		at := path.Child("ports").Index(i)
		errs = append(errs, oneOf(*port.Protocol, at.Child("protocol"), corev1.ProtocolSCTP, corev1.ProtocolTCP, corev1.ProtocolUDP)...)
		if port.Port != nil {
			errs = append(errs, validatePort(*port.Port, at.Child("port"))...)
		}
	}
	for i, peer := range peers {
		at := path.Child(name).Index(i)
		for key, selector := range map[string]*metav1.LabelSelector{"podSelector": peer.PodSelector, "namespaceSelector": peer.NamespaceSelector} {
			errs = append(errs, metavalidation.ValidateLabelSelector(selector, metavalidation.LabelSelectorValidationOptions{}, at.Child(key))...)
		}
		selects := peer.PodSelector != nil || peer.NamespaceSelector != nil
		switch {
		case peer.IPBlock == nil && !selects:
			errs = append(errs, field.Required(at, "must specify a peer"))
		case peer.IPBlock != nil && selects:
			errs = append(errs, field.Forbidden(at, "may not specify both ipBlock and another peer"))
		case peer.IPBlock != nil:
			errs = append(errs, validation.IsValidCIDR(at.Child("ipBlock", "cidr"), peer.IPBlock.CIDR)...)
		}
	}
	return errs
}

func validatePriorityClass(class, old *schedulingv1.PriorityClass) field.ErrorList {
	const highest = 1_000_000_000 // the maximum for user-defined classes
	var errs field.ErrorList
	if strings.HasPrefix(class.Name, "system-") {
		errs = append(errs, field.Forbidden(field.NewPath("metadata", "name"), "names that begin with system- are reserved"))
	}
	value := field.NewPath("value")
	if class.Value > highest {
		errs = append(errs, field.Forbidden(value, "the maximum is 1000000000"))
	}
	errs = append(errs, oneOf(*class.PreemptionPolicy, field.NewPath("preemptionPolicy"), corev1.PreemptLowerPriority, corev1.PreemptNever)...)
	if old != nil {
		errs = append(errs, apivalidation.ValidateImmutableField(class.Value, old.Value, value)...)
		errs = append(errs, apivalidation.ValidateImmutableField(class.PreemptionPolicy, old.PreemptionPolicy, field.NewPath("preemptionPolicy"))...)
	}
	return errs
}

func validateRules(rules []rbacv1.PolicyRule, namespaced bool) field.ErrorList {
	var errs field.ErrorList
	for i, rule := range rules {
		at := field.NewPath("rules").Index(i)
		if len(rule.Verbs) == 0 {
			errs = append(errs, field.Required(at.Child("verbs"), "verbs must contain at least one value"))
		}
		if len(rule.NonResourceURLs) > 0 {
			if namespaced || len(rule.APIGroups)+len(rule.Resources)+len(rule.ResourceNames) > 0 {
				errs = append(errs, field.Invalid(at.Child("nonResourceURLs"), rule.NonResourceURLs, "nonResourceURLs are allowed only in a ClusterRole, "+
					"and only in a rule without resources"))
			}
			continue
		}
		if len(rule.APIGroups) == 0 {
			errs = append(errs, field.Required(at.Child("apiGroups"), "resource rules must supply at least one api group"))
		}
		if len(rule.Resources) == 0 {
			errs = append(errs, field.Required(at.Child("resources"), "resource rules must supply at least one resource"))
		}
	}
	return errs
}

func validateBinding(role rbacv1.RoleRef, subjects []rbacv1.Subject, kinds ...string) field.ErrorList {
	path := field.NewPath("roleRef")
	errs := oneOf(role.APIGroup, path.Child("apiGroup"), rbacv1.GroupName)
	errs = append(errs, oneOf(role.Kind, path.Child("kind"), kinds...)...)
	errs = append(errs, validateRequired(role.Name, path.Child("name"))...)
	for i, subject := range subjects {
		at := field.NewPath("subjects").Index(i)
		errs = append(errs, oneOf(subject.Kind, at.Child("kind"), rbacv1.GroupKind, rbacv1.ServiceAccountKind, rbacv1.UserKind)...)
		errs = append(errs, validateRequired(subject.Name, at.Child("name"))...)
		if subject.Kind == rbacv1.ServiceAccountKind && subject.Namespace == "" && !slices.Contains(kinds, "Role") {
			errs = append(errs, field.Required(at.Child("namespace"), ""))
		}
	}
	return errs
}

func validateSameRole(role, old rbacv1.RoleRef) field.ErrorList {
	if role == old {
		return nil
	}
	return field.ErrorList{field.Invalid(field.NewPath("roleRef"), role, "cannot change roleRef")}
}
