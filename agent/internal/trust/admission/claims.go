package admission

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"sync"
	"time"

	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/pki"
)

// A host is in the roster only when it has started with its certificate. Until then a claim holds its name. A door places the claim on
// every reachable door, in the order of their names, and stops at the first refusal. So of two hosts that ask different doors for one name
// at the same time, exactly one gets it. Doors that cannot reach each other may both admit a host; the newer certificate then wins.

const (
	// PathClaim is where a door places a claim on another door.
	PathClaim = cluster.PeerPath + "claim"

	claimLifetime = 5 * time.Minute
	claimTimeout  = 3 * time.Second
	maxClaims     = 20_000
)

// claim reserves a name for a key.
type claim struct {
	Name string `json:"name"`
	Key  []byte `json:"key"`
	// Replaces is when the name's newest certificate was issued; zero if there is none. The claim ends when there is a newer one.
	Replaces time.Time `json:"replaces"`

	expires time.Time
}

var (
	errClaimed       = errors.New("another host has claimed the name")
	errTooManyClaims = errors.New("too many hosts are joining: try again in a few minutes")
)

// claims are kept in memory only.
type claims struct {
	mu     sync.Mutex
	byName map[string]claim
	pruned time.Time
}

func (l *claims) add(c claim, now time.Time) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byName == nil {
		l.byName = map[string]claim{}
	}
	if now.Sub(l.pruned) > time.Minute {
		l.pruned = now
		maps.DeleteFunc(l.byName, func(_ string, old claim) bool { return now.After(old.expires) })
	}
	old, found := l.byName[c.Name]
	switch {
	case found && now.Before(old.expires) && !bytes.Equal(old.Key, c.Key) && !old.Replaces.Before(c.Replaces):
		return errClaimed
	case !found && len(l.byName) >= maxClaims:
		return errTooManyClaims
	}
	c.expires = now.Add(claimLifetime)
	l.byName[c.Name] = c
	return nil
}

// claimHere places a claim on this door, whose roster may be ahead of the claimant's.
func (m *Manager) claimHere(c claim) error {
	if cert := m.env.Fleet.Roster.Certificate(c.Name); cert != nil && pki.Issued(cert).After(c.Replaces) {
		return errClaimed
	}
	return m.claims.add(c, time.Now())
}

// reserve places a claim on all reachable doors.
func (m *Manager) reserve(ctx context.Context, c claim, doors []door) error {
	for _, d := range doors {
		var err error
		switch {
		case d.Node == m.env.Fleet.Settings.Node:
			err = m.claimHere(c)
		case d.Alive:
			if err = m.claimOn(ctx, d.Node, c); err != nil && !errors.Is(err, errClaimed) {
				m.env.Log.Warn("cannot reserve the name of a joining host on another door", "host", c.Name, "door", d.Node, "error", err)
				err = ctx.Err()
			}
		}
		if errors.Is(err, errClaimed) {
			return join.Errorf(join.ReasonNameTaken, "the name %s is taken: another host has just requested it; %s, or try again in %.0f minutes", c.Name, fixRename, claimLifetime.Minutes())
		} else if err != nil {
			return err
		}
	}
	return nil
}

func (m *Manager) claimOn(ctx context.Context, door string, c claim) error {
	ctx, cancel := context.WithTimeout(ctx, claimTimeout)
	defer cancel()
	err := m.env.Fleet.Call(ctx, door, fleet.Request{Method: http.MethodPost, Path: PathClaim, Body: c})
	if fleet.HasStatus(err, http.StatusConflict) {
		return errClaimed
	}
	return err
}

// ServeClaim serves PathClaim to other doors.
func (m *Manager) ServeClaim(w http.ResponseWriter, r *http.Request) {
	var c claim
	if json.NewDecoder(http.MaxBytesReader(w, r.Body, maxRequestSize)).Decode(&c) != nil || join.CheckName(c.Name) != nil {
		http.Error(w, "cannot decode the claim", http.StatusBadRequest)
		return
	}
	switch err := m.claimHere(c); {
	case errors.Is(err, errClaimed):
		w.WriteHeader(http.StatusConflict)
	case err != nil:
		w.WriteHeader(http.StatusTooManyRequests)
	default:
		w.WriteHeader(http.StatusNoContent)
	}
}
