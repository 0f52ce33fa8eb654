package agent

import (
	"context"
	"slices"

	"github.com/picketd/picket/agent/internal/nodes"
	"github.com/picketd/picket/cluster/pki"
)

// gossipKeys returns the fingerprints of the keys in the file; none if it cannot be used or gossip is not encrypted.
func (c Config) gossipKeys() []string {
	keys, err := pki.ReadGossipKeys(c.Cluster.GossipKeys)
	if err != nil {
		return nil
	}
	return keys.Fingerprints()
}

// reportGossipKeys tells all hosts which gossip keys this one uses, so that any of them can answer whether a new key has reached everybody. err
// is why the file could not be used; then the keys of before stay.
func (a *Agent) reportGossipKeys(ctx context.Context, err error) {
	if err != nil {
		a.loop.warn("InvalidGossipKeys", err)
	}
	keys := a.fleet.membership.Stats().KeyFingerprints
	_ = a.loop.do(ctx, func() error { // fails when the agent ends
		a.loop.setProblem(nodes.ConditionGossipKeys, "InvalidGossipKeys", messageOf(err))
		if report := &a.loop.node.Report; !slices.Equal(report.GossipKeys, keys) {
			report.GossipKeys = keys
			a.loop.publishNode(a.loop.node)
			a.loop.saveReport()
		}
		return nil
	})
}
