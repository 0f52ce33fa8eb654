package agent

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/internal/overwritten"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
)

// Two hosts can accept writes of one object without knowledge of each other, for example on the two sides of a partition. This makes
// two versions, and one of them loses. A door that has both versions places the lost write: it merges the changes of the losing
// version into the current one. The result is a new version that descends from both. Doors that do this at the same time write the
// same version.

const (
	// mergeAfter is how long other doors leave a lost write to the host that accepted it.
	mergeAfter = 2 * time.Second
	// giveUpAfter is how long a host that cannot place a lost write leaves it to the others, counted from when all of them are alive.
	// giveUpAlone is the limit when some are not.
	giveUpAfter = 15 * time.Second
	giveUpAlone = 10 * time.Minute
	// holdFor is how long pods wait for a lost write to be placed.
	holdFor = 4 * time.Second
	// pruneAfter is how long all hosts must have been alive before replaced versions are deleted. keepFor is how long they are kept
	// while some hosts are not alive.
	pruneAfter = 5 * time.Minute
	keepFor    = 14 * 24 * time.Hour
)

// conditionOverwritten lists the writes that were lost, one on each line; see package overwritten.
const conditionOverwritten corev1.NodeConditionType = "WriteOverwritten"

// lostWrites holds the objects with a lost write that must be placed, by their keys in the store.
type lostWrites map[string]*lostWrite

// reportedClash is a field of a lost version that an event has reported.
type reportedClash struct {
	lost  cluster.Version
	field string
}

type lostWrite struct {
	since         time.Time
	due           time.Time
	allAliveSince time.Time // since when all hosts have been alive
	reported      map[reportedClash]bool
}

// isMergeable reports whether lost writes of an object are placed. Only objects that users write qualify.
func isMergeable(key string) bool {
	ref, err := objects.RefOf(key)
	_, kept := resources[ref.Kind]
	return err == nil && kept
}

// findLost updates the list of objects with lost writes.
func (l *loop) findLost() {
	now, keys := l.now(), l.store.Lost()
	for key := range l.lost {
		if !slices.Contains(keys, key) {
			l.clearConflict(key)
		}
	}
	for _, key := range keys {
		if l.lost[key] == nil {
			l.lost[key] = &lostWrite{since: now, due: now, allAliveSince: now, reported: map[reportedClash]bool{}}
		}
	}
}

// clearConflict forgets an object whose lost writes were placed or given up, and plans the DaemonSets that may have waited for that.
func (l *loop) clearConflict(key string) {
	delete(l.lost, key)
	ref, _ := objects.RefOf(key)
	for name, d := range l.entries {
		if name.Namespace == ref.Namespace {
			d.dirty = true
		}
	}
}

// mergeDue places the lost writes that are due, publishes the reports of the others, and returns how long the loop may sleep.
func (l *loop) mergeDue(now time.Time) time.Duration {
	sleep := tick
	for _, key := range slices.Sorted(maps.Keys(l.lost)) {
		if lost := l.lost[key]; !now.Before(lost.due) {
			lost.due = now.Add(tick)
			if err := l.mergeLost(key, lost, now); err != nil && !errors.Is(err, cluster.ErrUnseen) { // the loop is about to read another host's change
				l.reportFailure("NotPlaced", fmt.Errorf("a lost write of %s is not placed: %w", key, err))
			}
		}
		if lost, still := l.lost[key]; still {
			sleep = min(sleep, max(lost.due.Sub(now), 0))
		}
	}
	if l.overwrites.Review(now) {
		_ = l.overwrites.Save() // pruneReplaced tries again, and reports the error
	}
	l.setProblem(conditionOverwritten, "Overwritten", l.overwrites.Message())
	return sleep
}

