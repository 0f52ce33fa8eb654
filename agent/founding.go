package agent

import (
	"fmt"
	"slices"
	"time"

	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/cluster"
)

// freshState is how long after its creation the state of a single host counts as that of a new installation.
const freshState = time.Minute

// founding starts a new fleet at the newest level, so that its first Secret is already protected. A fleet is new if its authority was
// created for a new fleet, and it has neither a level nor an object of a user. Any other fleet has the day in which it can be
// downgraded, see loop.checkLevel. Its methods run in the loop.
type founding struct {
	loop *loop
	// single: this is a new installation without a fleet's certificates.
	single bool
	over   bool // the fleet is not new any more
}

// ensure sets the level of a new fleet. The caller has waited for the other hosts (loop.waitForSync), and writes no object after an error.
func (f *founding) ensure() error {
	l := f.loop
	if f.over || f.level() == 0 || l.checkWritable(anyKey) != nil {
		return nil
	}
	l.objects.Refresh() // another door may have been faster
	l.refreshMembers()
	if f.over = l.level > 0 || slices.ContainsFunc(l.store.All(), isUserObject); f.over {
		return nil
	}
	level := f.level()
	for _, h := range levelHosts(l) {
		// A host that has not reported yet would otherwise delay the protection by a day.
		if l.nodeEntry(h.Name).Report.Info.Architecture != "" {
			level = min(level, h.Level)
		}
	}
	if level < fleetlevel.Guarded {
		return nil
	}
	writes, err := levelWrites(l, level, levelAuthor)
	if err == nil {
		err = l.commit(writes)
	}
	if err == nil { // only from now on is the key withheld from plain hosts
		err = l.commit([]cluster.Write{objects.NewHashKey(levelAuthor)})
	}
	if err != nil {
		return fmt.Errorf("cannot initialize the fleet: %w", err)
	}
	return nil
}

// level returns the highest level at which the fleet may start; 0 if it is not known to be new.
func (f *founding) level() uint {
	if f.single {
		return f.loop.knownLevel
	}
	return f.loop.fleet.identity().InitialLevel()
}
