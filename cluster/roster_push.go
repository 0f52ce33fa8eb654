package cluster

import (
	"context"
	"sync"
	"time"

	"github.com/picketd/picket/internal/sys/chans"
)

// Gossip occasionally misses a host, even in a small fleet. And after a start, memberlist fills all packets with the alive messages of the
// whole fleet, for 75 ms per host, and notices wait behind them. So changes of the roster are also pushed to the neighbours, which forward
// them.

const (
	// maxPendingNotices bounds the notices that wait for a push. Gossip and push/pulls still deliver the others.
	maxPendingNotices = 1024
	// noticePushTimeout is short, because a neighbour that does not answer delays the next push to all neighbours.
	noticePushTimeout = 2 * time.Second
)

// noticePusher sends notices to all neighbours, one batch at a time.
type noticePusher struct {
	*replicationEnv
	scheduler *scheduler

	mu       sync.Mutex
	pending  []Notice
	draining bool
}

// isLeftToGossip reports whether a notice is not pushed. That holds for the first notice of a host, because a whole fleet may join at once.
// In a small fleet, it also holds for the notice of a host that has just returned. That notice would overtake the host's alive message, and
// its receivers would show the host as unreachable meanwhile.
func (p *noticePusher) isLeftToGossip(n Notice) bool {
	m := p.config.Membership
	host, _ := m.members.get(n.Node)
	isKnownAlive := host.alive && time.Since(host.since) >= gossipGracePeriod
	isReturn := n.source() == sourceSelf && n.State == RosterMember && !isKnownAlive
	return n.isFirst() || (isReturn && !m.overload.isLargeFleet())
}

// push sends a notice in the background.
func (p *noticePusher) push(n Notice) {
	if p.isLeftToGossip(n) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.pending) < maxPendingNotices {
		p.pending = append(p.pending, n)
	}
	if !p.draining {
		p.draining = p.start(p.drain)
	}
}

func (p *noticePusher) drain() {
	for batch := p.take(); len(batch) > 0; batch = p.take() {
		ctx, cancel := context.WithTimeout(p.ctx, p.extend(noticePushTimeout))
		var calls sync.WaitGroup
		for _, node := range p.scheduler.neighbours() {
			if !p.scheduler.isFailing(node) {
				calls.Go(func() { p.send(ctx, node, batch) })
			}
		}
		calls.Wait()
		cancel()
		chans.Sleep(p.ctx, p.scheduler.paceFor("").statuses)
	}
}

// take returns the pending notices, encoded.
func (p *noticePusher) take() (batch []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, n := range p.pending {
		batch = appendNotice(batch, n)
	}
	p.pending, p.draining = nil, len(batch) > 0
	return batch
}

func (p *noticePusher) send(ctx context.Context, node string, batch []byte) {
	if _, err := p.callWith(ctx, node, peerRequest{path: pathNotices, body: batch, limit: maxCause}); err != nil {
		p.log.Debug("cannot push changes of the member list to a peer, so it gets them by gossip", "node", node, "error", err)
	}
}
