package api

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/internal/protocol/route"
)

// serveReview serves the self-subject reviews of `kubectl auth whoami` and `kubectl auth can-i`, and the reviews of other callers that
// proxies such as kube-rbac-proxy request.
func (s *Server) serveReview(w http.ResponseWriter, c *call) error {
	body, err := c.readBody(w)
	if err != nil {
		return err
	}
	obj, err := codecs.scheme.New(c.resource.GroupVersionKind())
	if err != nil {
		return err
	}
	if _, err := codecs.decode(body, c.Header.Get("Content-Type"), obj); err != nil {
		return err
	}
	switch r := obj.(type) {
	case *authenticationv1.SelfSubjectReview:
		r.Status.UserInfo = c.user.userInfo()
	case *authenticationv1.TokenReview:
		r.Status = s.reviewToken(r.Spec)
	case *authorizationv1.SubjectAccessReview:
		if r.Spec.User == "" && len(r.Spec.Groups) == 0 {
			return errInvalid(c, "", field.ErrorList{field.Required(field.NewPath("spec", "user"), "set a user or at least one group")})
		}
		r.Status = authorizationv1.SubjectAccessReviewStatus{}
		subject := namedIdentity(r.Spec.User, r.Spec.Groups)
		subject.ofProxy = true
		r.Status.Allowed, r.Status.Reason = s.accounts.reviewAccess(subject,
			authorizationv1.SelfSubjectAccessReviewSpec{ResourceAttributes: r.Spec.ResourceAttributes, NonResourceAttributes: r.Spec.NonResourceAttributes})
	case *authorizationv1.SelfSubjectAccessReview:
		r.Status.Allowed, r.Status.Reason = s.accounts.reviewAccess(c.user, r.Spec)
	case *authorizationv1.SelfSubjectRulesReview:
		r.Status = s.accounts.reviewRules(c.user, r.Spec.Namespace)
	}
	response.JSON(w, http.StatusCreated, obj)
	return nil
}

// reviewAccess evaluates a SelfSubjectAccessReview.
func (u identity) reviewAccess(spec authorizationv1.SelfSubjectAccessReviewSpec) (bool, string) {
	if path := spec.NonResourceAttributes; path != nil {
		reason := u.pathRefusal(path.Path, path.Verb)
		return reason == "", reason
	}
	a := spec.ResourceAttributes
	if a == nil {
		return false, "the review specifies neither a resource nor a path"
	}
	need := admin // for wildcards
	if a.Resource != "*" && a.Verb != "*" {
		var reason string
		need, reason = requiredRoleFor(a)
		if reason != "" {
			return false, reason
		}
	}
	if u.role < need {
		return false, u.missingRole(need)
	}
	if u.role == operator && need == operator && (a.Verb == verbPatch || a.Verb == verbUpdate) {
		return true, "limited to what operators may do: change labels and annotations, cordon, restart and undo"
	}
	return true, ""
}

// pathRefusal returns why the user may not use a non-resource path, or "". Its verbs are the HTTP methods. Every role may read the paths
// that are not picket's own: discovery, and those that a proxy such as kube-rbac-proxy asks about.
func (u identity) pathRefusal(path, verb string) string {
	routes, inGroup := ownRoutes.at(path), strings.HasPrefix(path, "/"+route.APIVersion+"/")
	if u.ofProxy && !inGroup {
		routes = nil // daemons have a /debug/pprof too
	}
	switch r := routes.forMethod(strings.ToUpper(verb)); {
	case r != nil:
		return r.refusal(u)
	case strings.HasPrefix(path, pathPeers):
		return path + " is only for the agents of other hosts"
	case verb != verbGet || len(routes) > 0 || inGroup:
		return fmt.Sprintf("%s is not supported on %s", verb, path)
	case u.role < viewer:
		return u.missingRole(viewer)
	}
	return ""
}

// requiredRoleFor returns the role that a resource needs, or why no role has access.
func requiredRoleFor(a *authorizationv1.ResourceAttributes) (role, string) {
	for _, r := range routedResources {
		if r.Name != a.Resource || (r.Group != a.Group && a.Group != "*") {
			continue
		}
		verbs, sub := r.Verbs, (*subresource)(nil)
		if a.Subresource != "" {
			sub = r.findSubresource(a.Subresource)
			if sub == nil {
				break
			}
			verbs = sub.Verbs
		}
		if !slices.Contains(verbs, a.Verb) {
			return noRole, fmt.Sprintf("%s is not supported on %s", a.Verb, a.Resource)
		}
		return requiredRole(a.Verb, r, sub), ""
	}
	return noRole, "picket does not serve this resource"
}

// reviewRules lists everything that the caller may do.
func (u identity) reviewRules() authorizationv1.SubjectRulesReviewStatus {
	status := authorizationv1.SubjectRulesReviewStatus{ResourceRules: []authorizationv1.ResourceRule{}, NonResourceRules: []authorizationv1.NonResourceRule{}}
	add := func(group, name string, verbs []string, need func(verb string) role) {
		var may []string
		for _, verb := range verbs {
			if u.role >= need(verb) {
				may = append(may, verb)
			}
		}
		if len(may) > 0 {
			status.ResourceRules = append(status.ResourceRules, authorizationv1.ResourceRule{
				APIGroups: []string{group}, Resources: []string{name}, Verbs: may,
			})
		}
	}
	for _, r := range resources {
		add(r.Group, r.Name, r.Verbs, func(verb string) role { return requiredRole(verb, r, nil) })
		for i := range r.Subresources {
			sub := &r.Subresources[i]
			add(r.Group, r.Name+"/"+sub.Name, sub.Verbs, func(verb string) role { return requiredRole(verb, r, sub) })
		}
	}
	if u.role >= viewer {
		status.NonResourceRules = append(status.NonResourceRules, authorizationv1.NonResourceRule{Verbs: []string{verbGet}, NonResourceURLs: []string{
			"/api", "/api/*", "/apis", "/apis/*", "/openapi/*", "/healthz", "/livez", "/readyz", "/version",
		}})
	}
	for _, r := range ownRoutes.filter(func(r ownRoute) bool { return r.refusal(u) == "" }) {
		verbs := []string{strings.ToLower(r.method)}
		if r.method == anyMethod { // kubectl would print a wildcard before all resources
			verbs = []string{verbGet, "post", "put", verbPatch, verbDelete}
		}
		status.NonResourceRules = append(status.NonResourceRules, authorizationv1.NonResourceRule{Verbs: verbs, NonResourceURLs: []string{r.pattern.Wildcard()}})
	}
	return status
}
