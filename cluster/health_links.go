package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/picketd/picket/cluster/internal/merkle"
	"github.com/picketd/picket/cluster/internal/streak"
	"github.com/picketd/picket/internal/protocol/finding"
)

const (
	// linkCheckInterval is how often a host checks its successor on the ring, so the cost per host is independent of the fleet's size.
	// Together with confirmAfter it stays below a minute, except in a large fleet under overload.
	linkCheckInterval = 40 * time.Second
	linkCheckTimeout  = 4 * time.Second
	// linkRecheckInterval is the delay between checks of hosts that were reported as failing.
	linkRecheckInterval = 15 * time.Second
	// maxCheckedHosts bounds the hosts checked at once. controlHosts of them are neighbours that show whether the fault is local.
	maxCheckedHosts = 8
	controlHosts    = 2

	// headerPadding in a request asks for the same header in the response, padded to fill a TCP segment at an MTU of 1500.
	headerPadding = "Picket-Padding"
	paddingLength = 1340
)

// The paths to another host, each of which can fail by itself.
const (
	linkPackets = iota // UDP on the gossip port
	linkStreams        // TCP on the gossip port
	linkConnect        // a new connection to the API: a firewall may allow only established connections
	linkCall           // a request over TLS, with a large response
	linkCount
)

// linkChecker checks all paths to other hosts that are alive: regularly to the next host on the ring, and to every host to which a call
// has failed, until they work. Hosts of all releases answer these checks.
type linkChecker struct {
	r         *Replication
	failures  [linkCount]streak.Table // by host
	suspects  streak.Table            // hosts to which a call has failed since their last check
	next      atomic.Pointer[string]  // the successor on the ring; this host if there is no other
	allFailed atomic.Bool             // no call of the last round of checks succeeded, not even to the control hosts
	compared  atomic.Bool             // a regular check has made the next regular comparison unnecessary

	// Used by the monitor only.
	nextCheck, nextRecheck time.Time      // times of the next regular check, and of the next check of failing hosts
	passed                 [linkCount]int // number of hosts that passed in the last round
}

// reviewLinks checks the hosts that are due, and describes the paths that keep failing.
func (c *linkChecker) reviewLinks(ctx context.Context) (f finding.Finding, open bool) {
	nodes, failures := c.failingHosts()
	now := time.Now()
	if delay := starvedExtension * c.r.config.Membership.overload.starvation(); delay > 0 && len(nodes) == 0 && now.Sub(c.nextCheck) < delay {
		return f, true // a timeout would say little about the link
	}
	if now.Before(c.nextRecheck) && len(nodes) > 0 {
		return c.describeFailures(), true
	}
	for _, s := range c.suspects.Prune(func(s streak.Streak) bool { return !c.r.isLive(s.Key) }) {
		c.suspects.End(s.Key)
		nodes = appendUnique(nodes, s.Key)
	}
	nodes = nodes[:min(len(nodes), maxCheckedHosts-controlHosts)]
	if !now.Before(c.nextCheck) {
		c.nextCheck = now.Add(linkCheckInterval)
		if next := c.next.Load(); next != nil && c.r.isLive(*next) {
			nodes = appendUnique(nodes, *next)
			c.compared.Store(true)
		}
	}
	if failures > 1 { // one failure may be a lost packet
		limit := len(nodes) + controlHosts
		for _, node := range c.r.scheduler.neighbours() {
			if len(nodes) < limit && c.r.isLive(node) {
				nodes = appendUnique(nodes, node)
			}
		}
	}
	c.checkAll(ctx, nodes, failures > 1 || len(c.r.scheduler.neighbours()) == 1)
	nodes, _ = c.failingHosts()
	f = c.describeFailures()
	if f.Message != "" {
		c.nextRecheck = time.Now().Add(linkRecheckInterval)
	}
	return f, len(nodes) > 0
}

func appendUnique(nodes []string, node string) []string {
	if slices.Contains(nodes, node) {
		return nodes
	}
	return append(nodes, node)
}

