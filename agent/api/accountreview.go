package api

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	rbacv1 "k8s.io/api/rbac/v1"

	"github.com/picketd/picket/internal/spec/rbac"
)

// reviewToken evaluates a TokenReview. Only the tokens of this host's pods are valid here.
func (s *Server) reviewToken(spec authenticationv1.TokenReviewSpec) authenticationv1.TokenReviewStatus {
	if s.podToken == nil {
		return authenticationv1.TokenReviewStatus{Error: s.node + " does not issue tokens, because podAPI.address is not set"}
	}
	pod, audiences, err := s.podToken(spec.Token, spec.Audiences)
	switch {
	case err != nil:
		return authenticationv1.TokenReviewStatus{Error: err.Error()}
	case len(spec.Audiences) > 0 && len(audiences) == 0:
		return authenticationv1.TokenReviewStatus{Error: "the token has none of the audiences in spec.audiences"}
	}
	return authenticationv1.TokenReviewStatus{Authenticated: true, User: podIdentity(pod).userInfo(), Audiences: audiences}
}

func (u identity) userInfo() authenticationv1.UserInfo {
	info := authenticationv1.UserInfo{Username: u.name, Groups: u.groups}
	if pod := u.pod(); pod != nil {
		info.Extra = map[string]authenticationv1.ExtraValue{
			"authentication.kubernetes.io/pod-name":  {pod.Name},
			"authentication.kubernetes.io/pod-uid":   {string(pod.UID)},
			"authentication.kubernetes.io/node-name": {pod.Spec.NodeName},
		}
	}
	return info
}

// reviewAccess evaluates an access review: by RBAC for a service account, and by role for other users.
func (a *accountAuthorizer) reviewAccess(u identity, spec authorizationv1.SelfSubjectAccessReviewSpec) (allowed bool, reason string) {
	var r rbac.Request
	switch path, attrs := spec.NonResourceAttributes, spec.ResourceAttributes; {
	case u.account == nil || (path == nil && attrs == nil):
		return u.reviewAccess(spec)
	case path != nil:
		r = rbac.Request{Verb: path.Verb, Path: cmp.Or(path.Path, "/")}
	default:
		r = rbac.Request{Verb: attrs.Verb, Group: attrs.Group, Resource: attrs.Resource, Namespace: attrs.Namespace, Name: attrs.Name}
		if attrs.Subresource != "" {
			r.Resource += "/" + attrs.Subresource
		}
		if served := routedResource(attrs.Group, attrs.Resource); served != nil && !served.Namespaced {
			r.Namespace = "" // kubectl sends its current namespace
		}
	}
	if isForOtherServer(r) {
		reason = a.missingRule(u, r)
	} else {
		reason = a.refusal(u, r)
	}
	return reason == "", reason
}

// routedResource returns the resource that a review refers to, or nil if it has no path.
func routedResource(group, name string) *resource {
	for _, r := range routedResources {
		if r.Group == group && r.Name == name {
			return r
		}
	}
	return nil
}

// isForOtherServer reports whether a review is about something that this API does not serve, such as /metrics or nodes/proxy. Proxies like
// kube-rbac-proxy protect their own endpoints with such rules, so the ceiling does not apply.
func isForOtherServer(r rbac.Request) bool {
	if strings.Contains(r.Verb+r.Path+r.Group+r.Resource, "*") {
		return false
	}
	if r.Path != "" {
		first, _, _ := strings.Cut(strings.TrimPrefix(r.Path, "/"), "/")
		return !slices.Contains([]string{"api", "apis", "debug", "openapi", "picket", "picket.io"}, first)
	}
	name, sub, _ := strings.Cut(r.Resource, "/")
	served := routedResource(r.Group, name)
	return slices.Contains(allVerbs, r.Verb) && (served == nil || (sub != "" && served.findSubresource(sub) == nil))
}

// reviewRules lists what a user may do in a namespace. For a service account, these are its rules within the ceiling.
func (a *accountAuthorizer) reviewRules(u identity, namespace string) authorizationv1.SubjectRulesReviewStatus {
	if u.account == nil {
		return u.reviewRules()
	}
	rules, problems := a.rules(u, namespace)
	clusterRules, _ := a.rules(u, "")
	status := authorizationv1.SubjectRulesReviewStatus{EvaluationError: strings.Join(problems, "; ")}
	reach := a.reach(u.account)
	add := func(rules []rbacv1.PolicyRule, group, resource string, verbs []string) {
		r := rbac.Request{Group: group, Resource: resource, Namespace: namespace}
		status.ResourceRules = append(status.ResourceRules, effectiveRules(rules, reach, r, verbs)...)
	}
	for _, r := range routedResources {
		applying := clusterRules
		if r.Namespaced {
			applying = rules
		}
		add(applying, r.Group, r.Name, r.Verbs)
		for _, sub := range r.Subresources {
			verbs := sub.Verbs
			if r.Kind == "Node" { // only pods write its status
				verbs = []string{verbGet, verbPatch, verbUpdate}
			}
			add(applying, r.Group, r.Name+"/"+sub.Name, verbs)
		}
	}
	for _, rule := range clusterRules {
		paths := slices.DeleteFunc(slices.Clone(rule.NonResourceURLs), func(path string) bool {
			r := rbac.Request{Verb: verbGet, Path: path}
			return !rbac.Allows([]rbacv1.PolicyRule{rule}, r) || (!isForOtherServer(r) && rbac.Ceiling(r, reach) != "")
		})
		if len(paths) > 0 {
			status.NonResourceRules = append(status.NonResourceRules, authorizationv1.NonResourceRule{Verbs: []string{verbGet}, NonResourceURLs: paths})
		}
	}
	return status
}

// effectiveRules returns which of the verbs are allowed on the resource of r: on all objects, and on single ones.
func effectiveRules(rules []rbacv1.PolicyRule, reach rbac.Reach, r rbac.Request, verbs []string) (list []authorizationv1.ResourceRule) {
	names := map[string]bool{"": true} // all objects; sorts first
	for _, name := range reach.Names(r.Resource) {
		names[name] = true
	}
	for _, rule := range rules {
		for _, name := range rule.ResourceNames {
			names[name] = true
		}
	}
	for _, r.Name = range slices.Sorted(maps.Keys(names)) {
		rule := authorizationv1.ResourceRule{APIGroups: []string{r.Group}, Resources: []string{r.Resource}}
		var remaining []string
		for _, r.Verb = range verbs {
			if rbac.Allows(rules, r) && rbac.Ceiling(r, reach) == "" {
				rule.Verbs = append(rule.Verbs, r.Verb)
			} else {
				remaining = append(remaining, r.Verb)
			}
		}
		if r.Name == "" {
			verbs = remaining
		} else {
			rule.ResourceNames = []string{r.Name}
		}
		if len(rule.Verbs) > 0 {
			list = append(list, rule)
		}
	}
	return list
}
