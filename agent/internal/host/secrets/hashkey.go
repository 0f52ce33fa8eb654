package secrets

import (
	"fmt"
	"maps"
	"time"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/protocol/reasons"
)

const LevelAuthor = "picketd"

// lostAfter is how long a manifest file waits for the content of an object that it would change.
const lostAfter = 30 * time.Second

// EnsureHashKey writes objects.HashKey if the fleet has none. It returns false if it must be retried soon.
func (m *Manager) EnsureHashKey() bool {
	o, exists := m.Store.Get(objects.HashKey)
	awaitsLevel := m.Fleet.StoredLevel() < fleetlevel.Lowest // the door that founds a fleet writes its key
	if (exists && !m.lacksContent(o.Key)) || awaitsLevel || m.CheckWritable(core.AnyKey) != nil {
		return true
	}
	if (exists && !m.IsContentLost(o.Key)) || !m.Fleet.CatchUp.Has(cluster.UpToDate, cluster.InitialSync) {
		return false
	}
	if err := m.Commit([]cluster.Write{objects.NewHashKey(LevelAuthor)}); err != nil {
		m.ReportFailure(reasons.HashKeyNotMade, fmt.Errorf("cannot create the key for content hashes, so a host could test guesses of Secrets that it does "+
			"not hold: %w", err))
	}
	return true
}

// IsContentLost reports whether no host provides the content of an object, because its disks or its keys are lost. A manifest file may then
// rewrite the object.
func (m *Manager) IsContentLost(key string) bool {
	maps.DeleteFunc(m.missingSince, func(key string, _ time.Time) bool { return !m.lacksContent(key) })
	if _, known := m.missingSince[key]; !known {
		m.missingSince[key] = m.Now()
	}
	return m.Fleet.IsAlone() || m.Now().Sub(m.missingSince[key]) >= lostAfter
}

// lacksContent also covers a later version, which is not stored without its content.
func (m *Manager) lacksContent(key string) bool {
	o, _ := m.Store.Get(key)
	return o.Withheld || m.Store.Awaited()[key].Generation > 0
}
