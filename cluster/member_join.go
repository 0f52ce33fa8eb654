package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/bbolt"

	"github.com/picketd/picket/cluster/internal/seeds"
	"github.com/picketd/picket/cluster/internal/streak"
)

// Resolver looks up the addresses of a name; *net.Resolver is one.
type Resolver interface {
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
}

const (
	// joinsPerRound is how many missing hosts are dialed per round. Each join is a push/pull of the whole fleet's state.
	joinsPerRound = 3
	// dialersPerMissingHost is how many hosts of a large fleet dial one missing host per round, on average.
	dialersPerMissingHost = 8
	// resolveTimeout bounds the look-ups of a round.
	resolveTimeout = 2 * time.Second
	// seedRetryInterval is how long a seed is skipped after it answered. Behind NAT, for example, it is not any member's address.
	seedRetryInterval = 30 * time.Second
)

// SeedAddresses resolves the seeds of cluster.join. It omits seeds that cannot be resolved now.
func SeedAddresses(ctx context.Context, join []string) []netip.AddrPort {
	var all []netip.AddrPort
	for _, seed := range join {
		found, _ := seeds.Resolve(ctx, nil, seed)
		all = append(all, found...)
	}
	return all
}

// CheckSeedFile returns an error for each invalid line of a seed file in cluster.join, or one error if the file is unreadable.
func CheckSeedFile(path string) []error { return seeds.CheckFile(path) }

// rejoiner dials missing hosts: failed members, and the seeds of cluster.join.
type rejoiner struct {
	m            *Membership
	addresses    *addressBook                 // used by the loop only
	lastTried    map[netip.AddrPort]time.Time // when missing hosts were last dialed; used by the loop only
	savedChanges uint64                       // the change count at the last saveAddresses; used by the loop only
	inMinorityAt time.Time                    // see checkMinority; used by the loop only
	isolatedAt   time.Time                    // likewise
	hostFailed   chan struct{}                // signals that a host has just failed
	failures     streak.Table                 // of joins and lookups while this host is alone, by address or seed
	unaware      atomic.Pointer[string]       // a live host that has reported that it does not know this host as alive
	seedBusy     atomic.Bool                  // a seed has dropped a connection since the last round
	synced       atomic.Bool                  // the initial sync has ended
	initialPace  atomic.Pointer[initialPace]  // nil if the last push/pull of the initial sync has failed
	agreedRoster atomic.Uint64                // the roster's version when another host last had the same notices
	missed       missedJoins

	mu       sync.Mutex
	seeds    []string
	dialing  map[netip.AddrPort]bool
	dialedAt time.Time                    // start of the last push/pull
	answered map[netip.AddrPort]time.Time // when an address last answered
}

