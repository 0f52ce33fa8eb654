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

// ownRoutes defines routing, authorization, `auth can-i` and auditing.
//
// The first paragraph of a row's comment describes the route to users, in Markdown: `make reference` copies it to
// docs/reference/routes.md. Further paragraphs stay here.
var ownRoutes = routeTable{
	// Returns the state of a DaemonSet on each host. `omit=well` omits the hosts that need no attention.
	{method: "GET", pattern: route.DaemonSetWhy, role: viewer, serve: (*Server).serveWhy},

	// Completes the current wave, or with `all=true` all waves. `generation=N` is a precondition.
	{method: "POST", pattern: route.DaemonSetPromote, role: operator, enabled: hasPromoter, serve: (*Server).promoteDaemonSet},

	// Runs `query=` as a [wave check](updates.md#wave-checks) for up to 20 current pods.
	//
	// The query runs with this host's credentials for Prometheus. Operators can put any query into the annotation anyway.
	{method: "GET", pattern: route.DaemonSetCheck, role: operator, enabled: hasQueries, serve: (*Server).serveWaveCheck},

	// Looks up the tags with the pull policy `Always`, and returns those that were [pushed again](docker.md#a-tag-that-was-pushed-again).
	//
	// The lookup uses the DaemonSet's logins, as it does when an operator restarts the DaemonSet.
	{method: "GET", pattern: route.DaemonSetPushed, role: operator, enabled: canFindPushed, serve: (*Server).servePushed},

	// Executes the action `stop`, `start` or `restart` on a host. It does not wait for the pod.
	{method: "POST", pattern: route.DaemonAction, role: operator, enabled: hasDaemons, serve: (*Server).actOnHost},

	// Stops the daemon on all of its hosts. `details.causes` lists the hosts on which that has failed.
	{method: "POST", pattern: route.DaemonSetStop, role: operator, enabled: hasDaemons, serve: (*Server).stopEverywhere},

	// Starts the daemon on all hosts, with the same response.
	{method: "POST", pattern: route.DaemonSetStart, role: operator, enabled: hasDaemons, serve: (*Server).startEverywhere},

	// Returns the pods, the stop and the [exits](pods.md#recorded-exits) of a DaemonSet on a host.
	//
	// This route and the next three have the role of a pod's log.
	{method: "GET", pattern: route.Daemon, role: viewer, enabled: hasDaemons, serve: (*Server).serveDaemon},

	// Returns the end of the log of each recorded exit. It has the parameters of a pod's log.
	{method: "GET", pattern: route.DaemonExitLogs, role: viewer, enabled: hasDaemons, serve: (*Server).serveExitLogs},

	// Returns the last lines of the log of the pod with which a revision of a DaemonSet has failed on a host.
	{method: "GET", pattern: route.FailureLog, role: viewer, enabled: hasFailureLog, serve: (*Server).serveFailureLog},

	// Returns a host's last [comparison](updates.md#anomalies) of the new pod of a DaemonSet with its old pod.
	{method: "GET", pattern: route.Comparison, role: viewer, enabled: hasComparison, serve: (*Server).serveComparison},

	// Compares the contents of the ConfigMaps in the revisions `from=N` and `to=N`. A plain host has only the contents that its pods use.
	//
	// The response has values of ConfigMaps, which viewers may read.
	{method: "GET", pattern: route.DaemonSetChanges, role: viewer, enabled: hasChanges, serve: (*Server).serveChanges},

	// Lists the [changes of all DaemonSets](../rollouts.md#see-what-has-changed), as `picket history -o json` prints them.
	{method: "GET", pattern: route.History, role: viewer, enabled: hasHistory, serve: (*Server).serveHistory},

	// Returns the state of a Job on each of its hosts.
	{method: "GET", pattern: route.JobWhy, role: viewer, enabled: hasJobReport, serve: (*Server).serveJobReport},

	// Promotes a Job, with the same parameters as for a DaemonSet.
	//
	// Promoting a Job runs a command on more hosts, or reboots them.
	{method: "POST", pattern: route.JobPromote, role: admin, enabled: hasPromoter, serve: (*Server).promoteJob},

	// Returns the name and the doors of the fleet.
	{method: "GET", pattern: route.Fleet, role: viewer, enabled: hasDescribe, serve: (*Server).serveFleetInfo},

	// Reports whether an upgrade is finished, and what prevents that.
	{method: "GET", pattern: route.FleetLevel, role: viewer, enabled: hasLevels, serve: (*Server).serveFleetLevel},

	// Finishes an upgrade.
	{method: "POST", pattern: route.Raise, role: admin, enabled: canRaise, serve: (*Server).raiseFleetLevel},

	// Removes this host from the fleet.
	{method: "POST", pattern: route.Leave, role: admin, enabled: hasFleet, serve: (*Server).leaveFleet},

	// Allows a deleted host to rejoin.
	{method: "POST", pattern: route.Admit, role: admin, enabled: hasFleet, serve: (*Server).admitHost},

	// Reports whether this host belongs to a fleet.
	//
	// Entering a fleet replaces the authority that a caller's certificate depends on.
	{method: "GET", pattern: route.Membership, role: admin, socketOnly: true, socketAdvice: joinOnHost, enabled: hasJoiner, serve: (*Server).serveMembership},

	// Makes this host create or join a fleet.
	{method: "POST", pattern: route.Membership, role: admin, socketOnly: true, socketAdvice: joinOnHost, enabled: hasJoiner, serve: (*Server).enterFleet},

	// Removes this host's pods, data and certificates.
	{method: "POST", pattern: route.Reset, role: admin, socketOnly: true, socketAdvice: resetOnHost, enabled: hasReset, serve: (*Server).resetHost},

	// Returns the public part of a new join token.
	{method: "GET", pattern: route.JoinInfo, role: viewer, enabled: hasJoins, serve: (*Server).serveJoinInfo},

	// Issues a certificate to a host that has a join token.
	{method: "POST", pattern: route.Join, ownAuth: true, enabled: hasJoins, serve: (*Server).serveJoin},

	// Serves a host that has missed a rotation of the certificate authority.
	{method: "POST", pattern: route.Return, ownAuth: true, enabled: hasReturn, serve: (*Server).serveReturn},

	// Lists the revoked certificates of users.
	{method: "GET", pattern: route.Revocations, role: viewer, enabled: hasRevocations, serve: (*Server).listRevocations},

	// Revokes all certificates of a user.
	{method: "POST", pattern: route.RevokeUser, role: admin, enabled: hasRevocations, serve: (*Server).revokeUser},

	// Revokes one certificate. `user=NAME` records its owner.
	{method: "POST", pattern: route.RevokeSerial, role: admin, enabled: hasRevocations, serve: (*Server).revokeSerial},

	// Returns what `picket prune` would delete.
	{method: "GET", pattern: route.Prune, role: viewer, enabled: hasPruner, serve: (*Server).servePrune},

	// Deletes the objects that were removed from the manifests directory.
	{method: "POST", pattern: route.Prune, role: admin, enabled: hasPruner, serve: (*Server).servePrune},

	// Returns a backup, including the values of Secrets.
	{method: "GET", pattern: route.Backup, role: admin, secret: true, enabled: hasBackups, serve: (*Server).serveBackup},

	// Restores objects from a backup.
	{method: "POST", pattern: route.Backup, role: admin, secret: true, enabled: hasBackups, serve: (*Server).serveBackup},

	// Lists this door's snapshots.
	{method: "GET", pattern: route.Snapshots, role: admin, enabled: hasRecovery, serve: (*Server).listSnapshots},

	// Returns a snapshot as a backup, including the values of Secrets.
	{method: "GET", pattern: route.Snapshot, role: admin, secret: true, enabled: hasRecovery, serve: (*Server).serveSnapshot},

	// Lists the objects that this host is missing.
	{method: "GET", pattern: route.Recover, role: admin, enabled: hasRecovery, serve: (*Server).serveSurvey},

	// Recovers these objects, or gives them up.
	{method: "POST", pattern: route.Recover, role: admin, enabled: hasRecovery, serve: (*Server).recoverLosses},

	// Lists the images of the fleet. `atRisk=true` selects the images that only one host has and no registry provides. `received=true` adds
	// download statistics.
	{method: "GET", pattern: route.Images, role: viewer, enabled: hasImages, serve: (*Server).listImages},

	// Imports an image archive on this host.
	{method: "POST", pattern: route.Images, role: admin, enabled: hasImages, serve: imageTransfer((*fleetImages).serveImport)},

	// Pulls `image` on the hosts that match the label selector `hosts`.
	{method: "POST", pattern: route.ImagesPull, role: admin, enabled: hasImages, serve: imageTransfer((*fleetImages).servePull)},

	// Removes each `image`, or with `unused=true` all unused images, from this host or from `host`. It accepts `dryRun=All`.
	{method: "POST", pattern: route.ImagesRemove, role: admin, enabled: canRemoveImages, serve: (*Server).serveImageRemoval},

	// Lists the images on this host that no container uses. It also accepts `received=true`.
	{method: "GET", pattern: route.ImagesReady, role: viewer, enabled: hasImages, serve: (*Server).listImages},

	// Returns the `log`, `config` or `events` of a host's agent, or its profile `cpu`, `heap` or `goroutines`.
	//
	// An agent's log includes the audit log.
	{method: "GET", pattern: route.NodePart, role: admin, serve: (*Server).serveNodePart},

	// Serves the Go profiles of this agent.
	//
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