// mergeLost places all lost versions of an object, the lowest first.
func (l *loop) mergeLost(key string, lost *lostWrite, now time.Time) error {
	if !l.allReachable() {
		lost.allAliveSince = now
	}
	late := now.Sub(lost.allAliveSince) >= giveUpAfter || now.Sub(lost.since) >= giveUpAlone
	for _, loser := range l.store.LostOf(key) {
		winner, _ := l.store.Get(key)
		known, sure := winner.DescendsFrom(loser)
		// Without certainty only the host that accepted the write reports it. Others may just have missed the changes since.
		leftToOrigin := !sure && winner.Outgrew(loser.Version) && loser.Origin != l.node.Name
		if known || leftToOrigin && l.members[loser.Origin].Alive {
			if err := l.store.Settle(loser); err != nil {
				return err
			}
			continue
		}
		p, elsewhere, err := l.mergeVersions(winner, loser)
		switch {
		case err != nil && (elsewhere || leftToOrigin) && !late:
			continue // another host may have the versions that are missing here
		case err != nil, late && l.checkWritable(anyKey) != nil: // no door has placed it in time
			if err := l.reportLost(winner, loser); err != nil {
				return err
			}
			continue
		}
		for _, clash := range p.Clashes { // the next attempt may have another winner
			if told := (reportedClash{loser.Version, clash.Field}); !lost.reported[told] {
				lost.reported[told] = true
				l.overwrites.Add(overwritten.Field(winner, loser, l.writerOf(clash, loser, winner), clash), now)
			}
		}
		if err := l.overwrites.Save(); err != nil {
			return err
		}
		if turn := lost.since.Add(mergeAfter); loser.Origin != l.node.Name && now.Before(turn) {
			lost.due = turn
			continue
		}
		if l.checkWritable(anyKey) != nil {
			continue
		}
		err = l.writeMerged(winner, loser, p.Object)
		if tooLarge := (*cluster.TooLargeError)(nil); errors.As(err, &tooLarge) {
			err = l.reportLost(winner, loser)
		}
		if err != nil {
			return err
		}
	}
	l.findLost()
	return nil
}

// writeMerged stores the result of a merge as a version that descends from both.
func (l *loop) writeMerged(winner, loser cluster.Object, merged manifest.Object) error {
	w, err := l.prepareWrite(loser.Author, merged)
	if err != nil {
		return err
	}
	w.Merges = []cluster.Object{loser}
	if ref, _ := objects.RefOf(loser.Key); !configKinds[ref.Kind] {
		w.Hash = descentHash(w.Hash, winner, loser)
	}
	if err := l.commit([]cluster.Write{w}); err != nil {
		return err
	}
	l.log.Info("a write that was lost to another one is placed", "object", loser.Key, "author", loser.Author, "origin", loser.Origin)
	return nil
}

// configKinds are the kinds whose version hash depends on nothing but their content, because it decides whether pods restart.
var configKinds = map[string]bool{manifest.KindConfigMap: true, manifest.KindSecret: true}

// versionHash returns the hash for the version that a write makes. Usually it is the hash of the content. If the object had the same
// content before, the hash also depends on the parent version: two users who each revert their own change in the same generation come
// to one content, but do not know of each other. Below fleet level 1 it is always the hash of the content. Hosts of the first release
// would see a conflict when a manifest file reverts an object on all hosts at once.
//
// That of a ConfigMap or Secret is keyed, see objects.HashKey, unless its content is the one that it had before there was a key: its pods
// must not restart.
func (l *loop) versionHash(ref manifest.Ref, previous cluster.Object, content [sha256.Size]byte) [sha256.Size]byte {
	if configKinds[ref.Kind] && previous.Version.Hash != content {
		key, _ := l.store.Get(objects.HashKey)
		return objects.KeyedHash(key, content)
	}
	if had, _ := previous.Knows(cluster.Version{Hash: content}); had && l.level > 0 && !configKinds[ref.Kind] {
		return descentHash(content, previous)
	}
	return content
}

// descentHash returns a hash of a content and its parent versions, for a version that others may reach in the same generation from other
// parents.
func descentHash(hash [sha256.Size]byte, from ...cluster.Object) [sha256.Size]byte {
	b := hash[:]
	for _, o := range from {
		b = append(binary.BigEndian.AppendUint64(b, o.Version.Generation), o.Version.Hash[:]...)
	}
	return sha256.Sum256(b)
}