// resolveSeeds returns the addresses of cluster.join, except those that have answered recently. Errors are only logged: a name or file may
// appear after the agent's start, and the next round tries again.
func (j *rejoiner) resolveSeeds() []netip.AddrPort {
	j.mu.Lock()
	join := j.seeds
	j.mu.Unlock()
	ctx, cancel := context.WithTimeout(j.m.ctx, resolveTimeout)
	defer cancel()
	var all []netip.AddrPort
	for _, seed := range join {
		found, err := seeds.Resolve(ctx, j.m.config.Gossip.Resolver, seed)
		if err != nil {
			j.m.stats.failedLookups.Add(1)
			j.m.log.Debug("cannot resolve an entry of cluster.join", "place", seed, "error", err)
		}
		j.recordLookup(seed, len(found), err)
		all = append(all, found...)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	maps.DeleteFunc(j.answered, func(_ netip.AddrPort, at time.Time) bool { return time.Since(at) > seedRetryInterval })
	return slices.DeleteFunc(all[:min(len(all), seeds.MaxSeeds)], func(addr netip.AddrPort) bool {
		_, recently := j.answered[addr]
		return recently
	})
}

// runRejoinLoop periodically dials missing hosts. Without it a partition would never heal: after half a minute each side has forgotten the
// other. At first only doors and hosts that are alone dial, and more often, because a seed drops many connections when a whole fleet starts.
func (j *rejoiner) runRejoinLoop() {
	usual := j.m.profile.rejoinInterval
	for wait := usual / 8; j.sleepJittered(wait); wait = min(2*wait, usual) {
		switch {
		case wait == usual || j.m.members.aliveCount() < 2:
			j.rejoinRound()
		case j.m.roster.IsDoor(j.m.config.Node): // doors are the usual seeds: each would form a separate fleet with the hosts that dial it
			j.dialMissing(j.missingAddresses(nil))
		}
		if !j.m.hasJoined() {
			j.syncWithRandomPeer() // one of the hosts that pingBusySeed has discovered
		}
	}
}

// sleepJittered sleeps between d/2 and d, and longer under overload. It returns false when the Membership closes.
func (j *rejoiner) sleepJittered(d time.Duration) bool {
	return j.m.overload.sleep(j.m.ctx, d+j.pause())
}

// rejoinRound runs every few seconds, so it avoids listing all hosts unless something has changed.
func (j *rejoiner) rejoinRound() {
	j.forgetExpired()
	j.saveAddresses()
	absent := j.m.members.findHosts(func(p *member) bool { return !p.alive || p.checkingDeath })
	j.recordFleetSize(absent)
	j.reapFailed(absent)
	j.resignNotices()
	if err := j.m.announcer.updateOwnNotice(); err != nil {
		j.m.log.Error("cannot update this host's entry in the member list", "error", err)
	}
	missing := j.missingAddresses(absent)
	j.pruneFailures(missing)
	j.dialMissing(missing)
	j.syncWithUnawarePeer()
	if j.isGathering() || (j.isMeetingFleet() && j.m.backlog.isAwaited()) {
		return // the initial sync does the rest
	}
	if refused := j.m.refusedUnlisted.Swap(false); refused || j.m.conflicts.hasOwnConflict() {
		if !j.syncWithRandomPeer() && refused {
			j.m.refusedUnlisted.Store(true)
		}
	} else if j.m.members.hasOverdueNotice() {
		for node, addr := range j.m.members.aliveHosts() {
			j.m.requestNotices(node, addr)
			break
		}
	} else if j.synced.Load() {
		j.seekMissedHosts(absent)
	}
}

// recordFleetSize counts failed members too: overload may have caused their failure.
func (j *rejoiner) recordFleetSize(absent []hostState) {
	size := j.m.members.aliveCount()
	for _, f := range absent {
		if s, listed := j.m.roster.Standing(f.node); listed && s.State == RosterMember && !j.m.members.isAlive(f.node) {
			size++
		}
	}
	j.m.overload.hosts.Store(int64(size))
}

// dialMissing dials this host's quota of the missing hosts, the least recently tried first.
func (j *rejoiner) dialMissing(targets []netip.AddrPort) {
	if len(targets) == 0 {
		j.lastTried = nil
		return
	}
	rand.Shuffle(len(targets), func(i, j int) { targets[i], targets[j] = targets[j], targets[i] })
	called := make(map[netip.AddrPort]time.Time, len(targets))
	for _, addr := range targets {
		called[addr] = j.lastTried[addr]
	}
	slices.SortStableFunc(targets, func(a, b netip.AddrPort) int { return called[a].Compare(called[b]) })
	for _, addr := range targets[:min(dialQuota(len(targets), j.m.members.aliveCount()), j.seedQuota())] {
		if j.pacedPushPull(addr) {
			called[addr] = time.Now()
		}
	}
	j.lastTried = called
}

// syncWithUnawarePeer does a push/pull with a peer that does not know this host. A host that loses its state and restarts within seconds is
// never marked failed, so no peer dials it. If all its seeds did the same, they would form a second fleet.
func (j *rejoiner) syncWithUnawarePeer() {
	if node := j.unaware.Swap(nil); node != nil && j.m.members.isAlive(*node) {
		j.pushPull(j.m.members.addressOf(*node))
	}
}

// syncWithRandomPeer does a push/pull with a live host. Hosts that join at the same time may miss each other's gossip. Only a push/pull
// repeats alive messages, which show that a conflict is over, or bring back hosts that were refused as unlisted. It returns false if
// overload prevents that now.
func (j *rejoiner) syncWithRandomPeer() bool {
	var peer netip.AddrPort
	for node, addr := range j.m.members.aliveHosts() {
		peer = addr
		if !j.isMeetingFleet() || !j.m.roster.IsDoor(node) { // doors are the usual seeds, and busy with new hosts
			break
		}
	}
	return !peer.IsValid() || j.pacedPushPull(peer)
}

// dialQuota returns how many of the missing hosts this host dials per round. The live hosts share the work.
func dialQuota(missing, alive int) int {
	alive = max(alive, 1) // a leaving host no longer counts itself
	return min(missing, joinsPerRound, (dialersPerMissingHost*missing+rand.N(alive))/alive)
}

// pacedPushPull is pushPull for repairs that are repeated. Under overload it returns false if the last exchange was too recent.
func (j *rejoiner) pacedPushPull(addr netip.AddrPort) bool {
	pause := j.pause() / 2
	j.mu.Lock()
	due := time.Since(j.dialedAt) >= pause
	j.mu.Unlock()
	if due {
		j.pushPull(addr)
	}
	return due
}

// pushPull exchanges states with an address in the background.
func (j *rejoiner) pushPull(addr netip.AddrPort) {
	m := j.m
	j.mu.Lock()
	busy := j.dialing[addr]
	if !busy {
		j.dialing[addr], j.dialedAt = true, time.Now()
	}
	j.mu.Unlock()
	if busy {
		return
	}
	started := m.calls.TryGo(func() error {
		m.stats.joinsTried.Add(1)
		began := time.Now()
		_, err := m.list.Join([]string{addr.String()})
		j.recordJoin(addr, began, err)
		j.recordPace(time.Since(began), err == nil)
		j.pushPullDone(addr, err == nil)
		if failedAfterConnect(err) {
			j.pingBusySeed(addr)
		}
		if node := m.deaths.failedHostAt(addr); node != "" && err == nil {
			m.deaths.markAlive(node, addr)
		}
		return nil
	})
	if !started {
		j.pushPullDone(addr, false)
	}
}

func (j *rejoiner) pushPullDone(addr netip.AddrPort, answered bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	delete(j.dialing, addr)
	if answered {
		j.m.stats.joinsAnswered.Add(1)
		j.answered[addr] = time.Now()
	}
}

// missingAddresses returns the addresses of members that are not alive, and of seeds that are not members.
func (j *rejoiner) missingAddresses(absent []hostState) []netip.AddrPort {
	missing := j.resolveSeeds()
	for _, f := range absent {
		if f.addr.IsValid() && j.m.roster.inFleet(f.node) {
			missing = append(missing, f.addr)
		}
	}
	slices.SortFunc(missing, netip.AddrPort.Compare)
	return j.m.members.unusedAddresses(slices.Compact(missing))
}

// saveAddresses saves the members' addresses for the next start. It also records the members that were never seen.
func (j *rejoiner) saveAddresses() {
	changes := j.m.epoch.Load() + j.m.roster.Version()
	if changes == j.savedChanges {
		return
	}
	j.m.members.addUnseenMembers(j.m.roster.All())
	now := j.m.members.peerAddresses(func(p *member) bool { return p.addr.IsValid() })
	maps.DeleteFunc(now, func(node string, _ netip.AddrPort) bool { return j.m.roster.hostByName(node) == nil })
	if err := errors.Join(j.addresses.save(now), j.addresses.removeUnlisted(j.m.roster)); err != nil {
		j.m.log.Error("cannot save the addresses of other hosts", "error", err)
		return
	}
	j.savedChanges = changes
}

// reapFailed marks members as reaped that have been failed for reapAfter. A reaped host rejoins by itself.
func (j *rejoiner) reapFailed(absent []hostState) {
	if j.m.config.ReapAfter <= 0 {
		return
	}
	j.checkMinority(absent)
	for _, f := range absent {
		s, listed := j.m.roster.Standing(f.node)
		after := j.reapAfter(f.node)
		if !listed || s.State != RosterMember || s.Node == j.m.config.Node || !j.m.members.hasBeenFailedFor(s.Node, after) {
			continue
		}
		switch err := j.m.publishState(s.Node, RosterReaped); {
		case errors.Is(err, errNotDoor):
			return // only doors may do this
		case err != nil:
			j.m.log.Error("cannot remove an unreachable host from the member list", "node", s.Node, "error", err)
		default:
			j.m.log.Warn("removed a host that has been unreachable for a long time; it becomes a member again when it returns", "node", s.Node, "after", after)
		}
	}
}

var bucketAddresses = []byte("addresses") // node -> its last gossip address, ip:port

// addressBook stores the last addresses of hosts, so that they find each other when all have restarted.
type addressBook struct {
	db    *bbolt.DB
	known map[string]netip.AddrPort
}

// openAddressBook skips addresses that cannot be read.
func openAddressBook(db *bbolt.DB) (*addressBook, error) {
	b := &addressBook{db: db, known: map[string]netip.AddrPort{}}
	err := db.Update(func(tx *bbolt.Tx) error {
		bucket, err := tx.CreateBucketIfNotExists(bucketAddresses)
		if err != nil {
			return err
		}
		return bucket.ForEach(func(k, v []byte) error {
			if addr, err := netip.ParseAddrPort(string(v)); err == nil {
				b.known[string(k)] = addr
			}
			return nil
		})
	})
	if err != nil {
		return nil, fmt.Errorf("cannot read the addresses of hosts in %s: %w", db.Path(), err)
	}
	return b, nil
}

func (b *addressBook) save(now map[string]netip.AddrPort) error {
	changed := maps.Clone(now)
	maps.DeleteFunc(changed, func(node string, addr netip.AddrPort) bool { return b.known[node] == addr })
	if len(changed) == 0 {
		return nil
	}
	err := b.db.Update(func(tx *bbolt.Tx) error {
		for node, addr := range changed {
			if err := tx.Bucket(bucketAddresses).Put([]byte(node), []byte(addr.String())); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("cannot write the addresses of hosts to %s: %w", b.db.Path(), err)
	}
	maps.Copy(b.known, changed)
	return nil
}

// removeUnlisted deletes the addresses of hosts that are not in the roster.
func (b *addressBook) removeUnlisted(roster *Roster) error {
	var gone []string
	for node := range b.known {
		if roster.hostByName(node) == nil {
			gone = append(gone, node)
		}
	}
	if len(gone) == 0 {
		return nil
	}
	err := b.db.Update(func(tx *bbolt.Tx) (err error) {
		for _, node := range gone {
			err = errors.Join(err, tx.Bucket(bucketAddresses).Delete([]byte(node)))
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("cannot delete the addresses of hosts from %s: %w", b.db.Path(), err)
	}
	for _, node := range gone {
		delete(b.known, node)
	}
	return nil
}
