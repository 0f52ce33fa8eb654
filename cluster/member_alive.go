package cluster

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/picketd/picket/cluster/internal/wire"
	"github.com/picketd/picket/internal/sys/cpuwait"
)

const (
	// maxUnlisted bounds the hosts that gossip but are not in the roster: anyone with the gossip key can invent names, and
	// memberlist probes them all. A new host's notice arrives soon after its first gossip. If too many join at once, the others are
	// accepted in the next round.
	maxUnlisted = 32
	// unlistedTTL is how long an unlisted host counts after it is gone; memberlist remembers it about as long.
	unlistedTTL = 2 * time.Minute
	// gossipGracePeriod is how long gossip may take to deliver the notice of a live host, or the alive message of a member: after a large
	// fleet has started, packets are full for minutes. Then peers are asked. A notice is requested until noticeTimeout: the host may have
	// no valid certificate.
	gossipGracePeriod = 2 * time.Second
	noticeTimeout     = time.Minute
)

// NotifyAlive decides whether memberlist accepts an alive message.
func (d delegate) NotifyAlive(n *memberlist.Node) error {
	m := d.m
	info, err := checkNode(n)
	switch {
	case err != nil:
	case n.Name == m.config.Node:
		here := addrPort(n.Addr, n.Port) == m.members.ownAddress()
		mayBeFormerRun := here || !m.joins.synced.Load() // later, another address is that of another machine
		if mayBeFormerRun && m.incarnation.isSuperseded(info.incarnation, here) {
			trySend(m.events, any(otherIncarnation{info.incarnation}), &m.stats.dropped)
		}
	default:
		err = d.checkAlive(n.Name, claim{meta: info, addr: addrPort(n.Addr, n.Port)})
	}
	switch {
	case errors.Is(err, errTooManyUnlisted):
		m.refusedUnlisted.Store(true)
		m.stats.refusedUnlisted.Add(1)
	case err != nil:
		m.stats.refusedAlive.Add(1)
	}
	return err
}

var errTooManyUnlisted = errors.New("too many hosts that are not in the member list are sending gossip")

// checkNode rejects alive messages that no picket agent would send.
func checkNode(n *memberlist.Node) (meta, error) {
	info, err := decodeMeta(n.Meta)
	switch {
	case err != nil:
		return meta{}, err
	case len(n.Meta) > memberlist.MetaMaxSize || len(n.Name) > maxNameLength:
		return meta{}, errors.New("the host's name or metadata is too long")
	case info.node != n.Name:
		return meta{}, fmt.Errorf("the host's metadata has a different name, %q", info.node)
	case !addrPort(n.Addr, n.Port).IsValid():
		return meta{}, errors.New("the host's address is invalid")
	case !hasSameProtocol(n):
		// One host with another version would break push/pull for all hosts that know it.
		return meta{}, errors.New("the host uses a different version of the memberlist protocol")
	}
	return info, nil
}

func hasSameProtocol(n *memberlist.Node) bool {
	const protocol, delegateProtocol = memberlist.ProtocolVersion2Compatible, 0
	return n.PMin <= protocol && n.PCur == protocol && n.PMax >= protocol && n.DMin <= delegateProtocol && n.DCur == delegateProtocol
}

var errUnverified = errors.New("the address is not signed by the host with this name")

// checkAlive refuses an alive message of another host if the host was deleted, still answers at another address, or has not signed
// the claim. It also refuses unlisted hosts beyond maxUnlisted. A host that is alive may repeat its claim.
func (d delegate) checkAlive(node string, c claim) error {
	m := d.m
	s, listed := m.roster.Standing(node)
	if listed && s.State == RosterDeleted {
		return errors.New("the host was deleted")
	}
	verified := m.roster.isClaimSigned(node, c)
	m.members.mu.Lock()
	defer m.members.mu.Unlock()
	p := m.members.hosts[node]
	switch {
	case p != nil && p.checkingDeath && p.addr != c.addr:
		trySend(m.events, any(conflict{node: node, addresses: [2]netip.AddrPort{p.addr, c.addr}}), &m.stats.dropped)
		return errors.New("the host responds at a different address")
	case !listed:
		return m.members.admitUnlisted(node, time.Now())
	case verified, p != nil && p.alive && p.verified && p.addr == c.addr:
		delete(m.members.unlisted, node)
		return nil
	}
	d.recordRefusedClaim(node, c)
	return errUnverified
}

// recordRefusedClaim keeps a refused claim, because the notice that confirms it may still arrive. The caller holds members.mu.
func (d delegate) recordRefusedClaim(node string, c claim) {
	p := d.m.members.getOrAdd(node, time.Now())
	p.refused = c
	if p.alive && p.addr != c.addr {
		d.m.stats.conflicts.Add(1)
		trySend(d.m.events, any(conflict{node: node, addresses: [2]netip.AddrPort{p.addr, c.addr}}), &d.m.stats.dropped)
	}
}

// Anyone with the gossip key can send an alive message in any host's name, with any address. So the claim of a host in the roster is
// accepted only if it matches the host's own signed notice. Alive messages are not signed themselves, because they are most of a fleet's
// traffic.
//
// The notice may arrive before or after the alive message. A verified host stays alive at its address meanwhile. A refused host gets a
// push/pull when its notice arrives.

// claim is the content of an alive message.
type claim struct {
	meta meta
	addr netip.AddrPort
}

