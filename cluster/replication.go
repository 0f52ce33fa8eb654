package cluster

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/picketd/picket/cluster/internal/merkle"
	"github.com/picketd/picket/cluster/internal/wire"
	"github.com/picketd/picket/internal/protocol/instant"
)

// The replicated sets, as numbered in messages.
const (
	setObjects = iota
	setStatuses
	setCount
)

const (
	// compareEvery is the interval of regular comparisons with a neighbour. Every randomEvery-th comparison is with a random host instead,
	// because hostile neighbours may withhold changes.
	compareEvery = 10 * time.Second
	randomEvery  = 8
	// checkPerObject times the number of objects is the least time between two checks of all their certificates: 100 s among 5,000 hosts.
	checkPerObject = 20 * time.Millisecond
	// refreshEvery is the minimum interval between computations of the neighbours, which are expensive while many hosts join; see pace.
	refreshEvery = 50 * time.Millisecond
	// connectionWait is how long a call waits for the connection to a neighbour before it opens another one.
	connectionWait = 100 * time.Millisecond
	// callTimeout bounds one call to another host.
	callTimeout = 10 * time.Second
)

// ReplicationConfig configures StartReplication.
type ReplicationConfig struct {
	Node       string
	Store      *Store // with a Seal
	Statuses   *Statuses
	Membership *Membership
	Peers      *Peers
	Log        *slog.Logger
	NoSeeds    bool // no other host is configured, so InitialSync holds while the fleet has no other host
}

// Replication sends objects and statuses to other hosts. The pusher sends each change to a few neighbours, which forward it. Lost changes
// are found by comparing hash trees, when the scheduler decides. Safe for concurrent use.
type Replication struct {
	replicationEnv
	scheduler *scheduler
	pusher    *pusher
	contents  *contentFetcher
	catchUp   *CatchUp
	monitor   monitor

	bulkFetch     chan struct{}  // holds a value while a comparison fetches many elements
	backlog       chan struct{}  // holds a value during a comparison that may fetch the statuses of many hosts
	limiter       requestLimiter // limits the requests of other hosts
	ahead         aheadObjects
	rosterChanges *changedHosts // in the roster, since refreshSets
}

const rootsLength = setCount * merkle.DigestLength

// StartReplication starts replication. Close it before the Membership.
func StartReplication(config ReplicationConfig) *Replication {
	r := &Replication{
		replicationEnv: replicationEnv{config: config, log: config.Log, roster: config.Membership.roster},
		bulkFetch:      make(chan struct{}, 1), backlog: make(chan struct{}, 1), rosterChanges: config.Membership.roster.watch(),
	}
	r.limiter.hosts, r.ahead.versions, r.suspects = map[string]requestLoad{}, map[string]aheadVersion{}, &r.monitor.links.suspects
	env := &r.replicationEnv
	r.scheduler = &scheduler{
		replicationEnv: env, refreshSets: r.refreshSets, compare: r.compareOnce, ringNext: &r.monitor.links.next,
		signal: make(chan struct{}, 1), peerStates: map[string]*peerState{}, changedAt: time.Now(),
	}
	r.pusher = &pusher{replicationEnv: env, scheduler: r.scheduler, outboxes: map[string]*outbox{}}
	r.contents = &contentFetcher{
		replicationEnv: env, scheduler: r.scheduler, pusher: r.pusher, fetchElements: r.fetchElements,
		wanted: map[string]*wantedContent{}, added: make(chan struct{}, 1), arrived: make(chan struct{}),
	}
	r.catchUp = &CatchUp{
		replicationEnv: env, contact: &config.Membership.contact, contents: r.contents, compare: r.compareWith, synced: make(chan struct{}),
		hasMetOthers: len(env.roster.All()) > 1,
	}
	r.monitor.links.r, r.monitor.joins.r, r.monitor.objects.r = r, r, r
	r.monitor.links.nextCheck = time.Now().Add(linkCheckInterval/4 + rand.N(linkCheckInterval/2))
	r.sets[setObjects], r.sets[setStatuses] = objectReplica{config.Store}, statusReplica{config.Statuses}
	config.Statuses.refreshTree(slices.Values([]string{config.Node})) // it may have set statuses before it was in the roster
	r.refreshSets(true)
	r.ctx, r.stop = context.WithCancel(context.Background())
	notices := &noticePusher{replicationEnv: env, scheduler: r.scheduler}
	config.Membership.replicaSync.Store(&replicaSync{digest: r.sets.digest, differs: r.scheduler.compareOnHint, noticed: notices.push, changed: r.scheduler.wake})
	r.start(r.run)
	r.start(func() { r.monitor.run(r.ctx, config.Membership) })
	return r
}