var errNoCommonBase = errors.New("the versions have no fields in common to tell apart")

// mergeVersions returns the winner with the changes of the loser. After an error, elsewhere reports that another host may be able to merge
// them.
func (l *loop) mergeVersions(winner, loser cluster.Object) (p api.Placement, elsewhere bool, err error) {
	if winner.Deleted || loser.Deleted {
		return p, false, errNoCommonBase
	}
	base, err := manifest.Object(nil), errNoCommonBase
	if winner.Birth == loser.Birth {
		base, elsewhere, err = l.baseOf(loser, winner)
	}
	if err != nil {
		if same := sameContent(winner, loser); same != nil {
			return api.Placement{Object: same}, false, nil
		}
		return p, elsewhere || winner.Withheld || loser.Withheld, err
	}
	into, err := readWhole(winner)
	if err != nil {
		return p, true, err
	}
	if p, err = mergeInto(into, base, loser); err != nil {
		return p, true, err
	}
	if errs := manifest.Validate(p.Object, into); len(errs) > 0 {
		return p, false, errs.ToAggregate()
	}
	return p, false, nil
}

// sameContent returns the object if two versions have the same content, and nil otherwise. The versions of a ConfigMap or Secret then differ
// because the doors of a new fleet have not agreed on objects.HashKey yet.
func sameContent(a, b cluster.Object) manifest.Object {
	x, errA := readWhole(a)
	y, errB := readWhole(b)
	if errA != nil || errB != nil || manifest.Hash(x) != manifest.Hash(y) {
		return nil
	}
	return x
}

// readWhole decodes an object. It refuses one with fields that this agent does not know, because a merge would lose them.
func readWhole(o cluster.Object) (manifest.Object, error) {
	if fields := objects.UnknownFields(o); len(fields) > 0 {
		return nil, fmt.Errorf("a newer picketd wrote %s", strings.Join(fields, ", "))
	}
	object, _, err := objects.Read(o)
	return object, err
}

func mergeInto(into, base manifest.Object, o cluster.Object) (api.Placement, error) {
	lost, err := readWhole(o)
	if err != nil {
		return api.Placement{}, err
	}
	return api.Place(base, lost, into)
}

// baseOf returns the common ancestor of an object and others. If there are several, it merges them.
func (l *loop) baseOf(o cluster.Object, others ...cluster.Object) (base manifest.Object, elsewhere bool, err error) {
	common, elsewhere, ok := l.store.Common(o, others...)
	if !ok {
		return nil, elsewhere, errNoCommonBase
	}
	if base, err = readWhole(common[0]); err != nil {
		return nil, true, err
	}
	for i, next := range common[1:] {
		older, elsewhere, err := l.baseOf(next, common[:i+1]...)
		if err != nil {
			return nil, elsewhere, err
		}
		p, err := mergeInto(base, older, next)
		if err != nil {
			return nil, false, err
		}
		base = p.Object
	}
	return base, false, nil
}

// writerOf returns the version that gave a field the value that it has in o. It finds only versions that are stored here and that the
// other object does not descend from.
func (l *loop) writerOf(clash api.Clash, o, other cluster.Object) cluster.Object {
	now, _, err := objects.Read(o)
	if err != nil {
		return o
	}
	writer := o
	for _, earlier := range slices.Backward(l.store.Ancestors(o)) {
		if was, _, err := objects.Read(earlier); err != nil || !clash.Same(was, now) {
			break
		}
		if known, _ := other.DescendsFrom(earlier); !known {
			writer = earlier
		}
	}
	return writer
}

