package agent

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/events"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
)

// This file gathers what the planner must know about the fleet for a rolling update, and carries out its decisions that concern other
// hosts.

const (
	// retryStartAfter is how long a host abstains, at least, after its turn could not begin. When it ends that, all hosts agree about it anew.
	retryStartAfter = time.Minute
	// bumpEvery is the shortest time between two raises of this host's roster entry.
	bumpEvery = time.Second
	// lateAfter is how long this host waits for another one that it has not heard yet, that is not ready or that has not acted yet,
	// before it considers that host lost or late.
	lateAfter = 10 * time.Second
	// quietAfter is how long, at least, a host gives no sign of life before it counts as quiet. Updates do not rely on quiet hosts.
	quietAfter = 2 * time.Second
)

// readRoster reads the entries and states of all hosts from the roster. It reports whether the roster has changed.
func (l *loop) readRoster() bool {
	version, roster := l.fleet.standings()
	if l.roster != nil && version == l.rosterVersion {
		return false
	}
	l.rosterVersion, l.roster, l.rosterNames = version, make(map[string]daemonset.Entry, len(roster)), make([]string, 0, len(roster))
	for _, s := range roster { // sorted
		l.rosterNames = append(l.rosterNames, s.Node)
		l.roster[s.Node] = daemonset.Entry{Number: s.Entry, Out: s.State != cluster.RosterMember}
	}
	return true
}

// plannerView returns what this host knows of a DaemonSet, for the planner, without the other hosts.
func (l *loop) plannerView(name types.NamespacedName, d *entry) daemonset.View {
	v := daemonset.View{DaemonSet: d.object}
	if d.object == nil {
		return v
	}
	l.refreshView(name, d)
	if len(d.waves) > 0 {
		v.Waves, v.TooOld = d.waves, l.hostsWithoutWaves(d)
		v.Earlier, v.Ran = daemonset.Earlier(d.object, d.revisions)
		v.Fallback = daemonset.Fallback(d.revisions)
	}
	v.Generation, v.Revision = d.object.Generation, currentRevision(d.revisions)
	v.Config, v.Common, v.Digest = d.restartConfig(), d.common, d.digest
	return v
}

// refreshView computes what all hosts agree on again, if it is out of date.
func (l *loop) refreshView(name types.NamespacedName, d *entry) {
	if !d.viewStale {
		return
	}
	d.common, d.config = l.commonOf(name, d)
	waves := len(d.waves)
	if l.knownLevel >= fleetlevel.Waves {
		d.waves = daemonset.WavesOf(d.object)
	}
	d.common.Stage = l.stageOf(name, d)
	plan := d.planOf()
	if len(d.waves) != waves || waves > 0 && plan != d.stage.plan {
		d.peers = peerCache{} // they have the wave of each host
	}
	d.stage.record(plan, d.common.Stage, l.now())
	d.digest, d.viewStale = d.common.Digest(), false
}

// restartConfig returns the current value of daemonset.View.Config.
func (d *entry) restartConfig() string {
	if daemonset.RestartsOnConfig(d.object) {
		return d.config
	}
	return ""
}

// invalidateViews makes every DaemonSet's view out of date, because the roster or the fleet level has changed. While no update is pending,
// hosts repeat the view that they acknowledged last: then only a change of this host's own entry needs a plan.
func (l *loop) invalidateViews(own bool) {
	for _, d := range l.entries {
		d.viewStale = true
		if own || d.isPending() {
			d.planSoon(l.now())
		}
	}
}

// commonOf returns the part of a DaemonSet's view that is equal on all hosts that have heard the same, and a hash of the ConfigMaps
// and Secrets that its template names.
func (l *loop) commonOf(name types.NamespacedName, d *entry) (c daemonset.Common, config string) {
	o, _ := l.store.Get(objects.Key(manifest.RefOf(d.object)))
	c = daemonset.Common{Generation: o.Version.Generation, Hash: o.Version.Hash, Roster: l.roster, Names: l.rosterNames, Exclusions: map[string]daemonset.Exclusion{}, Level: l.level}
	versions, changes, config := l.configsOf(d.object)
	if daemonset.RestartsOnConfig(d.object) {
		c.Configs, c.Changes = versions, changes
	}
	for node := range l.excluded[name] {
		if e, ok := l.exclusionOf(name, node, c); ok && l.store.Believed(objects.ExclusionKey(name, node)) {
			c.Exclusions[node] = daemonset.Exclusion{Entry: e.Entry(), Lifted: e.Lifted()}
		}
	}
	return c, config
}