// failingHosts returns the hosts with a path that failed its last check, and the highest number of consecutive failures. It drops hosts
// that are no longer alive, because gossip reports them.
func (c *linkChecker) failingHosts() (nodes []string, failures int) {
	for link := range c.failures {
		for _, s := range c.failures[link].Prune(func(s streak.Streak) bool { return !c.r.isLive(s.Key) }) {
			nodes, failures = appendUnique(nodes, s.Key), max(failures, s.Failures)
		}
	}
	return nodes, failures
}

func (c *linkChecker) isFailing(node string) bool {
	return slices.ContainsFunc(c.failures[linkCall].All(), func(s streak.Streak) bool { return s.Key == node })
}

// checkAll checks hosts concurrently. representative is true if their result applies to the whole fleet.
func (c *linkChecker) checkAll(ctx context.Context, nodes []string, representative bool) {
	ctx, cancel := context.WithTimeout(ctx, linkCheckTimeout+c.r.config.Membership.overload.largeFleetPatience())
	defer cancel()
	var checks sync.WaitGroup
	var passed [linkCount]atomic.Int32
	began := time.Now()
	for _, node := range nodes {
		for link := range linkCount {
			checks.Go(func() {
				if err := c.checkLink(ctx, node, link); err != nil {
					c.failures[link].Fail(node, causeOf(err), began)
					return
				}
				c.failures[link].End(node)
				passed[link].Add(1)
			})
		}
	}
	checks.Wait()
	for link := range passed {
		c.passed[link] = int(passed[link].Load())
	}
	c.allFailed.Store(representative && len(nodes) > 0 && c.passed[linkCall] == 0)
}

func (c *linkChecker) checkLink(ctx context.Context, node string, link int) error {
	m := c.r.config.Membership
	switch link {
	case linkPackets:
		return checkPackets(ctx, m, node)
	case linkStreams:
		return checkStreams(m, node)
	case linkConnect:
		api, _ := m.API(node)
		conn, err := c.r.config.Peers.config.Dial(ctx, "tcp", api)
		if err == nil {
			_ = conn.Close()
		}
		return err
	}
	req := c.r.linkRequest()
	if len(c.failures[linkCall].All()) > 0 { // the control hosts must also fail if this host's own large packets are lost
		req.header.Set(headerPadding, strings.Repeat("0", paddingLength))
	}
	answer, err := c.r.callWith(ctx, node, req)
	if len(answer) > 0 {
		c.r.scheduler.compareSoon(node)
	}
	if isBusy(err) {
		return nil
	}
	return err
}

// linkRequest returns a comparison whose response is padded, and has the host's time.
func (r *Replication) linkRequest() peerRequest {
	digest := r.sets.digest()
	return peerRequest{
		path: pathCompare, header: http.Header{headerPadding: {"1"}}, body: digest[:], limit: int64(setCount * (1 + merkle.GroupCount*merkle.DigestLength)),
	}
}

// isBusy reports whether a host has answered that it has too many requests.
func isBusy(err error) bool {
	var refused *refusedError
	return errors.As(err, &refused) && refused.code == http.StatusTooManyRequests
}

