package manifest

import (
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/poddefaults"
)

// defaultBudget sets a fixed status, which has what clients such as Helm wait for.
func defaultBudget(b *policyv1.PodDisruptionBudget) {
	b.Status = policyv1.PodDisruptionBudgetStatus{Conditions: []metav1.Condition{{ // Argo CD waits for a condition
		Type: policyv1.DisruptionAllowedCondition, Status: metav1.ConditionTrue, Reason: reasons.NotEnforced, LastTransitionTime: metav1.Unix(0, 0),
	}}}
}

func defaultPriorityClass(c *schedulingv1.PriorityClass) {
	poddefaults.IfNil(&c.PreemptionPolicy, corev1.PreemptLowerPriority)
}

func defaultBinding(role *rbacv1.RoleRef, subjects []rbacv1.Subject) {
	poddefaults.IfZero(&role.APIGroup, rbacv1.GroupName)
	for i := range subjects {
		if subjects[i].Kind != rbacv1.ServiceAccountKind {
			poddefaults.IfZero(&subjects[i].APIGroup, rbacv1.GroupName)
		}
	}
}

func defaultNetworkPolicy(policy *networkingv1.NetworkPolicy) {
	spec := &policy.Spec
	if len(spec.PolicyTypes) == 0 {
		spec.PolicyTypes = []networkingv1.PolicyType{networkingv1.PolicyTypeIngress}
		if len(spec.Egress) > 0 {
			spec.PolicyTypes = append(spec.PolicyTypes, networkingv1.PolicyTypeEgress)
		}
	}
	for _, rule := range spec.Ingress {
		defaultPolicyPorts(rule.Ports)
	}
	for _, rule := range spec.Egress {
		defaultPolicyPorts(rule.Ports)
	}
}

func defaultPolicyPorts(ports []networkingv1.NetworkPolicyPort) {
	for i := range ports {
		poddefaults.IfNil(&ports[i].Protocol, corev1.ProtocolTCP)
	}
}
