package leases

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/cluster"
)

// PathVote is where a door reports which keeper it has elected.
const PathVote = cluster.PeerPath + "keeper"

// maxBallot bounds the bytes of a ballot.
const maxBallot = 1 << 10

// ballot is the response at PathVote. It has a duration instead of a time, so that the doors' clocks need not agree.
type ballot struct {
	Keeper string        `json:"keeper"`
	For    time.Duration `json:"forNanoseconds"`
}

// Access implements api.Leases, and exchanges votes with other doors. It is safe for concurrent use.
type Access struct {
	env    *core.Env
	keeper *keeperView
	quorum quorum
}

// Confirm returns an error unless this host is the keeper, and a majority of doors agrees.
func (a *Access) Confirm() error {
	switch e := a.keeper.election(); {
	case e.err != nil:
		return e.err
	case e.host != a.quorum.self:
		return errors.New(a.quorum.self + " expects " + e.host + " to store them")
	default:
		return a.quorum.confirm(e)
	}
}

// RunsAccount reports whether a DaemonSet with a service account is placed on a host.
func (a *Access) RunsAccount(node, namespace, account string) bool {
	return fleet.Grants{Cache: a.env.Cache, Fleet: a.env.Fleet}.RunsAccount(node, namespace, account)
}

// ServeVote serves PathVote.
func (a *Access) ServeVote(w http.ResponseWriter, _ *http.Request) {
	e := a.keeper.election()
	_ = json.NewEncoder(w).Encode(ballot{Keeper: e.host, For: time.Since(e.since)}) // the caller asks again
}

// ask implements quorum.ask.
func (a *Access) ask(ctx context.Context, door string) (since time.Time, ok bool) {
	var b ballot
	err := a.env.Fleet.Call(ctx, door, fleet.Request{Method: http.MethodGet, Path: PathVote, Into: &b, MaxBytes: maxBallot})
	if err != nil {
		a.env.Log.Debug("cannot ask a door which host stores the Leases", "host", door, "error", err)
	}
	return time.Now().Add(-b.For), err == nil && b.Keeper == a.quorum.self
}
