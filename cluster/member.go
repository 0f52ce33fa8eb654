package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"go.etcd.io/bbolt"
	"golang.org/x/sync/errgroup"

	"github.com/picketd/picket/cluster/internal/gossip"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/sys/chans"
)

// MembershipConfig configures StartMembership.
type MembershipConfig struct {
	Node      string // this host's name, which must never change
	Fleet     string // the cluster's name: gossip of other fleets is ignored
	API       string // host:port of this host's API, for other hosts
	Gossip    GossipConfig
	ReapAfter time.Duration // how long a host must be failed before it is reaped; 0 means never
	DB        *bbolt.DB
	Roster    *Roster
	Log       *slog.Logger
}

// GossipConfig configures how hosts reach each other.
type GossipConfig struct {
	Bind      string // host:port; 0.0.0.0 requires Advertise
	Advertise string // host or host:port; default: the bound address
	Profile   string // lan, wan or local
	// Join lists the seeds: host:port, dns+name:port (all addresses of the name) or file:PATH (a file with one seed per line).
	Join    []string
	KeyFile string // gossip keys; "" disables encryption
	// For tests; nil is the default.
	Resolver  Resolver
	Transport memberlist.NodeAwareTransport
}

const (
	// incarnationMargin is how many incarnations share one write to disk.
	incarnationMargin = 16
	incarnationName   = "incarnation"

	// inboxSize and largeInboxSize bound the small and large (up to maxLargeMessage bytes) messages queued for the loop.
	inboxSize       = 1024
	largeInboxSize  = 4
	maxLargeMessage = 4 << 20
	// userInboxSize bounds the broadcasts that wait for the agent.
	userInboxSize = 1024
	// maxCalls bounds the concurrent calls to other hosts.
	maxCalls = 16
)

// Membership finds the other hosts of the fleet, detects failed ones and replicates the roster. Any goroutine may call its methods.
type Membership struct {
	config  MembershipConfig
	profile profile
	log     *slog.Logger
	roster  *Roster
	keys    *gossip.Keyring
	queues  *gossip.Queues
	list    *memberlist.Memberlist
	guard   *gossip.Guard
	stats   counters
	meter   *gossipMeter

	members     memberTable
	announcer   announcer
	incarnation incarnation
	conflicts   conflictTracker
	mover       mover
	joins       rejoiner
	deaths      deathChecker
	contact     contactTracker
	overload    overloadTracker
	throttle    gossipThrottle
	backlog     rosterBacklog

	ctx   context.Context // cancelled by Close; memberlist's callbacks have no context
	stop  context.CancelFunc
	loops sync.WaitGroup
	calls errgroup.Group

	replicaSync  atomic.Pointer[replicaSync] // nil until replication starts
	inbox        chan []byte
	largeInbox   chan []byte
	events       chan any
	userMessages chan []byte
	changes      chan struct{}
	reviewHealth chan struct{} // wakes the monitor of the Replication
	joined       chan struct{}
	joinedOnce   sync.Once

	refusedUnlisted atomic.Bool   // a host was refused because too many others are not in the roster
	epoch           atomic.Uint64 // counts changes
}

// StartMembership starts gossip and returns without waiting for other hosts. See Joined.
func StartMembership(config MembershipConfig) (_ *Membership, err error) {
	m := &Membership{
		config: config, roster: config.Roster, log: config.Log,
		inbox: make(chan []byte, inboxSize), largeInbox: make(chan []byte, largeInboxSize), events: make(chan any, inboxSize),
		userMessages: make(chan []byte, userInboxSize), changes: make(chan struct{}, 1), reviewHealth: make(chan struct{}, 1), joined: make(chan struct{}),
		members:     memberTable{node: config.Node, hosts: map[string]*member{}, unlisted: map[string]time.Time{}},
		incarnation: incarnation{node: config.Node, api: config.API},
		meter:       newGossipMeter(),
	}
	m.meter.afterRound = m.throttle.adjustFanOut
	m.announcer = announcer{node: config.Node, api: config.API, roster: m.roster, address: m.members.ownAddress, publish: m.publishNotice}
	m.mover = mover{m: m, reports: make(chan Conflict, 1)}
	m.conflicts = conflictTracker{
		node: config.Node, log: m.log, observed: &m.stats.conflicts, byNode: map[string]Conflict{},
		changed: m.notifyChanged, address: m.members.ownAddress, reportOwn: m.mover.report, pushPull: m.joins.pushPull,
	}
	m.deaths = deathChecker{m: m, slots: make(chan struct{}, maxDeathChecks)}
	m.joins = rejoiner{m: m, hostFailed: make(chan struct{}, 1), seeds: config.Gossip.Join, dialing: map[netip.AddrPort]bool{}, answered: map[netip.AddrPort]time.Time{}}
	m.ctx, m.stop = context.WithCancel(context.Background())
	m.calls.SetLimit(maxCalls)
	defer func() {
		if err != nil {
			m.stop()
			m.meter.close()
			err = fmt.Errorf("cannot start gossip: %w", err)
		}
	}()
	if err := m.loadState(); err != nil {
		return nil, err
	}
	if err := m.createMemberlist(); err != nil {
		return nil, err
	}
	m.loops.Go(m.run)
	m.loops.Go(m.mover.run)
	m.loops.Go(m.joins.runRejoinLoop)
	m.loops.Go(m.joins.runFastRejoin)
	m.loops.Go(m.joins.runInitialSync)
	return m, nil
}

