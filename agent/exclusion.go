package agent

import (
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
)

// An exclusion lets an update go on without a host that was lost. All hosts receive it.

// exclusionOf returns a host's exclusion from the DaemonSet's current version, or false if there is none.
func (l *loop) exclusionOf(name types.NamespacedName, node string, c daemonset.Common) (objects.Exclusion, bool) {
	o, ok := l.store.Get(objects.ExclusionKey(name, node))
	return objects.Exclusion(o.Version), ok && objects.Exclusion(o.Version).IsFrom(c) && len(o.Body) == 0
}

// isVoid reports whether an object is an exclusion, a stage or the images of a DaemonSet and has no effect any more. An exclusion's DaemonSet
// has a later version, or its host has a higher entry or does not count; the DaemonSet of the others was deleted. None of that is ever undone.
// Safe for concurrent use.
func (f *fleet) isVoid(o cluster.Object) bool {
	if name, ok := objects.ImagesOf(o.Key); ok {
		ds, known := f.store.Get(objects.Key(manifest.Ref{Kind: manifest.KindDaemonSet, Namespace: name.Namespace, Name: name.Name}))
		return known && ds.Deleted && objects.ImagesAreOlder(o.Version, ds.Version.Generation)
	}
	e := objects.Exclusion(o.Version) // a stage begins in the same way
	name, staged := objects.StagedBy(o.Key)
	if !staged {
		of, node, ok := objects.Excludes(o.Key)
		if !ok || len(o.Body) > 0 {
			return false
		}
		if s, listed := f.roster.Standing(node); listed && (s.Entry > e.Entry() || s.State != cluster.RosterMember) {
			return true
		}
		name = of
	}
	ds, ok := f.store.Get(objects.Key(manifest.Ref{Kind: manifest.KindDaemonSet, Namespace: name.Namespace, Name: name.Name}))
	return ok && (ds.Deleted || !staged) && e.IsOlder(ds.Version)
}

func (l *loop) applyExclusion(name types.NamespacedName, node string) {
	if l.excluded[name] == nil {
		l.excluded[name] = map[string]bool{}
	}
	l.excluded[name][node] = true
	if d, ok := l.entries[name]; ok {
		d.viewStale, d.dirty = true, true
	}
}

// excludeHosts lets a DaemonSet's current version go on without the given hosts, if this host is a door and has what the others have.
func (l *loop) excludeHosts(name types.NamespacedName, d *entry, hosts map[string]uint64) {
	if len(hosts) == 0 || l.checkWritable(anyKey) != nil {
		return
	}
	if !l.fleet.isSynced() {
		d.wakeUpBy(l.now().Add(tick))
		return
	}
	var writes []cluster.Write
	for node, entry := range hosts {
		if _, told := l.reportedStatus(d, node); !told && d.common.Version() == d.loadedVersion {
			continue // its last status may be lost, and with it that the host was in its turn
		}
		if m := l.members[node]; !l.everAlive[node] && l.now().Before(m.Since.Add(lateAfter)) {
			d.wakeUpBy(m.Since.Add(lateAfter))
			continue
		}
		attempt := uint32(0)
		if e, ok := l.exclusionOf(name, node, d.common); ok && e.Entry() == entry {
			attempt = (e.Attempt() | 1) + 1 // the host that wrote it was deleted
		}
		writes = append(writes, objects.NewExclusion(d.common, entry, attempt).Write(name, node))
		l.warn("Excluded", fmt.Errorf("%s is lost: the update of DaemonSet %s goes on without it; it updates itself when it returns", node, name))
	}
	if err := l.commit(writes); err != nil {
		l.reportFailure("NotExcluded", fmt.Errorf("the update of DaemonSet %s waits for hosts that are lost: %w", name, err))
		d.wakeUpBy(l.now().Add(tick))
	}
}

// liftAfter is how long an excluded host that returns has to raise its entry. The update waits for that, but no longer: then a door
// lifts the exclusion, and the host counts with its old entry.
const liftAfter = 5 * time.Second

// liftExclusions makes excluded hosts count again for a DaemonSet's current version, if this host is a door. These hosts are alive, or had
// acknowledged the version. They may be unable to raise their entries; once they count, the update keeps within its budget.
func (l *loop) liftExclusions(name types.NamespacedName, d *entry, hosts []string, now time.Time) {
	if len(hosts) == 0 {
		d.returnedSince = time.Time{}
		return
	}
	if d.returnedSince.IsZero() {
		d.returnedSince = now
	}
	if at := d.returnedSince.Add(liftAfter); now.Before(at) {
		d.wakeUpBy(at)
		return
	}
	d.wakeUpBy(now.Add(tick))
	if l.checkWritable(anyKey) != nil {
		return
	}
	var writes []cluster.Write
	for _, node := range hosts {
		if e, ok := l.exclusionOf(name, node, d.common); ok && !e.Lifted() {
			writes = append(writes, objects.NewExclusion(d.common, e.Entry(), e.Attempt()+1).Write(name, node))
			l.warn("NotExcluded", fmt.Errorf("%s is heard again, or had taken up the new version: the update of DaemonSet %s does not go on without it", node, name))
		}
	}
	if err := l.commit(writes); err != nil {
		l.reportFailure("NotExcluded", fmt.Errorf("the update of DaemonSet %s waits for hosts that have returned: %w", name, err))
	}
}
