package levels

import (
	"context"
	"fmt"
	"time"

	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/host/secrets"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/sys/chans"
)

// founding starts a new fleet at the newest level. A fleet is new if its authority was created for a new fleet, and it has neither a level
// nor a user object. Other fleets start at the lowest level, and get a day in which they can be downgraded, see Manager.checkLevel. Its
// methods run in the loop.
type founding struct {
	manager *Manager
	// Single is true for a new installation without a fleet's certificates.
	Single   bool
	hasBegun bool // Ensure was called
}

// Ensure gives a fleet at least the lowest level, if this host can. The caller has waited for the other hosts (core.Env.WaitAfterStart), and
// writes no object after an error.
func (f *founding) Ensure() error {
	m := f.manager
	f.hasBegun = true
	if !m.isBelowLowest() || m.CheckWritable(objects.LevelKey) != nil {
		return nil
	}

	m.Objects.Refresh() // another door may have been faster
	m.hosts.RefreshMembers()
	m.ReviewHold()
	isNew := m.Fleet.StoredLevel() == 0 && f.initialLevel() >= fleetlevel.Lowest && !m.hasUserObjects()
	switch {
	case !m.isBelowLowest():
		return nil
	case isNew && m.Hold == nil:
		return f.found()
	}
	return m.raiseToLowest()
}

// found writes the level and the key of a new fleet.
func (f *founding) found() error {
	m := f.manager
	level := f.initialLevel()
	for _, h := range hosts.Releases(m.hosts) {
		// A host that has not reported yet would otherwise delay the newest features by a day.
		if m.hosts.NodeEntry(h.Name).Report.IsKnown() {
			level = min(level, h.Level)
		}
	}

	writes, err := levelWrites(m, level, secrets.LevelAuthor)
	if err == nil {
		err = m.Commit(append(writes, objects.NewHashKey(secrets.LevelAuthor)))
	}
	if err != nil {
		return fmt.Errorf("cannot initialize the fleet: %w", err)
	}
	return nil
}

// foundingStep separates the doors that would found a fleet at the same moment. maxFoundingWait limits the wait in a fleet of many doors.
const foundingStep, maxFoundingWait = time.Second, 5 * time.Second

// WaitForTurn lets the doors before this one found a new fleet. Doors that start together would otherwise apply their files with different
// values of objects.HashKey, and the first pods would count as outdated. It must be called outside the loop.
func (f *founding) WaitForTurn(ctx context.Context) {
	m := f.manager
	if m.Fleet.StoredLevel() > 0 || !m.Fleet.SelfIsDoor() {
		return
	}
	rank := m.Fleet.Doors().Rank(m.Fleet.Settings.Node, "")
	chans.Sleep(ctx, min(time.Duration(rank)*foundingStep, maxFoundingWait))
}

// initialLevel returns the highest level at which the fleet may start; 0 if it is not known to be new.
func (f *founding) initialLevel() uint {
	if f.Single {
		return f.manager.KnownLevel
	}
	return f.manager.Fleet.Identity().InitialLevel()
}
