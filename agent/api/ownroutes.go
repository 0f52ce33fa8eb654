package api

import (
	"cmp"
	"net/http"
	"slices"
	"strings"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/internal/protocol/route"
)

// ownRoute is one method of a path that picket adds to the Kubernetes API.
type ownRoute struct {
	method  string // or anyMethod
	pattern route.Pattern
	// role is the lowest role that may use the route. A route with neither a role nor ownAuth does not exist.
	role role
	// ownAuth routes serve hosts that have no valid certificate. The handler gets every request for the path, which has no placeholders.
	// It checks the method, authenticates the caller and writes the audit log itself.
	ownAuth bool
	// socketOnly routes are for clients of the unix socket. Other callers get a 403 with socketAdvice, or a 404 if there is no advice.
	socketOnly   bool
	socketAdvice string
	// secret routes carry the data of Secrets. The audit log, which has all writes, also has their reads, and omits the text of errors.
	secret bool
	// enabled reports whether the server has the options that serve needs; nil means always. A disabled route responds with 404.
	enabled func(*Server) bool
	// serve gets only authorized requests. call.PathValue returns the placeholders of the pattern.
	serve func(*Server, http.ResponseWriter, *call) error
}

const anyMethod = "*"

// ownRoutes defines routing, authorization, `auth can-i` and auditing. A test requires a line in docs/reference/routes.md for each row.
var ownRoutes = routeTable{
	{method: "GET", pattern: route.DaemonSetWhy, role: viewer, serve: (*Server).serveWhy},
	{method: "POST", pattern: route.DaemonSetPromote, role: operator, enabled: hasPromoter, serve: (*Server).promoteDaemonSet},
	// The query runs with this host's credentials for Prometheus. Operators can put any query into the annotation anyway.
	{method: "GET", pattern: route.DaemonSetCheck, role: operator, enabled: hasQueries, serve: (*Server).serveWaveCheck},
	// The lookup uses the DaemonSet's logins, as it does when an operator restarts the DaemonSet.
	{method: "GET", pattern: route.DaemonSetPushed, role: operator, enabled: canFindPushed, serve: (*Server).servePushed},
	{method: "POST", pattern: route.DaemonAction, role: operator, enabled: hasDaemons, serve: (*Server).actOnHost},
	{method: "POST", pattern: route.DaemonSetStop, role: operator, enabled: hasDaemons, serve: (*Server).stopEverywhere},
	{method: "POST", pattern: route.DaemonSetStart, role: operator, enabled: hasDaemons, serve: (*Server).startEverywhere},
	// These four have the role of a pod's log.
	{method: "GET", pattern: route.Daemon, role: viewer, enabled: hasDaemons, serve: (*Server).serveDaemon},
	{method: "GET", pattern: route.DaemonExitLogs, role: viewer, enabled: hasDaemons, serve: (*Server).serveExitLogs},
	{method: "GET", pattern: route.FailureLog, role: viewer, enabled: hasFailureLog, serve: (*Server).serveFailureLog},
	{method: "GET", pattern: route.Comparison, role: viewer, enabled: hasComparison, serve: (*Server).serveComparison},
	// The response has values of ConfigMaps, which viewers may read.
	{method: "GET", pattern: route.DaemonSetChanges, role: viewer, enabled: hasChanges, serve: (*Server).serveChanges},
	{method: "GET", pattern: route.History, role: viewer, enabled: hasHistory, serve: (*Server).serveHistory},
	{method: "GET", pattern: route.JobWhy, role: viewer, enabled: hasJobReport, serve: (*Server).serveJobReport},
	// Promoting a Job runs a command on more hosts, or reboots them.
	{method: "POST", pattern: route.JobPromote, role: admin, enabled: hasPromoter, serve: (*Server).promoteJob},

	{method: "GET", pattern: route.Fleet, role: viewer, enabled: hasDescribe, serve: (*Server).serveFleetInfo},
	{method: "GET", pattern: route.FleetLevel, role: viewer, enabled: hasLevels, serve: (*Server).serveFleetLevel},
	{method: "POST", pattern: route.Raise, role: admin, enabled: canRaise, serve: (*Server).raiseFleetLevel},
	{method: "POST", pattern: route.Leave, role: admin, enabled: hasFleet, serve: (*Server).leaveFleet},
	{method: "POST", pattern: route.Admit, role: admin, enabled: hasFleet, serve: (*Server).admitHost},

	// Entering a fleet replaces the authority that a caller's certificate depends on.
	{method: "GET", pattern: route.Membership, role: admin, socketOnly: true, socketAdvice: joinOnHost, enabled: hasJoiner, serve: (*Server).serveMembership},
	{method: "POST", pattern: route.Membership, role: admin, socketOnly: true, socketAdvice: joinOnHost, enabled: hasJoiner, serve: (*Server).enterFleet},
	{method: "POST", pattern: route.Reset, role: admin, socketOnly: true, socketAdvice: resetOnHost, enabled: hasReset, serve: (*Server).resetHost},
	{method: "GET", pattern: route.JoinInfo, role: viewer, enabled: hasJoins, serve: (*Server).serveJoinInfo},
	{method: "POST", pattern: route.Join, ownAuth: true, enabled: hasJoins, serve: (*Server).serveJoin},
	{method: "POST", pattern: route.Return, ownAuth: true, enabled: hasReturn, serve: (*Server).serveReturn},

	{method: "GET", pattern: route.Revocations, role: viewer, enabled: hasRevocations, serve: (*Server).listRevocations},
	{method: "POST", pattern: route.RevokeUser, role: admin, enabled: hasRevocations, serve: (*Server).revokeUser},
	{method: "POST", pattern: route.RevokeSerial, role: admin, enabled: hasRevocations, serve: (*Server).revokeSerial},

	{method: "GET", pattern: route.Prune, role: viewer, enabled: hasPruner, serve: (*Server).servePrune},
	{method: "POST", pattern: route.Prune, role: admin, enabled: hasPruner, serve: (*Server).servePrune},
	{method: "GET", pattern: route.Backup, role: admin, secret: true, enabled: hasBackups, serve: (*Server).serveBackup},
	{method: "POST", pattern: route.Backup, role: admin, secret: true, enabled: hasBackups, serve: (*Server).serveBackup},
	{method: "GET", pattern: route.Snapshots, role: admin, enabled: hasRecovery, serve: (*Server).listSnapshots},
	{method: "GET", pattern: route.Snapshot, role: admin, secret: true, enabled: hasRecovery, serve: (*Server).serveSnapshot},
	{method: "GET", pattern: route.Recover, role: admin, enabled: hasRecovery, serve: (*Server).serveSurvey},
	{method: "POST", pattern: route.Recover, role: admin, enabled: hasRecovery, serve: (*Server).recoverLosses},

	{method: "GET", pattern: route.Images, role: viewer, enabled: hasImages, serve: (*Server).listImages},
	{method: "POST", pattern: route.Images, role: admin, enabled: hasImages, serve: imageTransfer((*fleetImages).serveImport)},
	{method: "POST", pattern: route.ImagesPull, role: admin, enabled: hasImages, serve: imageTransfer((*fleetImages).servePull)},
	{method: "POST", pattern: route.ImagesRemove, role: admin, enabled: canRemoveImages, serve: (*Server).serveImageRemoval},
	{method: "GET", pattern: route.ImagesReady, role: viewer, enabled: hasImages, serve: (*Server).listImages},

	// An agent's log includes the audit log.
	{method: "GET", pattern: route.NodePart, role: admin, serve: (*Server).serveNodePart},
	// pprof exposes the agent's memory and costs CPU time.
	{method: anyMethod, pattern: route.Profile, role: admin, socketOnly: true, serve: (*Server).servePprof},
}

