package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/picketd/picket/cluster/internal/streak"
)

// The checks in this file answer at once, for a user who waits for a host to join. The monitor reports only lasting failures.

// probeRounds is how often ProbeSeeds pings, because a busy host misses pings.
const probeRounds = 4

// ProbeSeeds returns an error unless a host of config.Gossip.Join answers on its gossip port, over both TCP and UDP. It does not join the
// fleet. See FleetAnswers for config.
func ProbeSeeds(ctx context.Context, config MembershipConfig) error {
	seeds := SeedAddresses(ctx, config.Gossip.Join)
	if len(seeds) == 0 {
		return fmt.Errorf("cannot resolve the gossip addresses %q: check DNS", config.Gossip.Join)
	}
	seeds = seeds[:min(len(seeds), maxPingedSeeds)]
	errs := make([]error, len(seeds))
	var dials sync.WaitGroup
	for i, seed := range seeds {
		dials.Go(func() { errs[i] = probeStream(ctx, seed, config.Fleet) })
	}
	dials.Wait()
	config.Gossip.Join = nil
	for i, seed := range seeds {
		if errs[i] == nil {
			config.Gossip.Join = append(config.Gossip.Join, seed.String())
		}
	}
	if len(config.Gossip.Join) == 0 {
		return errors.Join(errs...)
	}
	for round := 0; round < probeRounds && ctx.Err() == nil; round++ {
		if answers, err := FleetAnswers(config); answers || err != nil {
			return err
		}
	}
	return fmt.Errorf("%s does not answer gossip over UDP: open that UDP port in both directions", strings.Join(config.Gossip.Join, ", "))
}

func probeStream(ctx context.Context, seed netip.AddrPort, fleet string) error {
	conn, err := (&net.Dialer{Timeout: linkCheckTimeout}).DialContext(ctx, "tcp", seed.String())
	if err != nil {
		return fmt.Errorf("%s does not answer gossip over TCP (%s): open TCP port %d", seed, causeOf(err), seed.Port())
	}
	defer conn.Close()
	return memberlist.AddLabelHeaderToStream(conn, fleet) // see checkStreams
}

// CheckLinks checks all paths to another host once. The error lists address, port and fix of each path that fails.
func (r *Replication) CheckLinks(ctx context.Context, node string) error {
	if !r.isLive(node) {
		return fmt.Errorf("no gossip has been received from %s", node)
	}
	ctx, cancel := context.WithTimeout(ctx, linkCheckTimeout)
	defer cancel()
	c := &r.monitor.links
	var errs [linkCount]error
	var checks sync.WaitGroup
	for link := range linkCount {
		checks.Go(func() {
			if err := c.checkLink(ctx, node, link); err != nil {
				_, text := c.explainFailure(link, streak.Streak{Key: node, Cause: causeOf(err)})
				errs[link] = errors.New(text)
			}
		})
	}
	checks.Wait()
	if errs[linkConnect] != nil { // calls need a connection
		errs[linkCall] = nil
	}
	return errors.Join(errs[:]...)
}

// JoinFailures returns cause and fix of each address at which this host has failed to find the fleet.
func (r *Replication) JoinFailures() (causes []string) {
	for _, s := range r.config.Membership.joins.failures.All() {
		causes = append(causes, s.Cause)
	}
	slices.Sort(causes)
	return causes
}

// PathCheckCaller is where a host asks whether another host reaches it and shows it as Ready. The response is empty, or says why not. The
// agent serves it, not the Replication.
const PathCheckCaller = PeerPath + "check-caller"

// AskCheck asks a host to check this host. It returns nil if that host's release does not serve the request.
func (p *Peers) AskCheck(ctx context.Context, node string) error {
	ctx, cancel := context.WithTimeout(ctx, linkCheckTimeout+5*time.Second)
	defer cancel()
	answer, err := p.post(ctx, node, PathCheckCaller, nil, linkCount*2*maxCause)
	if refused, ok := errors.AsType[*refusedError](err); ok && refused.code == http.StatusBadRequest {
		return nil
	}
	if err == nil && len(answer) > 0 {
		err = fmt.Errorf("%s reports: %s", node, sanitizeLine(string(answer)))
	}
	return err
}