// configsOf returns the versions of the ConfigMaps and Secrets that a template names, how often they were written, and a short hash of
// their contents. The versions include deleted objects, so that no host takes a later state for an earlier one.
func (l *loop) configsOf(ds *appsv1.DaemonSet) (versions []byte, changes uint64, contents string) {
	sum := sha256.New()
	for _, ref := range manifest.ConfigRefs(ds) {
		o, ok := l.store.Get(objects.Key(ref))
		if !ok {
			continue
		}
		changes += o.Version.Generation
		versions = append(versions, o.Key...)
		versions = binary.BigEndian.AppendUint64(append(versions, 0), o.Version.Generation)
		versions = append(versions, o.Version.Hash[:]...)
		if !o.Deleted {
			sum.Write(append([]byte(o.Key), o.Version.Hash[:]...))
		}
	}
	return versions, changes, hex.EncodeToString(sum.Sum(nil)[:5])
}

// sendReasonEvery is how often, at most, a host tells others that it waits for different hosts than before.
const sendReasonEvery = time.Second

// statusToSend returns the status for other hosts. Those that wait for their turn wait for different hosts after each news. Each status goes to all
// hosts, so in a large fleet most of them would tell only that.
func (d *entry) statusToSend(s daemonset.Status, now time.Time) daemonset.Status {
	if next := d.reasonSentAt.Add(sendReasonEvery); s.WaitsForTurn() && s.Code == d.sentStatus.Code && s.Detail != d.sentStatus.Detail && now.Before(next) {
		s.Detail = d.sentStatus.Detail
		d.wakeUpBy(next)
	}
	if s.Code != d.sentStatus.Code || s.Detail != d.sentStatus.Detail {
		d.reasonSentAt = now
	}
	d.sentStatus = s
	return s
}

// isLongNotReady reports whether a host has not been ready for a while, usually because its containerd does not answer. Until such a host
// knows what runs there, it decides nothing.
func (l *loop) isLongNotReady(node string, d *entry) bool {
	n, ok := l.nodes[node]
	if !ok || n.Ready().Status != corev1.ConditionFalse {
		return false
	}
	since := n.ReadyAt.Add(lateAfter)
	if l.now().Before(since) {
		d.wakeUpBy(since)
		d.peers.invalidate(node)
		return false
	}
	return true
}

// bumpRosterEntry gives this host a higher entry in the roster, so that all hosts acknowledge it anew. Gossip announces the entry to them, and
// to this host's loop.
func (l *loop) bumpRosterEntry(d *entry, now time.Time) {
	if soon := l.lastBump.Add(bumpEvery); now.Before(soon) {
		d.wakeUpBy(soon)
		return
	}
	l.lastBump = now
	if err := l.fleet.bumpEntry(); err != nil {
		l.reportFailure("EntryNotRaised", err)
	}
	d.wakeUpBy(now.Add(bumpEvery))
}

// pingBlockers pings the blockers that have been quiet, and plans the DaemonSet again when they answer.
func (l *loop) pingBlockers(ctx context.Context, d *entry, blockers []daemonset.Blocker) {
	for _, b := range blockers {
		if b.Why == daemonset.CodeQuiet {
			d.wakeUpBy(l.now().Add(quietAfter)) // the ping or its answer may be lost
			l.fleet.pingThen(b.Node, func() { _ = l.do(ctx, func() error { d.dirty = true; return nil }) })
		}
	}
}