func canRaise(s *Server) bool        { return hasFleet(s) && hasLevels(s) }
func canFindPushed(s *Server) bool   { return s.findPushed != nil }
func canRemoveImages(s *Server) bool { return s.removeImages != nil }
func hasBackups(s *Server) bool      { return s.backups != nil }
func hasChanges(s *Server) bool      { return s.changes != nil }
func hasComparison(s *Server) bool   { return s.comparison != nil }
func hasDaemons(s *Server) bool      { return s.daemons != nil }
func hasDescribe(s *Server) bool     { return s.describe != nil }
func hasFailureLog(s *Server) bool   { return s.failureLog != nil }
func hasFleet(s *Server) bool        { return s.fleet != nil }
func hasHistory(s *Server) bool      { return s.history != nil }
func hasImages(s *Server) bool       { return s.images.local != nil }
func hasJobReport(s *Server) bool    { return s.jobReport != nil }
func hasJoiner(s *Server) bool       { return s.joiner != nil }
func hasJoins(s *Server) bool        { return s.joins != nil }
func hasLevels(s *Server) bool       { return s.levels != nil }
func hasPromoter(s *Server) bool     { return s.promoter != nil }
func hasPruner(s *Server) bool       { return s.pruner != nil }
func hasQueries(s *Server) bool      { return s.runQuery != nil }
func hasRecovery(s *Server) bool     { return s.recovery != nil }
func hasReset(s *Server) bool        { return s.reset != nil }
func hasReturn(s *Server) bool       { return s.returns != nil }
func hasRevocations(s *Server) bool  { return s.revocations != nil }

