package cluster

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/picketd/picket/cluster/internal/streak"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/sys/chans"
)

const (
	// headerUnknown in a response means that the responding host does not know the caller as alive.
	headerUnknown = "Picket-Unknown-Caller"

	// notifyInterval is how often a host that cannot join reports that to its seeds, and notificationTTL how long they remember it.
	notifyInterval  = 5 * time.Second
	notificationTTL = 4 * notifyInterval
	// unlistedGracePeriod is how long a host may gossip without a valid notice. Notices are late when a large fleet starts.
	unlistedGracePeriod = 30 * time.Second
)

// joinChecker reports hosts that fail to join: this host, and hosts that have proved by a certificate or the gossip key that they belong to
// this fleet. No other party can cause a report.
type joinChecker struct {
	r        *Replication
	notified streak.Table // the join failures that other hosts have reported, by host

	// Used by the monitor only.
	notifyAt     time.Time
	peerAnswered bool // a peer has received the last report, so its agent is running
}

// otherMembers returns the number of other hosts that should be alive, and whether the roster has any other host.
func (m *Membership) otherMembers() (members int, known bool) {
	for _, s := range m.roster.All() {
		if s.Node != m.config.Node {
			members, known = members+boolToInt(s.State == RosterMember), true
		}
	}
	return members, known
}

// reviewOwn describes why this host finds no other host. It also sends the causes to the API port of the hosts that it dials.
func (c *joinChecker) reviewOwn(ctx context.Context) (message string, open bool) {
	m := c.r.config.Membership
	joined := len(c.r.scheduler.neighbours()) > 0 || (m.overload.isLargeFleet() && m.members.aliveCount() > 1)
	failures := m.joins.failures.Prune(func(streak.Streak) bool { return joined })
	if len(failures) == 0 {
		return "", false
	}
	members, known := m.otherMembers()
	if known && members == 0 { // all others have left
		return "", false
	}
	slices.SortStableFunc(failures, byFirst)
	since := failures[0].First
	failures = failures[:min(len(failures), joinsPerRound)]
	c.notifyIfDue(ctx, failures)
	// If the only other host is down, that is all there is to report.
	if (members == 1 && !c.peerAnswered) || time.Since(since) < confirmAfter {
		return "", true
	}
	causes := make([]string, len(failures))
	for i, s := range failures {
		causes[i] = s.Cause
	}
	return strings.Join(causes, ". "), true
}

func byFirst(a, b streak.Streak) int { return a.First.Compare(b.First) }

// notifyIfDue reports only failures that last, and rarely to hosts that do not answer. Each report costs a handshake, and joins
// also fail because a whole fleet keeps the seeds busy. failures begins with the oldest.
func (c *joinChecker) notifyIfDue(ctx context.Context, failures []streak.Streak) {
	age := time.Since(failures[0].First)
	if time.Now().Before(c.notifyAt) || age < notifyInterval+patiencePerStall*c.r.config.Membership.overload.patience() {
		return
	}
	wait := notifyInterval
	c.peerAnswered = c.notifyPeers(ctx, failures)
	if !c.peerAnswered {
		wait = min(age, seedRetryInterval)
	}
	c.notifyAt = time.Now().Add(wait)
}

// notifyPeers sends each failure to the host that it concerns, and reports whether any host has answered.
func (c *joinChecker) notifyPeers(ctx context.Context, failures []streak.Streak) bool {
	var answered atomic.Bool
	ctx, cancel := context.WithTimeout(ctx, linkCheckTimeout)
	defer cancel()
	var calls sync.WaitGroup
	for _, s := range failures {
		if addr, err := netip.ParseAddrPort(s.Key); err == nil {
			calls.Go(func() {
				api := c.apiAt(addr)
				if err := c.r.config.Peers.postToAddress(ctx, api, pathJoinFailure, []byte(s.Cause)); err != nil {
					c.r.log.Debug("cannot report this host's join failure to another host", "address", api, "error", err)
					return
				}
				answered.Store(true)
			})
		}
	}
	calls.Wait()
	return answered.Load()
}

// apiAt returns the API address of the host at a gossip address. An unknown host is assumed to use the same API port as this host.
func (c *joinChecker) apiAt(addr netip.AddrPort) string {
	m := c.r.config.Membership
	if node := m.deaths.failedHostAt(addr); node != "" {
		return m.roster.noticesOf(node)[sourceSelf].API
	}
	return net.JoinHostPort(addr.Addr().String(), portOf(m.config.API))
}

// recordPeerFailure records why another host cannot join. Its certificate has been checked.
func (c *joinChecker) recordPeerFailure(node string, cause []byte) {
	if node != c.r.config.Node { // several hosts may share an IP address
		c.notified.Fail(node, sanitizeLine(string(cause[:min(len(cause), maxCause)])), time.Now())
		chans.Signal(c.r.config.Membership.reviewHealth)
	}
}