// reportLost reports a version as lost, once for each author and host whose changes are lost with it, and stops trying to place it.
func (l *loop) reportLost(winner, loser cluster.Object) error {
	if _, sure := winner.DescendsFrom(loser); !sure && winner.Outgrew(loser.Version) {
		l.overwrites.Add(overwritten.Possible(winner, loser), l.now())
	} else {
		l.overwrites.Add(overwritten.Whole(winner, loser, loser), l.now())
	}
	reported := map[[2]string]bool{{loser.Author, loser.Origin}: true}
	for _, earlier := range slices.Backward(l.store.Ancestors(loser)) {
		by := [2]string{earlier.Author, earlier.Origin}
		if known, sure := winner.DescendsFrom(earlier); sure && !known && !reported[by] {
			reported[by] = true
			l.overwrites.Add(overwritten.Whole(winner, loser, earlier), l.now())
		}
	}
	if err := l.overwrites.Save(); err != nil {
		return err
	}
	return l.store.Settle(loser)
}

// reportOverwritten logs a lost write of an object, and records an event.
func (l *loop) reportOverwritten(key, text string) {
	ref, _ := objects.RefOf(key)
	about := corev1.ObjectReference{Kind: ref.Kind, Namespace: ref.Namespace, Name: ref.Name}
	if current, ok := l.cache.Get(resources[ref.Kind], ref.Namespace, ref.Name); ok {
		about.UID, about.APIVersion = current.GetUID(), current.GetObjectKind().GroupVersionKind().GroupVersion().String()
	}
	l.log.Warn("a write was lost to another one", "object", ref.String(), "report", text)
	l.events.Record(about, corev1.EventTypeWarning, "Overwritten", text)
}

// waitForMergeUntil returns until when a DaemonSet's pods wait for a lost write to be placed: a write of the DaemonSet, or of a ConfigMap or Secret
// that restarts its pods. Without this wait, the end of a partition could replace the pods twice.
func (l *loop) waitForMergeUntil(d *entry) (until time.Time) {
	if d.object == nil || len(l.lost) == 0 {
		return until
	}
	refs := []manifest.Ref{manifest.RefOf(d.object)}
	if daemonset.RestartsOnConfig(d.object) {
		refs = append(refs, manifest.ConfigRefs(d.object)...)
	}
	for _, ref := range refs {
		if lost := l.lost[objects.Key(ref)]; lost != nil && lost.since.Add(holdFor).After(until) {
			until = lost.since.Add(holdFor)
		}
	}
	return until
}

// pruneReplaced deletes replaced versions when no host can send a change that is based on them any more.
func (l *loop) pruneReplaced() {
	now := l.now()
	l.nextPrune = now.Add(pruneAfter)
	before := now.Add(-keepFor)
	if l.allCaughtUp(now) {
		before = now.Add(-pruneAfter)
	}
	if at, open := l.overwrites.Oldest(); open && at.Add(-giveUpAlone).Before(before) {
		before = at.Add(-giveUpAlone) // after a restart a report needs the lost version to notice that it is back
	}
	if err := errors.Join(l.overwrites.Save(), l.store.ForgetReplaced(before)); err != nil {
		l.reportFailure("NotForgotten", err)
	}
}

// allCaughtUp reports whether every host of the fleet has been alive for long enough to have received all earlier writes.
func (l *loop) allCaughtUp(now time.Time) bool {
	if !l.allReachable() {
		l.lastUnreachable = now
	}
	return now.Sub(l.lastUnreachable) >= pruneAfter && l.fleet.isSynced()
}

func (l *loop) allReachable() bool {
	for node, e := range l.roster {
		if node != l.node.Name && !e.Out && !l.members[node].Alive {
			return false
		}
	}
	return true
}

// retryOnConflict retries a write that failed because another host had just changed the object. It reads that change first.
func (l *loop) retryOnConflict(write func() error) error {
	for range 10 {
		if err := write(); !errors.Is(err, cluster.ErrUnseen) {
			return err
		}
		l.objects.Refresh()
	}
	return apierrors.NewServiceUnavailable("other hosts change the object all the time; try again")
}

// pruneTask is the next deletion of replaced versions.
func (l *loop) pruneTask() task { return task{l.nextPrune, l.pruneReplaced} }