// loadState validates the configuration and loads keys and stored state, before other hosts learn of this one.
func (m *Membership) loadState() (err error) {
	c := m.config
	if c.Node == "" || len(c.Node) > maxNameLength {
		return fmt.Errorf("%q is not a valid node name: it must be 1 to 253 bytes long", c.Node)
	}
	if c.Fleet == "" || len(c.Fleet) > maxFleetName {
		return fmt.Errorf("%q is not a valid cluster name: it must be 1 to %d bytes long", c.Fleet, maxFleetName)
	}
	m.profile, err = profileOf(c.Gossip.Profile)
	if err != nil {
		return err
	}
	m.contact.limit, m.contact.patience = missedProbes*m.profile.newConfig().ProbeInterval, m.contactPatience
	if c.Gossip.KeyFile != "" {
		file, err := pki.ReadGossipKeys(c.Gossip.KeyFile)
		if err != nil {
			m.log.Error("this host is isolated until its gossip keys are valid", "error", err)
			file.Keys = [][]byte{gossip.RandomKey()}
		}
		m.keys, err = gossip.NewKeyring(file.Keys)
		if err != nil {
			return err
		}
	}
	m.incarnation.counter, err = OpenCounter(c.DB, incarnationName, incarnationMargin)
	if err != nil {
		return err
	}
	m.joins.addresses, err = openAddressBook(c.DB)
	if err != nil {
		return err
	}
	if err := m.incarnation.advanceAbove(0); err != nil {
		return err
	}
	m.members.addKnownHosts(m.joins.addresses.known, m.roster)
	m.queues = gossip.NewQueues(gossip.MaxBroadcast(c.Fleet), m.profile.newConfig().RetransmitMult, m.members.aliveCount)
	return nil
}

// publishSelf gossips this host's roster entry, even if unchanged. With an outdated certificate the host starts nevertheless, so
// that its pods keep running, and logs the error regularly.
func (m *Membership) publishSelf() error {
	own := m.roster.noticesOf(m.config.Node)[sourceSelf]
	m.announcer.notice, m.incarnation.freshDisk = own, own.Entry == 0
	m.mover.former = own.At
	if own.Entry > 0 {
		m.gossipNotice(own)
	}
	err := m.announcer.updateOwnNotice()
	if errors.Is(err, errOlderCertificate) {
		m.log.Error("cannot update this host's entry in the member list", "error", err)
		return nil
	}
	return err
}

func (m *Membership) createMemberlist() error {
	config, err := m.memberlistConfig()
	if err != nil {
		return err
	}
	m.throttle.m, m.throttle.usual = m, config.GossipNodes
	ip, port, err := config.Transport.FinalAdvertiseAddr(config.AdvertiseAddr, config.AdvertisePort)
	if err == nil {
		m.members.self = addrPort(ip, uint16(port))
		m.roster.setAddress(m.members.self, m.config.API)
		err = m.publishSelf()
	}
	if err == nil {
		m.list, err = memberlist.Create(config)
	}
	if err != nil {
		return errors.Join(err, config.Transport.Shutdown())
	}
	m.throttle.config.Store(config)
	return nil
}

// replicaSync connects push/pull with the Replication.
type replicaSync struct {
	digest  func() [rootsLength]byte
	differs func(node string) // called when another host's digests differ; must not block
	noticed func(Notice)      // called for each notice that is gossiped; must not block
	changed func()            // called when a Snapshot may differ; must not block or call the Membership
}

// API returns the address of a host's API, or false if no gossip from the host has arrived.
func (m *Membership) API(node string) (string, bool) {
	p, _ := m.members.get(node)
	return p.meta.api, p.meta.api != ""
}

