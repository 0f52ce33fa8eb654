package api

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/spec/rbac"
	"github.com/picketd/picket/internal/sys/chans"
)

// serviceAccount is a caller whose permissions come from RBAC instead of a role. Only its requests for Leases leave this host.
type serviceAccount struct {
	namespace, name string
	// pod presented the token; nil if the account is impersonated or reviewed.
	pod *corev1.Pod
}

// podIdentity returns the identity of a pod's token.
func podIdentity(pod *corev1.Pod) identity {
	account := &serviceAccount{namespace: pod.Namespace, name: podspec.Account(&pod.Spec), pod: pod}
	user := rbac.ServiceAccount(account.namespace, account.name)
	return identity{name: user.Name, groups: user.Groups, account: account}
}

// namedIdentity returns the identity of an impersonated or reviewed user. It is a service account if it has such a name and no role.
func namedIdentity(user string, groups []string) identity {
	id := identityOf(user, roleGroups(groups))
	if namespace, name, ok := rbac.ParseServiceAccount(user); ok && id.role == noRole {
		id.account = &serviceAccount{namespace: namespace, name: name}
		id.groups = append(rbac.ServiceAccount(namespace, name).Groups, groups...)
	}
	return id
}

// accountAuthorizer gives package rbac the stored objects and the facts about a pod. It is safe for concurrent use.
type accountAuthorizer struct {
	*hostClient

	mu     sync.Mutex
	policy rbac.Policy
	// changes has a channel for each resource of policy, which is closed when policy is outdated. It is nil before the first use.
	changes []<-chan struct{}
}

// rules returns the rules of a service account in a namespace, and the problems of its bindings.
func (a *accountAuthorizer) rules(u identity, namespace string) ([]rbacv1.PolicyRule, []string) {
	return a.currentPolicy().Rules(rbac.User{Name: u.name, Groups: u.groups}, namespace)
}

func (a *accountAuthorizer) currentPolicy() rbac.Policy {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.changes == nil || slices.ContainsFunc(a.changes, chans.IsClosed) {
		a.changes = nil
		a.policy = rbac.Policy{
			Roles:               trackRBAC[*rbacv1.Role](a, "roles"),
			RoleBindings:        trackRBAC[*rbacv1.RoleBinding](a, "rolebindings"),
			ClusterRoles:        trackRBAC[*rbacv1.ClusterRole](a, "clusterroles"),
			ClusterRoleBindings: trackRBAC[*rbacv1.ClusterRoleBinding](a, "clusterrolebindings"),
		}
	}
	return a.policy
}

// trackRBAC returns the objects of an RBAC resource. It subscribes to the next change first, so that none is missed.
func trackRBAC[T cache.Object](a *accountAuthorizer, resource string) (list []T) {
	_, changed := a.cache.VersionAndNextChange(rbacv1.Resource(resource))
	a.changes = append(a.changes, changed)
	for _, obj := range a.cache.Stored(rbacv1.Resource(resource)) {
		list = append(list, obj.(T))
	}
	return list
}

// reach returns what the account's pods refer to. Image pull Secrets do not count, because containers never see them.
func (a *accountAuthorizer) reach(account *serviceAccount) rbac.Reach {
	reach := rbac.Reach{Node: a.node, Namespace: account.namespace, IsRemote: func(namespace, name string) bool {
		pod, ok := a.cache.Get(corev1.Resource("pods"), namespace, name)
		return ok && a.remoteHost(pod) != ""
	}}
	for _, spec := range a.podSpecs(account) {
		for _, ref := range podspec.Configs(account.namespace, &spec) {
			if ref.Kind == manifest.KindSecret {
				reach.Secrets = append(reach.Secrets, ref.Name)
			} else {
				reach.ConfigMaps = append(reach.ConfigMaps, ref.Name)
			}
		}
	}
	return reach
}

// podSpecs returns the spec of the calling pod or, without one, the templates and overrides that use the account.
func (a *accountAuthorizer) podSpecs(account *serviceAccount) (specs []corev1.PodSpec) {
	if account.pod != nil {
		return []corev1.PodSpec{account.pod.Spec}
	}
	daemonSets := a.cache.List(appsv1.Resource("daemonsets"), account.namespace, nil, nil)
	for _, obj := range slices.Concat(daemonSets, a.cache.List(batchv1.Resource("jobs"), account.namespace, nil, nil)) {
		workload, _ := manifest.Workload(obj)
		template := &workload.Spec.Template
		for part := range overrides.Parts(template) {
			if cmp.Or(part.ServiceAccountName, part.DeprecatedServiceAccount, podspec.Account(&template.Spec)) == account.name {
				specs = append(specs, template.Spec, *part)
			}
		}
	}
	return specs
}

// aboveCeiling starts the reason of every refusal that no binding can lift.
const aboveCeiling = "picket does not allow pods to do this, regardless of RBAC: "

// refusal returns why a service account may not make a request, or "" if it may.
func (a *accountAuthorizer) refusal(u identity, r rbac.Request) string {
	missing := a.missingRule(u, r)
	if missing != "" && r.Resource == "pods/log" {
		return missing // the ceiling would reveal whether a pod exists on another host
	}
	if why := rbac.Ceiling(r, a.reach(u.account)); why != "" {
		return aboveCeiling + why
	}
	return missing
}