func (r ownRoute) exists() bool { return r.role != noRole || r.ownAuth }

func (r ownRoute) isEnabled(s *Server) bool { return r.enabled == nil || r.enabled(s) }

// refusal returns why a user may not use the route, or "".
func (r ownRoute) refusal(u identity) string {
	switch {
	case r.socketOnly && !u.socket:
		return cmp.Or(r.socketAdvice, "only the unix socket serves this path")
	case u.role < r.role:
		return u.missingRole(r.role)
	}
	return ""
}

type routeTable []ownRoute

// filter returns the routes that exist and that keep accepts.
func (t routeTable) filter(keep func(ownRoute) bool) (kept routeTable) {
	for _, r := range t {
		if r.exists() && keep(r) {
			kept = append(kept, r)
		}
	}
	return kept
}

// at returns the routes of a path.
func (t routeTable) at(path string) routeTable {
	return t.filter(func(r ownRoute) bool {
		_, ok := r.pattern.Match(path)
		return ok
	})
}

// forMethod returns the first route for an HTTP method, or nil.
func (t routeTable) forMethod(method string) *ownRoute {
	for i, r := range t {
		if r.method == method || r.method == anyMethod {
			return &t[i]
		}
	}
	return nil
}

func (t routeTable) methods() (methods []string) {
	for _, r := range t {
		methods = append(methods, r.method)
	}
	return methods
}

func isSecretRoute(path string) bool {
	return slices.ContainsFunc(ownRoutes.at(path), func(r ownRoute) bool { return r.secret })
}

// ownAuthRoute returns the route that serves a path before authentication, or nil.
func (s *Server) ownAuthRoute(path string) *ownRoute {
	for i, r := range ownRoutes {
		if r.ownAuth && string(r.pattern) == path && r.isEnabled(s) {
			return &ownRoutes[i]
		}
	}
	return nil
}

// dispatchPath authorizes and routes a request that is not for a resource. As for a resource, it checks the method before the role.
func (s *Server) dispatchPath(w http.ResponseWriter, c *call) error {
	if err := c.authorize(); err != nil { // callers without a role learn nothing about paths
		return err
	}
	routes := ownRoutes.at(c.URL.Path).filter(func(r ownRoute) bool {
		hidden := r.socketOnly && !c.user.socket && r.socketAdvice == ""
		return r.isEnabled(s) && !hidden
	})
	if len(routes) == 0 {
		return serveDiscovery(w, c)
	}
	r := routes.forMethod(c.Method)
	if r == nil {
		return response.ErrMethodNotAllowed(w, c.Request, strings.Join(routes.methods(), ", "))
	}
	if why := r.refusal(c.user); why != "" {
		return c.errRefused(why)
	}
	values, _ := r.pattern.Match(c.URL.Path)
	for name, value := range values {
		c.SetPathValue(name, value)
	}
	return r.serve(s, w, c)
}