// rollBack writes an earlier revision as a new version, if this host is a door. Doors that do this at the same time write the same
// version.
func (l *loop) rollBack(name types.NamespacedName, d *entry) {
	if l.checkWritable(anyKey) != nil {
		return
	}
	if !l.fleet.isSynced() {
		d.wakeUpBy(l.now().Add(tick))
		return
	}
	back, from, whyNot := daemonset.Rollback(d.object, d.revisions, l.decisiveStatuses(d))
	if back == nil {
		if text := fmt.Sprintf("revision %s was not available within its progress deadline, and it is not rolled back: %s", from, whyNot); d.noRollback != text {
			d.noRollback = text
			l.log.Warn(text, "daemonset", name)
			l.events.Record(events.ReferenceTo("apps/v1", "DaemonSet", d.object), corev1.EventTypeWarning, "RollbackFailed", text)
		}
		return
	}
	const author = "picketd (automatic rollback)"
	api.Manage(d.object, back, author)
	if err := l.putObjects(author, back); errors.Is(err, cluster.ErrUnseen) {
		d.dirty = true // the loop is about to read another host's change of it
		return
	} else if err != nil {
		l.reportFailure("RollbackFailed", fmt.Errorf("DaemonSet %s cannot be rolled back: %w", name, err))
		d.wakeUpBy(l.now().Add(tick))
		return
	}
	text := fmt.Sprintf("revision %s was not available within its progress deadline and was rolled back to %s", from, currentRevision(d.revisions))
	l.log.Warn(text, "daemonset", name)
	l.events.Record(events.ReferenceTo("apps/v1", "DaemonSet", d.object), corev1.EventTypeWarning, "RolledBack", text)
}

// recordRollout records an event when something begins to keep an update on this host from continuing by itself.
func (l *loop) recordRollout(d *entry, before, now daemonset.Status) {
	reason := ""
	switch {
	case now.Stuck && !before.Stuck:
		reason = "ProgressDeadlineExceeded"
	case now.Code == before.Code && now.Detail == before.Detail:
	case now.Code == daemonset.CodeFailed, now.Code == daemonset.CodeHalted, now.Code == daemonset.CodeAside:
		reason = "RolloutBlocked"
	}
	if reason == "" {
		return
	}
	l.log.Warn(now.Reason, "reason", reason, "daemonset", d.object.Namespace+"/"+d.object.Name)
	l.events.Record(events.ReferenceTo("apps/v1", "DaemonSet", d.object), corev1.EventTypeWarning, reason, now.Reason)
}

// failedStart is why this host's turn could not begin although its next pod was prepared: its disk did not take that.
type failedStart struct {
	reason string // "" if nothing is wrong
	since  time.Time
	retry  time.Time
}

// startFailed notes that the host's turn could not begin, and plans again at once: the other hosts wait for its status.
func (d *entry) startFailed(err error, now time.Time) {
	d.failed = failedStart{reason: "NotStarted: " + err.Error(), since: now, retry: now.Add(retryStartAfter)}
	d.wakeUpBy(now)
}

// retryDisk ends what a failed start has left when the disk takes what a start has to write.
func (l *loop) retryDisk(name types.NamespacedName, d *entry, now time.Time) {
	if d.failed.reason == "" {
		return
	}
	if !now.Before(d.failed.retry) {
		d.memoryUnsaved = true // write it although it has not changed
		err := l.saveMemory(name, d, d.memory)
		for _, h := range l.pods.Of(name) {
			err = errors.Join(err, l.pods.Save(h.Record, true))
		}
		if err == nil {
			d.failed = failedStart{}
			return
		}
		d.failed.retry = now.Add(retryStartAfter)
	}
	d.wakeUpBy(d.failed.retry)
}

// markWarm gives the warm pods trouble after a failed start, so that the host abstains and the others go on.
func (f failedStart) markWarm(warm []daemonset.Warm) {
	if f.reason == "" {
		return
	}
	for i := range warm {
		w := &warm[i]
		if w.Prepared = false; w.Trouble == "" {
			w.Trouble, w.TroubleSince = f.reason, f.since
		}
	}
}