// reviewOthers describes the first other host that fails to join.
func (c *joinChecker) reviewOthers() (_ finding.Finding, open bool) {
	m := c.r.config.Membership
	notified := c.notified.Prune(func(s streak.Streak) bool { return time.Since(s.Last) > notificationTTL || c.r.isLive(s.Key) })
	if lasting := streak.Lasting(notified, confirmAfter); len(lasting) > 0 {
		message := fmt.Sprintf("%s%s cannot join the fleet: %s", lasting[0].Key, andMore(lasting, "hosts"), lasting[0].Cause)
		return finding.Finding{Host: lasting[0].Key, Message: message}, true
	}
	// All hosts see an unlisted host, so only the one with the lowest name reports it. Without a gossip key anybody could pose as it.
	var unlisted []hostState
	if c.r.hasLowestName() && (m.keys != nil || (m.hasOthers() && len(c.r.scheduler.neighbours()) == 0)) {
		unlisted = m.members.aliveUnlisted()
	}
	for _, f := range unlisted {
		if _, listed := m.roster.Standing(f.node); !listed && time.Since(f.since) >= unlistedGracePeriod {
			message := fmt.Sprintf("the host at %s sends gossip, but its certificate is rejected; issue the certificates of both hosts from the same CA "+
				"(picket pki host), and check their clocks", f.addr)
			return finding.Finding{Host: sanitizeLine(f.node), Message: message}, true
		}
	}
	return finding.Finding{}, len(notified)+len(unlisted) > 0
}

// hasLowestName reports whether no host that is alive has a lower name. Any such host would be this host's parent in the overlay.
func (r *Replication) hasLowestName() bool {
	return !slices.ContainsFunc(r.scheduler.neighbours(), func(node string) bool { return node < r.config.Node })
}

// recordJoin records the result of a push/pull with an address.
func (j *rejoiner) recordJoin(addr netip.AddrPort, began time.Time, err error) {
	if err == nil || j.m.members.aliveCount() > 1 || j.isOwnAddress(addr) {
		j.failures.End(addr.String())
		return
	}
	j.failures.Fail(addr.String(), j.explainJoinFailure(addr, err), began)
	chans.Signal(j.m.reviewHealth)
}

// recordLookup records the result of resolving a line of cluster.join.
func (j *rejoiner) recordLookup(seed string, found int, err error) {
	key := "join " + seed // not an address
	if err == nil || found > 0 || j.m.members.aliveCount() > 1 {
		j.failures.End(key)
		return
	}
	j.failures.Fail(key, fmt.Sprintf("cannot resolve %s: %s; correct cluster.join", seed, causeOf(err)), time.Now())
	chans.Signal(j.m.reviewHealth)
}

// pruneFailures ends the failures of addresses and lines of cluster.join that are no longer tried. targets is sorted.
func (j *rejoiner) pruneFailures(targets []netip.AddrPort) {
	j.mu.Lock()
	seeds := j.seeds
	j.mu.Unlock()
	j.failures.Prune(func(s streak.Streak) bool {
		addr, err := netip.ParseAddrPort(s.Key)
		if err != nil {
			return !slices.Contains(seeds, strings.TrimPrefix(s.Key, "join "))
		}
		_, tried := slices.BinarySearchFunc(targets, addr, netip.AddrPort.Compare)
		return !tried
	})
}

// isOwnAddress reports whether an address belongs to this host, even if it does not listen there: its name may resolve to a loopback
// address, or to an address of the other IP version.
func (j *rejoiner) isOwnAddress(addr netip.AddrPort) bool {
	self := j.m.members.ownAddress()
	if addr.Port() != self.Port() || self.Addr().IsLoopback() {
		return false
	}
	own, _ := net.InterfaceAddrs() // after an error the address counts as another host's
	return addr.Addr().IsLoopback() || slices.ContainsFunc(own, func(a net.Addr) bool {
		prefix, err := netip.ParsePrefix(a.String())
		return err == nil && prefix.Addr() == addr.Addr()
	})
}

// explainJoinFailure returns the cause and fix of a failed push/pull. memberlist keeps only the text of its error.
func (j *rejoiner) explainJoinFailure(addr netip.AddrPort, err error) string {
	text := strings.TrimSpace(err.Error())
	cause := sanitizeLine(text[strings.LastIndex(text, ": ")+1:])
	if strings.HasSuffix(cause, causeTimeout) {
		cause = causeTimeout
	}
	switch {
	case !failedAfterConnect(err) && cause == causeRefused:
		return fmt.Sprintf("cannot reach %s: %s; start picketd on that host, correct cluster.join, or open ports %d and %s", addr, cause, addr.Port(), portOf(j.m.config.API))
	case !failedAfterConnect(err):
		return fmt.Sprintf("cannot reach %s: %s; open ports %d and %s", addr, cause, addr.Port(), portOf(j.m.config.API))
	case cause == causeTimeout:
		return fmt.Sprintf("%s accepts connections, but does not answer; check the port in cluster.join, and the MTU", addr)
	case strings.Contains(strings.ToLower(text), "crypt"):
		return fmt.Sprintf("%s uses a different gossip key; copy the fleet's key to the file that is set in cluster.gossipKeys", addr)
	}
	return fmt.Sprintf("%s closed the connection: it is not a gossip port of the fleet %q; check cluster.name and cluster.join", addr, j.m.config.Fleet)
}