// notifyChanged notifies the agent that a new Snapshot may differ.
func (m *Membership) notifyChanged() {
	m.epoch.Add(1)
	if c := m.replicaSync.Load(); c != nil {
		c.changed()
	}
	chans.Signal(m.changes)
	chans.Signal(m.reviewHealth)
}

// Changes receives a value when a Snapshot, or the Health of the Replication, may differ from the last one. It is for one reader.
func (m *Membership) Changes() <-chan struct{} { return m.changes }

// Joined is closed when another host has answered.
func (m *Membership) Joined() <-chan struct{} { return m.joined }

func (m *Membership) hasJoined() bool {
	return chans.IsClosed(m.joined)
}

// Messages receives other hosts' broadcasts. They may come in any order, twice or never; if nobody reads them, they are dropped and
// counted. memberlist does not relay them: to pass one on, call Broadcast.
func (m *Membership) Messages() <-chan []byte { return m.userMessages }

// MaxBroadcast returns the maximum size of a message.
func (m *Membership) MaxBroadcast() int { return m.queues.Limit }

// ErrTooLarge reports a broadcast that does not fit into a packet.
var ErrTooLarge = gossip.ErrTooLarge

// Broadcast gossips a message to some hosts, without a guarantee. It replaces a waiting message of the same name. It returns
// ErrTooLarge if the message does not fit.
func (m *Membership) Broadcast(name string, message []byte) error {
	return m.queues.Add(&m.queues.User, name, kindUser, message)
}

// Heard records a contact with a host outside of gossip: a response over mTLS, or a signed status.
func (m *Membership) Heard(node string, at time.Time) {
	m.contact.recordContact(at)
	m.members.mu.Lock()
	defer m.members.mu.Unlock()
	if p := m.members.hosts[node]; p != nil && at.After(p.lastContact) {
		p.lastContact = at
	}
}

// Ping pings one host and waits for the ack, at most the profile's probe timeout. memberlist itself pings one host per probe interval, so
// it rarely probes a given host in a large fleet.
func (m *Membership) Ping(node string) (time.Duration, error) {
	p, known := m.members.get(node)
	if !known {
		return 0, fmt.Errorf("cannot ping %s: its address is unknown", node)
	}
	rtt, err := m.list.Ping(node, net.UDPAddrFromAddrPort(p.addr))
	if err != nil {
		return 0, fmt.Errorf("cannot ping %s: %w", node, err)
	}
	m.Heard(node, time.Now())
	return rtt, nil
}

// AnswersPing reports whether a host of the fleet answers a ping to an address within the profile's probe timeout. It need not be known as
// a member. The answer goes to this host's advertised address.
func (m *Membership) AnswersPing(at netip.AddrPort) bool {
	_, err := m.list.Ping("", net.UDPAddrFromAddrPort(at))
	return err == nil
}

// SetJoin replaces GossipConfig.Join.
func (m *Membership) SetJoin(join []string) {
	m.joins.mu.Lock()
	defer m.joins.mu.Unlock()
	m.joins.seeds = join
}

// ReloadKeys reads the gossip keys again. If the file is invalid, it keeps the current keys, counts the failure and returns an
// error.
func (m *Membership) ReloadKeys() error {
	if m.keys == nil {
		return nil
	}
	file, err := pki.ReadGossipKeys(m.config.Gossip.KeyFile)
	if err == nil {
		err = m.keys.Replace(file.Keys)
	}
	if err != nil {
		m.stats.keyErrors.Add(1)
		return fmt.Errorf("cannot use the new gossip keys, so the old keys remain in use: %w", err)
	}
	m.log.Info("reloaded the gossip keys", "keys", file.Fingerprints())
	return nil
}

// Leave announces that this host leaves, so that it does not count as failed. It waits until some hosts have the notice, at most
// until the context ends. Call Close afterwards; a later start returns the host to the fleet.
func (m *Membership) Leave(ctx context.Context) error {
	m.announcer.leaving.Store(true)
	n, err := m.roster.Say(m.config.Node, RosterLeft)
	if err != nil {
		return fmt.Errorf("cannot leave the fleet: %w", err)
	}
	m.sendToSomePeers(ctx, n)
	wait := m.profile.leaveTimeout
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline))
	}
	if err := m.list.Leave(max(wait, time.Millisecond)); err != nil {
		return fmt.Errorf("cannot leave the fleet: %w", err)
	}
	return nil
}

// Close stops gossip without announcing it; peers mark this host failed unless Leave was called. When it returns, only memberlist's
// last probe may still run, for some seconds.
func (m *Membership) Close() error {
	m.stop()
	err := m.list.Shutdown()
	m.loops.Wait()
	m.deaths.running.Wait()
	m.meter.close()
	return errors.Join(err, m.calls.Wait())
}
