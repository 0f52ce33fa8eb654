package rbac

import (
	"maps"
	"slices"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/auth/rbac/validation"
)

// Ref identifies a role or a binding.
type Ref struct{ Kind, Namespace, Name string }

// Without returns the policy without the objects for which omit returns true.
func (p Policy) Without(omit func(Ref) bool) Policy {
	return Policy{
		Roles: without(p.Roles, "Role", omit), RoleBindings: without(p.RoleBindings, "RoleBinding", omit),
		ClusterRoles: without(p.ClusterRoles, "ClusterRole", omit), ClusterRoleBindings: without(p.ClusterRoleBindings, "ClusterRoleBinding", omit),
	}
}

func without[T metav1.Object](list []T, kind string, omit func(Ref) bool) []T {
	return slices.DeleteFunc(slices.Clone(list), func(o T) bool { return omit(Ref{kind, o.GetNamespace(), o.GetName()}) })
}

// Needed returns the bindings, with their roles, that give a user a permission that the policy rest does not give.
func (p Policy) Needed(u User, rest Policy) (needed []Ref) {
	add := func(binding Ref, subjects []rbacv1.Subject, role rbacv1.RoleRef) {
		if !slices.ContainsFunc(subjects, func(s rbacv1.Subject) bool { return u.is(s, binding.Namespace) }) {
			return
		}
		clusterRoles := map[string]bool{}
		granted, _ := p.roleRules(role, binding.Namespace, clusterRoles)
		remaining, _ := rest.Rules(u, binding.Namespace)
		if covers(remaining, granted) {
			return
		}
		needed = append(needed, binding)
		if role.Kind == "Role" {
			needed = append(needed, Ref{role.Kind, binding.Namespace, role.Name})
		}
		for _, name := range slices.Sorted(maps.Keys(clusterRoles)) {
			needed = append(needed, Ref{Kind: role.Kind, Name: name})
		}
	}
	for _, b := range p.ClusterRoleBindings {
		add(Ref{Kind: "ClusterRoleBinding", Name: b.Name}, b.Subjects, b.RoleRef)
	}
	for _, b := range p.RoleBindings {
		add(Ref{"RoleBinding", b.Namespace, b.Name}, b.Subjects, b.RoleRef)
	}
	return needed
}

// maxCompared limits the single permissions that covers compares. A rule stands for the product of its lists.
const maxCompared = 10000

// covers reports whether the rules in have grant all that those in want do. It returns false if want is too large to compare.
func covers(have, want []rbacv1.PolicyRule) bool {
	count := 0.0
	for _, r := range want {
		objects := float64(len(r.APIGroups)) * float64(len(r.Resources)) * float64(max(len(r.ResourceNames), 1))
		count += float64(len(r.Verbs)) * (objects + float64(len(r.NonResourceURLs)))
	}
	if count > maxCompared {
		return false
	}
	covered, _ := validation.Covers(have, want)
	return covered
}