// missingRule returns which rule a service account lacks for a request, or "" if RBAC grants the request.
func (a *accountAuthorizer) missingRule(u identity, r rbac.Request) string {
	if r.Group == "" && (r.Resource == "namespaces" || r.Resource == "namespaces/status") && r.Verb == verbGet {
		r.Namespace = r.Name // a RoleBinding can grant access to its own Namespace
	}
	rules, problems := a.rules(u, r.Namespace)
	if rbac.Allows(rules, r) {
		return ""
	}
	where := "no ClusterRoleBinding"
	if r.Namespace != "" {
		where = fmt.Sprintf("no ClusterRoleBinding and no RoleBinding in namespace %q", r.Namespace)
	}
	return strings.Join(append([]string{where + " grants the rule " + r.Rule()}, problems...), "; ")
}

// grantsAny reports whether RBAC grants a service account one of the requests.
func (a *accountAuthorizer) grantsAny(u identity, requests []rbac.Request) bool {
	return slices.ContainsFunc(requests, func(r rbac.Request) bool { return a.missingRule(u, r) == "" })
}

// rbacRequest returns the attributes of a request. The name of a list or watch comes only from its selection, because its handler ignores
// the name in the path.
func (c *call) rbacRequest() rbac.Request {
	if c.resource == nil {
		return rbac.Request{Verb: c.verb, Path: cmp.Or(c.URL.Path, "/")}
	}
	r := rbac.Request{Verb: c.verb, Group: c.resource.Group, Resource: c.resourceName(), Namespace: c.namespace, Name: c.name}
	if c.verb == verbList || c.verb == verbWatch {
		_, sel, _ := c.listOptions() // invalid options select no name; the handler reports them
		r.Name = sel.Name
	}
	return r
}

// errRefused returns the 403 for a resource or a path, with the given reason.
func (c *call) errRefused(because string) error {
	if c.resource != nil {
		return c.errForbidden(because)
	}
	return response.Errorf(http.StatusForbidden, metav1.StatusReasonForbidden, "forbidden: User %q cannot %s path %q: %s", c.user.name, c.verb, c.URL.Path, because)
}

// recheck returns the 403 for a long-running request of a service account that would now be refused, or would see fewer objects.
func (a *accountAuthorizer) recheck(c *call, r rbac.Request) error {
	why := a.missingRule(c.user, r)
	if why == "" && c.user.pod() == nil { // the reach of a pod is constant, unlike that of an impersonated account
		why = a.lostReach(c, r)
	}
	if why != "" {
		return c.errRefused(why)
	}
	return nil
}

// lostReach returns which object of a request the account's pods no longer refer to, or "".
func (a *accountAuthorizer) lostReach(c *call, r rbac.Request) string {
	if !rbac.IsFiltered(r) {
		return a.refusal(c.user, r)
	}
	names := a.reach(c.user.account).Names(r.Resource)
	for key := range c.only {
		if !slices.Contains(names, key.Name) {
			return aboveCeiling + "no pod of the account refers to " + key.Name + " any longer"
		}
	}
	return ""
}

// dispatchAccount authorizes and routes the request of a service account. It has no route to picket's own paths. If the request is
// long-running, it ends when the account loses the permission, or when reauthenticate returns an error.
func (s *Server) dispatchAccount(w http.ResponseWriter, c *call, limits *requestLimits, reauthenticate func() error) error {
	user, request := c.user, c.rbacRequest()
	refusal := s.accounts.refusal
	if rbac.IsFiltered(request) {
		refusal, c.only = s.accounts.missingRule, map[cache.Key]bool{}
		for _, name := range s.accounts.reach(user.account).Names(request.Resource) {
			c.only[cache.Key{Namespace: user.account.namespace, Name: name}] = true
		}
		response.Warn(w, []string{"a pod sees only the " + request.Resource + " that its containers and volumes refer to"})
	}
	if why := refusal(user, request); why != "" {
		return c.errRefused(why)
	}
	release, err := limits.slots.acquire(w, c)
	if err != nil {
		return err
	}
	defer release()
	if c.URL.Path == "/metrics" { // Prometheus' default configuration scrapes it
		response.Start(w, http.StatusOK, "text/plain; version=0.0.4")
		_, _ = io.WriteString(w, "# picketd serves its metrics on metrics.listen, and on the kubelet API.\n") // the client may be gone
		return nil
	}
	if c.resource == nil {
		return serveDiscovery(w, c)
	}
	if err := c.checkVerb(); err != nil && !c.isPodWrite() { // only pods write nodes/status
		return err
	}
	c.format, err = negotiateFormat(c.Header.Get("Accept"), c.URL.Query())
	if err != nil && !c.isStream() {
		return err
	}
	c.memory = limits.bodies.For(user.limitKey())
	defer c.memory.Release()
	if c.isLongRunning() {
		begun := *c // the handler changes c
		defer limits.open.cancelWhen(c, func() error { return cmp.Or(reauthenticate(), s.accounts.recheck(&begun, request)) })()
	}
	if c.isProxyWatch() {
		defer s.writer.proxy.connect()()
	}
	if c.isStoredLease() {
		return s.podLeases.serve(w, c)
	}
	if c.isPodWrite() {
		return podWriter{objects: &s.writer, accounts: &s.accounts}.serve(w, c)
	}
	if c.resource.Kind == "Event" {
		response.Warn(w, []string{"a pod can read only the events that are stored on its own host"})
	}
	return s.serveResource(w, c)
}
