package agent

import (
	"net/http"

	"github.com/picketd/picket/agent/internal/filesync/pruner"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/images/imageshare"
	"github.com/picketd/picket/agent/internal/store/leases"
	"github.com/picketd/picket/agent/internal/trust/admission"
	"github.com/picketd/picket/agent/internal/trust/follow"
	"github.com/picketd/picket/agent/internal/workload/rollout"
	"github.com/picketd/picket/cluster"
)

// callers says which hosts may use a route. Package api has already refused everybody who is not a host of the fleet.
type callers int

const (
	doorsOnly callers = iota
	anyHost
)

// peerRoute is a request that the agents of other hosts may send.
type peerRoute struct {
	pattern string // as for http.ServeMux
	callers callers
	serve   http.HandlerFunc
}

func (a *Agent) peerRoutes() []peerRoute {
	return []peerRoute{
		{cluster.PeerPath, anyHost, a.Fleet.Replication.ServeHTTP}, // see cluster/replication_routes.go
		{"POST " + cluster.PathRenew, anyHost, a.Certs.ServeRenewal},
		{"POST " + cluster.PathCheckCaller, anyHost, a.Joining.ServeCheck},
		{"POST " + follow.PathKeys, anyHost, a.FollowDoor().ServeKeys},
		{"GET " + leases.PathVote, anyHost, a.Loop.Leases.Access.ServeVote},
		{"POST " + imageshare.PathReport, anyHost, a.images.ServeReport},
		{"GET " + imageshare.PathBlob + "{digest}", anyHost, a.images.ServeBlob},
		{"POST " + admission.PathClaim, doorsOnly, a.Loop.Admission.ServeClaim},
		{"GET " + string(rollout.PathCause), doorsOnly, a.Loop.Rollout.ServeCause},
		{"GET " + rollout.PathPrometheus, doorsOnly, a.Loop.Rollout.ServePrometheus},
		{"POST " + pruner.PathInventory, doorsOnly, a.Pruner.ServeInventory},
	}
}

// PeerHandler serves requests from the agents of other hosts.
func (a *Agent) PeerHandler() http.Handler {
	mux := http.NewServeMux()
	for _, route := range a.peerRoutes() {
		mux.HandleFunc(route.pattern, func(w http.ResponseWriter, r *http.Request) {
			if route.callers == doorsOnly && !isFromDoor(a.Fleet, r) {
				http.Error(w, "only doors may send this request", http.StatusForbidden)
				return
			}
			route.serve(w, r)
		})
	}
	return mux
}

func isFromDoor(f *fleet.Connection, r *http.Request) bool {
	caller, err := f.CallerOf(r)
	return err == nil && f.IsDoor(caller)
}