// checkPackets pings a host. Any packet from it counts as an answer, because Ping does not wait for slow links and busy hosts. A host that
// only sends packets finds out in its own checks that it receives none.
func checkPackets(ctx context.Context, m *Membership, node string) error {
	arrived, stop := m.guard.Expect(m.members.addressOf(node))
	defer stop()
	for ctx.Err() == nil {
		if _, err := m.Ping(node); err == nil {
			return nil
		}
		select {
		case <-arrived:
			return nil
		case <-time.After(linkCheckTimeout / 4):
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// checkStreams connects to a host's gossip port. memberlist ignores a stream that ends after the label.
func checkStreams(m *Membership, node string) error {
	conn, err := m.guard.DialTimeout(m.members.addressOf(node).String(), linkCheckTimeout)
	if err != nil {
		return err
	}
	defer conn.Close()
	return memberlist.AddLabelHeaderToStream(conn, m.config.Fleet)
}

// describeFailures describes the first host of each path that keeps failing.
func (c *linkChecker) describeFailures() (f finding.Finding) {
	var parts []string
	var lasting [linkCount][]streak.Streak
	for link := range lasting {
		lasting[link] = streak.Lasting(c.failures[link].All(), confirmAfter)
	}
	if len(lasting[linkConnect]) > 0 { // calls need a connection
		lasting[linkCall] = nil
	}
	for link, streaks := range lasting {
		if len(streaks) == 0 {
			continue
		}
		suspect := streaks[0].Key
		cause, text := c.explainFailure(link, streaks[0])
		if c.passed[link] == 0 && len(c.failures[link].All()) > 1 {
			suspect, text = c.r.config.Node, text+" (checks of other hosts also fail)"
		}
		if len(parts) == 0 {
			f.Host = suspect
		}
		if f.Cause != finding.PortBlocked { // a blocked port must be opened first
			f.Cause = cause
		}
		parts = append(parts, text)
	}
	if node := c.suspectedAddress(lasting); node != "" {
		parts = append(parts, c.explainAddress(node))
	}
	f.Message = strings.Join(parts, ". ")
	return f
}

// suspectedAddress returns the host whose advertised address would explain the lasting failures as well as a closed port does, or "".
func (c *linkChecker) suspectedAddress(lasting [linkCount][]streak.Streak) string {
	if len(lasting[linkPackets]) == 0 {
		return ""
	}
	other := lasting[linkPackets][0].Key
	refusesStreams := slices.ContainsFunc(lasting[linkStreams], func(s streak.Streak) bool { return s.Key == other })

	switch {
	case refusesStreams:
		return other
	case c.passed[linkPackets] == 0: // a connection is answered at its source, but a ping at the advertised address
		return c.r.config.Node
	}
	return ""
}

func (c *linkChecker) explainAddress(node string) string {
	members := &c.r.config.Membership.members
	address := members.addressOf(node)
	if node == c.r.config.Node {
		address = members.ownAddress()
	}
	return fmt.Sprintf("If other hosts cannot reach %s at %s, set cluster.advertise and api.advertise in its picketd.yaml, and restart its picketd",
		node, address.Addr())
}

func (c *linkChecker) explainFailure(link int, s streak.Streak) (finding.Cause, string) {
	m := c.r.config.Membership
	gossip := m.members.addressOf(s.Key)
	api, _ := m.API(s.Key)
	switch {
	case link == linkPackets:
		return finding.PortBlocked, fmt.Sprintf("cannot reach %s at %s over UDP: %s; open UDP port %d", s.Key, gossip, s.Cause, gossip.Port())
	case link == linkStreams:
		return finding.PortBlocked, fmt.Sprintf("cannot reach %s at %s over TCP: %s; open TCP port %d", s.Key, gossip, s.Cause, gossip.Port())
	case link == linkConnect:
		return finding.PortBlocked, fmt.Sprintf("cannot reach %s at %s: %s; open TCP port %s", s.Key, api, s.Cause, portOf(api))
	case s.Cause == causeTimeout:
		return finding.LargePacketsLost,
			fmt.Sprintf("%s at %s accepts connections, but requests time out: large packets are lost, or a host is overloaded; check the MTU", s.Key, api)
	}
	return "", fmt.Sprintf("requests to %s at %s fail: %s; check the certificates and clocks of both hosts", s.Key, api, s.Cause)
}

func portOf(address string) string {
	_, port, _ := net.SplitHostPort(address)
	return port
}

// isLive reports whether another host is in the fleet and alive.
func (r *Replication) isLive(node string) bool {
	return node != r.config.Node && r.config.Membership.members.isAlive(node) && r.roster.inFleet(node)
}

// addHealthHeaders adds the response headers that the caller's link, clock and join checks need.
func (r *Replication) addHealthHeaders(answer http.Header, req *http.Request, from string) {
	if req.Header.Get(headerPadding) != "" {
		answer.Set(headerPadding, strings.Repeat("0", paddingLength))
	} else if req.URL.Path != pathRoster {
		answer["Date"] = nil // saves bytes; the clockChecker needs only a few
	}
	if !r.config.Membership.members.isAlive(from) {
		answer.Set(headerUnknown, "1")
	}
}