// Close stops replication and returns when all its goroutines have ended.
func (r *Replication) Close() {
	r.pusher.flush()
	r.startMu.Lock()
	r.stop()
	r.startMu.Unlock()
	r.goroutines.Wait()
	r.config.Peers.Close()
}

// Tell sends objects that were written on this host.
func (r *Replication) Tell(objects []Object) {
	keys := make([]string, 0, len(objects))
	for _, o := range objects {
		keys = append(keys, o.Key)
	}
	r.pusher.publish(setObjects, keys)
}

// TellStatus sends a status of this host. The hosts in waiting get it directly, not through neighbours.
func (r *Replication) TellStatus(st Status, waiting ...string) {
	key := st.id().key()
	r.pusher.publish(setStatuses, []string{key}, waiting...)
	for _, node := range waiting {
		if node != r.config.Node && r.roster.inFleet(node) {
			r.pusher.enqueue(node, setStatuses, []string{key}, true)
		}
	}
}

// run starts comparisons when they are due, and receives other hosts' digests.
func (r *Replication) run() {
	timer := time.NewTimer(rand.N(compareEvery))
	defer timer.Stop()
	regular, checkAll := time.Now().Add(time.Second), time.Now()
	for {
		select {
		case <-r.ctx.Done():
			return
		case message := <-r.config.Membership.Messages():
			r.scheduler.receiveBroadcast(message)
		case <-r.scheduler.signal:
		case <-timer.C:
		}
		now := time.Now()
		r.scheduler.neighbours()
		if !now.Before(regular) {
			r.renewStatuses()
			all := !now.Before(checkAll)
			r.refreshSets(all)
			if all {
				checkAll = now.Add(time.Duration(r.Stats().Objects) * checkPerObject)
			}
			r.config.Statuses.expireFormer(now)
			r.FetchContents()
			if !r.monitor.links.compared.Swap(false) && !r.config.Membership.joins.isGathering() {
				r.scheduler.scheduleRegular(now)
			}
			regular = now.Add(compareEvery*3/4 + rand.N(compareEvery/2) + r.config.Membership.overload.starvation())
		}
		next := instant.Min(r.scheduler.startDue(now, regular), r.scheduler.gossipDue(now, regular))
		if due, stale := r.scheduler.neighboursDue(); stale {
			next = instant.Min(next, due)
		}
		timer.Reset(max(time.Until(next), time.Millisecond))
	}
}

// renewStatuses signs this host's statuses again if its certificate has changed, and together if they have not changed for a while.
func (r *Replication) renewStatuses() {
	renewed, err := r.config.Statuses.Renew()
	if err != nil {
		r.log.Error("cannot sign this host's statuses with its new certificate", "error", err)
	}
	together, signed, err := r.config.Statuses.SignDue(time.Now())
	if err != nil {
		r.log.Error("cannot sign this host's statuses as a batch", "error", err)
	}
	if signed {
		renewed = append(renewed, together)
	}
	for _, st := range renewed {
		r.TellStatus(st)
	}
}

// refreshSets updates which elements other hosts accept, and broadcasts the digests if they changed. It checks the elements of hosts that
// changed in the roster. With all it checks every object, because certificates also expire and authorities are replaced.
func (r *Replication) refreshSets(all bool) {
	before, moved := r.sets.digest(), r.rosterChanges.drain()
	r.config.Statuses.refreshTree(maps.Keys(moved))
	if all {
		moved = nil
	}
	r.config.Store.refreshTree(moved)
	if r.sets.digest() != before {
		r.scheduler.announceDigests()
	}
}

