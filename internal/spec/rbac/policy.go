package rbac

import (
	"fmt"
	"slices"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// Policy holds the stored RBAC objects. Its methods do not modify them.
type Policy struct {
	Roles               []*rbacv1.Role
	RoleBindings        []*rbacv1.RoleBinding
	ClusterRoles        []*rbacv1.ClusterRole
	ClusterRoleBindings []*rbacv1.ClusterRoleBinding
}

// Rules returns the rules that apply to a user in a namespace, or at the cluster scope if namespace is "". problems lists the user's
// bindings whose role does not exist.
func (p Policy) Rules(u User, namespace string) (rules []rbacv1.PolicyRule, problems []string) {
	rules = slices.Clone(everybody)
	add := func(kind string, binding *metav1.ObjectMeta, subjects []rbacv1.Subject, ref rbacv1.RoleRef) {
		if !slices.ContainsFunc(subjects, func(s rbacv1.Subject) bool { return u.is(s, binding.Namespace) }) {
			return
		}
		granted, found := p.roleRules(ref, binding.Namespace, map[string]bool{})
		if !found {
			problems = append(problems, fmt.Sprintf("%s %q refers to %s %q, which does not exist", kind, binding.Name, ref.Kind, ref.Name))
		}
		rules = append(rules, granted...)
	}
	for _, b := range p.ClusterRoleBindings {
		add("ClusterRoleBinding", &b.ObjectMeta, b.Subjects, b.RoleRef)
	}
	for _, b := range p.RoleBindings {
		if namespace != "" && b.Namespace == namespace {
			add("RoleBinding", &b.ObjectMeta, b.Subjects, b.RoleRef)
		}
	}
	return rules, problems
}

// is reports whether the user is a subject of a binding. A service account without a namespace is in the namespace of the binding.
func (u User) is(s rbacv1.Subject, namespace string) bool {
	switch s.Kind {
	case rbacv1.UserKind:
		return s.Name == u.Name
	case rbacv1.GroupKind:
		return slices.Contains(u.Groups, s.Name)
	case rbacv1.ServiceAccountKind:
		if s.Namespace != "" {
			namespace = s.Namespace
		}
		return u.Name == accountPrefix+namespace+":"+s.Name
	}
	return false
}

// roleRules returns the rules of a role, and adds the ClusterRoles that contribute to them to visited.
func (p Policy) roleRules(ref rbacv1.RoleRef, namespace string, visited map[string]bool) (rules []rbacv1.PolicyRule, found bool) {
	if ref.Kind == "Role" {
		for _, role := range p.Roles {
			if role.Namespace == namespace && role.Name == ref.Name {
				return role.Rules, true
			}
		}
		return nil, false
	}
	all := slices.Clone(p.ClusterRoles)
	for _, role := range builtIn { // a stored ClusterRole replaces the built-in one of its name
		if indexOf(p.ClusterRoles, role.Name) < 0 {
			all = append(all, role)
		}
	}
	i := indexOf(all, ref.Name)
	if i < 0 {
		return nil, false
	}
	return aggregate(all[i], all, visited), true
}

func indexOf(roles []*rbacv1.ClusterRole, name string) int {
	return slices.IndexFunc(roles, func(r *rbacv1.ClusterRole) bool { return r.Name == name })
}

// aggregate returns the rules of a ClusterRole. As in Kubernetes, the rules of the roles that an aggregationRule selects replace the role's
// own rules. visited ends cycles.
func aggregate(role *rbacv1.ClusterRole, all []*rbacv1.ClusterRole, visited map[string]bool) (rules []rbacv1.PolicyRule) {
	visited[role.Name] = true
	if role.AggregationRule == nil {
		return role.Rules
	}
	for _, s := range role.AggregationRule.ClusterRoleSelectors {
		selector, err := metav1.LabelSelectorAsSelector(&s)
		if err != nil {
			continue // an invalid selector grants nothing
		}
		for _, other := range all {
			if !visited[other.Name] && selector.Matches(labels.Set(other.Labels)) {
				rules = append(rules, aggregate(other, all, visited)...)
			}
		}
	}
	return rules
}
