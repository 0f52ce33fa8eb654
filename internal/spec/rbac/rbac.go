// Package rbac decides what a service account may do. A request must be granted by a rule (Policy, Allows) and stay within a fixed limit
// that no rule can raise (Ceiling). The package reads no clock and does no I/O.
package rbac

import (
	"fmt"
	"slices"
	"strings"

	rbacv1 "k8s.io/api/rbac/v1"
)

// User is the subject of a request.
type User struct {
	Name   string
	Groups []string
}

const accountPrefix = "system:serviceaccount:"

// ServiceAccount returns the user name and the groups that Kubernetes gives to a service account.
func ServiceAccount(namespace, name string) User {
	return User{
		Name:   accountPrefix + namespace + ":" + name,
		Groups: []string{"system:serviceaccounts", "system:serviceaccounts:" + namespace, "system:authenticated"},
	}
}

// ParseServiceAccount splits the user name of a service account. ok is false for other user names.
func ParseServiceAccount(user string) (namespace, name string, ok bool) {
	rest, ok := strings.CutPrefix(user, accountPrefix)
	namespace, name, _ = strings.Cut(rest, ":")
	return namespace, name, ok && namespace != "" && name != "" && !strings.Contains(name, ":")
}

// Request is a verb on a resource or, if Path is set, on a non-resource path.
type Request struct {
	Verb string
	Path string

	Group string
	// Resource includes the subresource: "pods" or "pods/log".
	Resource  string
	Namespace string // "": the cluster scope
	Name      string // "": all objects
}

// Rule returns the smallest rule that grants the request, as it is written in a manifest.
func (r Request) Rule() string {
	if r.Path != "" {
		return fmt.Sprintf("{nonResourceURLs: [%q], verbs: [%q]}", r.Path, r.Verb)
	}
	return fmt.Sprintf("{apiGroups: [%q], resources: [%q], verbs: [%q]}", r.Group, r.Resource, r.Verb)
}

// Allows reports whether one of the rules grants the request.
func Allows(rules []rbacv1.PolicyRule, r Request) bool {
	return slices.ContainsFunc(rules, func(rule rbacv1.PolicyRule) bool {
		switch {
		case !includes(rule.Verbs, r.Verb):
			return false
		case r.Path != "":
			return matchesPath(rule.NonResourceURLs, r.Path)
		}
		return includes(rule.APIGroups, r.Group) && matchesResource(rule.Resources, r.Resource) &&
			(len(rule.ResourceNames) == 0 || slices.Contains(rule.ResourceNames, r.Name))
	})
}

func includes(list []string, value string) bool {
	return slices.Contains(list, value) || slices.Contains(list, "*")
}

// matchesResource also accepts "*/status", which means that subresource of every resource.
func matchesResource(list []string, resource string) bool {
	_, sub, isSub := strings.Cut(resource, "/")
	return includes(list, resource) || (isSub && slices.Contains(list, "*/"+sub))
}

// matchesPath treats a pattern that ends with "*" as a prefix.
func matchesPath(patterns []string, path string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		return pattern == path || (strings.HasSuffix(pattern, "*") && strings.HasPrefix(path, strings.TrimRight(pattern, "*")))
	})
}