// mergeRecords merges another host's records, and forwards the new ones if passOn is set. gained is the number of new records.
func (r *Replication) mergeRecords(from string, records []wire.Record, passOn bool) (gained int, err error) {
	// A new host may push before this host has its notice. Its objects are not verified then, which is no fault: a comparison fetches them.
	member := r.roster.inFleet(from)
	for set := range r.sets {
		mine := slices.DeleteFunc(slices.Clone(records), func(rec wire.Record) bool { return int(rec.Set) != set })
		if len(mine) == 0 {
			continue
		}
		m := r.sets[set].merge(from, mine, r.scheduler.spendForgeries(from, 0))
		r.scheduler.spendForgeries(from, m.forged)
		r.stats.merged.Add(uint64(len(m.changed)))
		r.stats.refused.Add(uint64(m.refused))
		if set == setObjects {
			r.stats.refusedObjects.Add(uint64(m.refused - m.early))
			r.monitor.objects.recordMerge(m)
		}
		if member && m.reasons != nil { // nil if the roster does not have the statuses' hosts yet
			r.scheduler.logRefused(from, m)
		}
		if m.stranger != "" {
			r.config.Membership.joins.missed.recordStranger(m.stranger)
		}
		if len(m.changed) > 0 {
			r.scheduler.recordProgress(from)
		}
		r.contents.fetchContents(from, m.lacking)
		gained += len(m.changed)
		err = errors.Join(err, m.err)
		if passOn {
			r.pusher.publish(set, m.changed, from)
		}
	}
	return gained, err
}

// ReplicationStats holds counters since the start and a few current values.
type ReplicationStats struct {
	Objects, Statuses int
	// Behind is the number of objects of which another host has a higher version.
	Behind                 int
	Queued                 int    // elements to send to neighbours
	Rounds, Differing      uint64 // comparisons started here; those that found a difference
	BytesSent, BytesTaken  uint64 // of comparisons and pushes started here
	Pushes, FailedCalls    uint64
	Served, Busy, Rejected uint64 // other hosts' requests: all, those over the limits, and invalid or unauthorized ones
	Taken, Refused         uint64 // other hosts' elements: new ones and invalid ones
	RefusedObjects         uint64 // the objects among Refused, except those that a join or a new certificate explains
	Malformed              uint64 // broadcasts that cannot be read
}

type replicationCounters struct {
	rounds, differing, sent, taken, pushes, failedCalls, served, busy, rejected, merged, refused, refusedObjects, malformed atomic.Uint64
}

// Stats returns the current values.
func (r *Replication) Stats() ReplicationStats {
	c := &r.stats
	s := ReplicationStats{
		Rounds: c.rounds.Load(), Differing: c.differing.Load(), BytesSent: c.sent.Load(), BytesTaken: c.taken.Load(), Pushes: c.pushes.Load(),
		FailedCalls: c.failedCalls.Load(), Served: c.served.Load(), Busy: c.busy.Load(), Rejected: c.rejected.Load(),
		Taken: c.merged.Load(), Refused: c.refused.Load(), RefusedObjects: c.refusedObjects.Load(), Malformed: c.malformed.Load(),
	}
	r.sets[setObjects].withTree(func(k *merkle.Tree) { s.Objects = k.Count })
	r.sets[setStatuses].withTree(func(k *merkle.Tree) { s.Statuses = k.Count })
	s.Behind = r.ahead.countBehind(r.config.Store)
	s.Queued = r.pusher.queued()
	return s
}

// maxAheadKeys and aheadFor bound the number and the age of aheadVersions. Every comparison renews them.
const (
	maxAheadKeys = 4096
	aheadFor     = 3 * compareEvery
)

// aheadVersion is a version that another host has and this one lacks.
type aheadVersion struct {
	generation uint64
	at         time.Time
}

// aheadObjects holds the objects of which another host was seen to have a higher version.
type aheadObjects struct {
	mu       sync.Mutex
	versions map[string]aheadVersion
}

// recordVersion records that another host has a version of an object that this one lacks.
func (a *aheadObjects) recordVersion(i merkle.Item) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, known := a.versions[i.Key]; known || len(a.versions) < maxAheadKeys {
		a.versions[i.Key] = aheadVersion{i.Sequence, time.Now()}
	}
}

// countBehind returns the number of objects of which this host still has a lower version.
func (a *aheadObjects) countBehind(store *Store) int {
	a.mu.Lock()
	defer a.mu.Unlock()
	maps.DeleteFunc(a.versions, func(key string, v aheadVersion) bool {
		o, ok := store.Get(key)
		return time.Since(v.at) > aheadFor || (ok && o.Version.Generation >= v.generation)
	})
	return len(a.versions)
}
