package api

import (
	"net/http"
	"slices"
	"strings"

	"golang.org/x/time/rate"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime/schema"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"github.com/picketd/picket/agent/api/internal/limit"
	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/spec/rbac"
)

// call is one request with its caller and parsed path.
type call struct {
	*http.Request
	user      identity
	verb      string
	resource  *resource
	sub       *subresource
	namespace string
	name      string
	format    responseFormat
	// accounts is set for the requests of pods.
	accounts *accountAuthorizer
	// anyOf is set for the kubelet API: RBAC must grant one of these requests.
	anyOf []rbac.Request
	// dryRun is set only by handlers that support dry runs, whatever the request asks for.
	dryRun bool
	// nameGenerated is set if the name of a new object comes from metadata.generateName.
	nameGenerated bool
	// container and exitCode are set by local exec and attach handlers, for the audit log.
	container string
	exitCode  *int
	// audited are the attributes of the audit log that show what the request changes.
	audited []any
	// memory accounts for the body. objectSize is the size of the object that the body changes.
	memory     *limit.Body
	objectSize int
	// writes limits the rate of a pod's writes; nil for other callers.
	writes *rate.Limiter
	only   map[cache.Key]bool // see selection
}

// parsePath parses an API path. c.resource stays nil unless the path refers to a served resource.
//
//	/api/v1/nodes/host-01                  /api/v1/namespaces/default/pods/web-x2z4k/log
//	/apis/apps/v1/daemonsets               /apis/apps/v1/namespaces/default/daemonsets/web
//	/api/v1/watch/pods                     /api/v1/watch/namespaces/default/pods/web-x2z4k
func (c *call) parsePath() {
	parts := strings.Split(strings.Trim(c.URL.Path, "/"), "/")
	var gv schema.GroupVersion
	switch {
	case len(parts) > 2 && parts[0] == "api":
		gv, parts = schema.GroupVersion{Version: parts[1]}, parts[2:]
	case len(parts) > 3 && parts[0] == "apis":
		gv, parts = schema.GroupVersion{Group: parts[1], Version: parts[2]}, parts[3:]
	default:
		return
	}
	legacyWatch := len(parts) > 1 && parts[0] == "watch" && c.Method == http.MethodGet
	if legacyWatch {
		parts = parts[1:]
	}
	namespaced := false
	if len(parts) > 2 && parts[0] == "namespaces" && lookupResource(corev1.SchemeGroupVersion, "namespaces").findSubresource(parts[2]) == nil {
		namespaced = true
		c.namespace, parts = parts[1], parts[2:]
	}
	r := lookupResource(gv, parts[0])
	if r == nil || len(parts) > 3 || (legacyWatch && len(parts) > 2) || (namespaced && (!r.Namespaced || c.namespace == "")) {
		return
	}
	if len(parts) > 1 {
		c.name = parts[1]
		if c.name == "" || (r.Namespaced && !namespaced) {
			return
		}
	}
	if len(parts) > 2 {
		c.sub = r.findSubresource(parts[2])
		if c.sub == nil {
			return
		}
	}
	c.resource = r
	if legacyWatch {
		c.rewriteLegacyWatch()
	}
}

// rewriteLegacyWatch replaces a request below /watch/ by the equivalent watch of the collection. Authorization, the audit log and the hosts
// that it is forwarded to then see only one form.
func (c *call) rewriteLegacyWatch() {
	c.Request = c.Clone(c.Context())
	query := c.URL.Query()
	query.Set("watch", "true")
	if c.name != "" {
		selector := fields.OneTermEqualSelector("metadata.name", c.name).String()
		if given := query.Get("fieldSelector"); given != "" {
			selector += "," + given
		}
		query.Set("fieldSelector", selector)
	}
	path := "/" + OpenAPIPath(c.resource.GroupVersion)
	if c.namespace != "" {
		path += "/namespaces/" + c.namespace
	}
	c.name, c.URL.Path, c.URL.RawPath, c.URL.RawQuery = "", path+"/"+c.resource.Name, "", query.Encode()
}

// resourceName returns the requested resource as RBAC spells it: "pods" or "pods/log".
func (c *call) resourceName() string {
	if c.sub != nil {
		return c.resource.Name + "/" + c.sub.Name
	}
	return c.resource.Name
}