// matchesClaim reports whether the host has signed the address and API of a claim. The incarnation is unsigned and only displayed.
func (n Notice) matchesClaim(c claim) bool {
	return n.Entry > 0 && n.At == c.addr && n.API == c.meta.api
}

// isClaimSigned reports whether a host has signed the claim made in its name.
func (r *Roster) isClaimSigned(node string, c claim) bool {
	return r.noticesOf(node)[sourceSelf].matchesClaim(c)
}

// recheckClaim checks a host's last alive message again after its notice has changed.
func (m *Membership) recheckClaim(node string) {
	if node == m.config.Node {
		return
	}
	own, now := m.roster.noticesOf(node)[sourceSelf], time.Now()
	m.members.mu.Lock()
	delete(m.members.unlisted, node)
	p := m.members.hosts[node]
	if p == nil {
		m.members.mu.Unlock()
		return
	}
	was := p.alive
	if p.alive || p.unverified {
		p.applyClaim(p.claim, true, own.matchesClaim(p.claim))
	}
	if returning := !p.alive && own.State == RosterMember; returning || p.alive != was { // the old failure must not get it reaped
		p.since = now
	}
	retry, stolen, addr := !p.alive && own.matchesClaim(p.refused), was && p.unverified, p.refused.addr
	m.members.mu.Unlock()
	if stolen {
		m.stats.refusedAlive.Add(1)
		m.log.Warn("another machine used the name of an existing host", "node", node)
	}
	if retry {
		m.joins.pushPull(addr)
	}
}

// NotifyJoin is called when a host is alive, this one included.
func (d delegate) NotifyJoin(n *memberlist.Node) { d.updateMember(n, true) }

// NotifyUpdate is called when a host's meta has changed.
func (d delegate) NotifyUpdate(n *memberlist.Node) { d.updateMember(n, true) }

// NotifyLeave is called when a host has failed or left. Only the roster distinguishes the two.
func (d delegate) NotifyLeave(n *memberlist.Node) { d.updateMember(n, false) }

func (d delegate) updateMember(n *memberlist.Node, alive bool) {
	m := d.m
	info, err := decodeMeta(n.Meta)
	if err != nil {
		return // NotifyAlive has refused and counted it
	}
	c := claim{meta: info, addr: addrPort(n.Addr, n.Port)}
	_, listed := m.roster.Standing(n.Name)
	inFleet := m.roster.inFleet(n.Name)
	verified := m.roster.isClaimSigned(n.Name, c) || n.Name == m.config.Node
	now := time.Now()
	m.members.mu.Lock()
	defer m.members.mu.Unlock()
	p := m.members.getOrAdd(n.Name, now)
	if !alive && p.alive && m.deaths.enqueue(n.Name, p, inFleet) {
		return
	}
	if alive && p.wasReportedWrongly(info, now) {
		m.overload.recordSlowHost(n.Name)
	}
	was := p.alive
	p.checkingDeath = false
	if alive {
		p.applyClaim(c, listed, verified)
	} else {
		p.alive, p.unverified = false, false
	}
	if p.alive != was {
		p.since = now
	}
	switch {
	case n.Name == m.config.Node:
		m.members.self = p.addr
	case p.alive:
		p.lastContact = now
	case !listed:
		delete(m.members.hosts, n.Name) // anyone with the gossip key can invent names
	}
	if hosts := m.overload.hosts.Load(); hosts < cpuwait.BusyFleet { // the rejoin loop counts a larger fleet, and lowers the count
		m.overload.hosts.Store(max(hosts, int64(m.members.aliveCountLocked())))
	}
	m.notifyChanged()
}

// NotifyPingComplete is called when a host has answered a ping.
func (d delegate) NotifyPingComplete(n *memberlist.Node, rtt time.Duration, _ []byte) {
	now := time.Now()
	d.m.contact.recordContact(now)
	defer d.m.throttle.pauseProbes()
	d.m.members.mu.Lock()
	defer d.m.members.mu.Unlock()
	if p := d.m.members.hosts[n.Name]; p != nil && !p.unverified {
		p.lastContact, p.rtt = now, rtt
	}
}

func (delegate) AckPayload() []byte { return nil }

const metaFormat = 1

// meta is the metadata in a host's alive messages. memberlist panics above 512 bytes, so add nothing that grows.
type meta struct {
	node        string
	api         string // host:port of its API
	incarnation uint64 // of this run of the agent
}

func encodeMeta(m meta) ([]byte, error) {
	b := binary.AppendUvarint([]byte{metaFormat}, m.incarnation)
	b = wire.AppendBytes(b, m.node)
	b = wire.AppendBytes(b, m.api)
	if len(b)+binary.MaxVarintLen64 > memberlist.MetaMaxSize { // leave room for a higher incarnation
		return nil, fmt.Errorf("the node name and the API address are %d bytes long in total; the maximum is %d", len(m.node)+len(m.api), memberlist.MetaMaxSize-2*binary.MaxVarintLen64)
	}
	return b, nil
}

// decodeMeta ignores trailing data, so that later releases can add fields.
func decodeMeta(b []byte) (meta, error) {
	if len(b) == 0 || b[0] != metaFormat {
		return meta{}, errors.New("the host's metadata has an unknown format")
	}
	r := &wire.Reader{Rest: b[1:]}
	m := meta{incarnation: r.Uvarint(), node: string(r.Bytes()), api: string(r.Bytes())}
	if r.Failed {
		return meta{}, errors.New("the host's metadata is truncated")
	}
	return m, nil
}