// setVerb sets the RBAC verb of the request. For paths without a resource it is the HTTP method.
func (c *call) setVerb() {
	if c.resource == nil {
		c.verb = strings.ToLower(c.Method)
		if c.Method == http.MethodHead {
			c.verb = verbGet
		}
		return
	}
	collection := c.name == ""
	switch c.Method {
	case http.MethodGet, http.MethodHead:
		c.verb = verbGet
		if collection {
			c.verb = verbList
			if watch := c.URL.Query().Get("watch"); watch != "" && watch != "false" && watch != "0" {
				c.verb = verbWatch
			}
		}
	case http.MethodPost:
		c.verb = verbCreate
	case http.MethodPut:
		c.verb = verbUpdate
	case http.MethodPatch:
		c.verb = verbPatch
	case http.MethodDelete:
		c.verb = verbDelete
		if collection {
			c.verb = verbDeleteCollection
		}
	default:
		c.verb = strings.ToLower(c.Method)
	}
	if c.sub != nil && (c.sub.Name == "exec" || c.sub.Name == "attach" || c.sub.Name == "portforward") && c.verb == verbGet {
		c.verb = verbCreate // the WebSocket handshake is a GET
	}
}

// checkVerb refuses verbs that the resource does not support: 405.
func (c *call) checkVerb() error {
	verbs := c.resource.Verbs
	if c.sub != nil {
		verbs = c.sub.Verbs
	}
	known := slices.Contains(verbs, c.verb)
	// Collections cannot be updated; creating needs a collection and, for namespaced resources, a namespace.
	onCollection := c.name == "" && c.sub == nil
	switch c.verb {
	case verbUpdate, verbPatch:
		known = known && !onCollection
	case verbCreate:
		known = known && (c.sub != nil || (onCollection && (c.namespace != "" || !c.resource.Namespaced)))
	case verbDeleteCollection:
		known = known && (c.namespace != "" || !c.resource.Namespaced)
	}
	if known {
		return nil
	}
	err := apierrors.NewMethodNotSupported(schema.GroupResource{Group: c.resource.Group, Resource: c.resourceName()}, c.verb)
	if c.sub != nil && c.sub.Name == "status" {
		err.ErrStatus.Message += ": the status is read-only, because the hosts report it"
	}
	if c.resource.isEndpoints() {
		err.ErrStatus.Message += ": endpoints are read-only, because picket derives them from the selector of their Service"
	}
	return err
}

// isLongRunning reports whether the request is a watch or a stream. Such requests have their own limit and no deadline.
func (c *call) isLongRunning() bool {
	return c.verb == verbWatch || c.isStream()
}

// serveResource routes a request for a resource to its handler.
func (s *Server) serveResource(w http.ResponseWriter, c *call) error {
	s.awaitFleet(c)
	if c.sub != nil {
		return s.serveSubresource(w, c)
	}
	if c.isReview() {
		return s.serveReview(w, c)
	}
	if c.resource.Group == metricsv1beta1.GroupName {
		return s.usage.serve(w, c)
	}
	if s.partial != nil && c.user.account == nil && slices.Contains(readVerbs, c.verb) {
		if why := s.partial(c.resource.GroupResource()); why != "" {
			response.Warn(w, []string{why})
		}
	}
	if c.resource.isEndpoints() && c.user.account == nil {
		response.Warn(w, c.endpointWarnings(s.cache))
	}
	if c.isNodeLease() {
		return s.reader.serveNodeLeases(w, c)
	}
	if c.isForKeeper() {
		defer s.podLeases.endWatchWithKeeper(c)()
		if done, err := s.hosts.forwardToKeeper(w, c); done {
			return err
		}
	}
	switch c.verb {
	case verbGet:
		return s.reader.get(w, c)
	case verbList:
		return s.reader.list(w, c)
	case verbWatch:
		return s.reader.watch(w, c)
	case verbCreate:
		return s.writer.create(w, c)
	case verbUpdate, verbPatch:
		return s.writer.updateOrPatch(w, c)
	case verbDelete:
		return s.writer.delete(w, c)
	case verbDeleteCollection:
		return s.writer.deleteCollection(w, c)
	}
	return apierrors.NewMethodNotSupported(c.resource.GroupResource(), c.verb)
}

func (s *Server) serveSubresource(w http.ResponseWriter, c *call) error {
	switch c.sub.Name {
	case "status":
		return s.reader.get(w, c)
	case "log":
		return s.serveOrForward(w, c, s.containers.logs)
	case "ephemeralcontainers":
		if c.verb == verbGet {
			return s.reader.get(w, c)
		}
		return s.writer.updateOrPatch(w, c)
	case "exec":
		return s.serveOrForward(w, c, s.containers.exec)
	case "attach":
		return s.serveOrForward(w, c, s.containers.attach)
	case "portforward":
		return s.serveOrForward(w, c, s.containers.portForward)
	case "eviction":
		return s.writer.evict(w, c)
	}
	return response.ErrNoSuchPath()
}
