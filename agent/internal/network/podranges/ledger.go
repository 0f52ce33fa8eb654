package podranges

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/network/ipam"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/manifest/clustercidr"
	"github.com/picketd/picket/internal/protocol/reasons"
)

const (
	// unlistedFor is how long a host that is not in the member list keeps its range: its notice may be late, or it has not rejoined
	// since a backup was restored.
	unlistedFor = 24 * time.Hour
	// formerFor is how long a reachable host has to report that it still uses a former range.
	formerFor = 10 * time.Minute
	// maxFormer bounds nodes.PodRange.Former.
	maxFormer = 4
)

// A ledger is the use of all ranges at one moment.
type ledger struct {
	pools  []*clustercidr.ClusterCIDR
	claims []ipam.Claim  // of the hosts that may be using their ranges
	idle   []*nodes.Node // hosts that have a range but run no pods; they get the range back unless there is no other for a new host
	busy   ipam.Set      // the claims, former ranges that may be in use, and reservations
	taken  ipam.Set      // busy, and the ranges of idle hosts
}

func newLedger(h *hosts.Manager) *ledger {
	l := &ledger{pools: ClusterCIDRs(h.Env)}
	var busy, idle []netip.Prefix
	for _, r := range reservations(h.Env, members(h)...) {
		busy = append(busy, r.block)
	}
	for _, n := range h.Nodes {
		switch {
		case n.Range == nil:
		case isIdle(h, n.Name):
			l.idle, idle = append(l.idle, n), append(idle, n.Range.CIDRs...)
		default:
			l.claims, busy = append(l.claims, claimsOf(n)...), append(busy, n.Range.CIDRs...)
			if mayUseFormer(h, n) {
				busy = append(busy, n.Range.Former...)
			}
		}
	}
	l.busy, l.taken = setOf(busy), setOf(append(idle, busy...))
	return l
}

// setOf sorts blocks, because a set grows fastest at its end.
func setOf(blocks []netip.Prefix) (set ipam.Set) {
	slices.SortFunc(blocks, func(a, b netip.Prefix) int { return a.Addr().Compare(b.Addr()) })
	for _, block := range blocks {
		set.Add(block)
	}
	return set
}

func claimsOf(n *nodes.Node) (claims []ipam.Claim) {
	for _, block := range n.Range.CIDRs {
		claim := ipam.Claim{Holder: n.Name, Block: block, Moves: n.Range.Moves, Since: n.Range.Since}
		if n.Range.Manual {
			claim.Moves = -1 // an assigned range gives way to an admin's choice
		}
		claims = append(claims, claim)
	}
	return claims
}

// isIdle reports whether a host runs no pods, because it has left or was deleted. An ephemeral host that a door has removed may only be
// partitioned, so it is not idle.
func isIdle(h *hosts.Manager, name string) bool {
	if s, listed := h.Fleet.Roster.Standing(name); listed {
		return s.State == cluster.RosterDeleted || h.Fleet.Roster.HasAnnouncedLeave(name)
	}
	o, _ := h.Store.Get(nodes.RangeKey(name))
	return name != h.Node.Name && h.Now().Sub(o.Time) > unlistedFor
}

func mayUseFormer(h *hosts.Manager, n *nodes.Node) bool {
	return len(n.Range.Former) > 0 && (!isReachable(h, n.Name) || h.Now().Sub(n.Range.Since) < formerFor ||
		h.FullNode(n.Name).Report.Problems[condition.PodRangeProblem.Type].Reason == reasons.PodRangeChanged)
}

// choose returns the ranges that a host should have: keep, and a free range for each IP family that keep lacks. It returns nil if no
// ClusterCIDR has room.
func (l *ledger) choose(name string, keep []netip.Prefix) []netip.Prefix {
	for _, set := range []*ipam.Set{&l.taken, &l.busy} {
		for _, pool := range l.pools {
			if blocks := takeFrom(set, pool, name, keep); len(blocks) > len(keep) {
				for _, block := range blocks {
					l.taken.Add(block)
					l.busy.Add(block)
				}
				return blocks
			}
		}
	}
	return nil
}

func takeFrom(set *ipam.Set, pool *clustercidr.ClusterCIDR, name string, keep []netip.Prefix) []netip.Prefix {
	blocks := slices.Clone(keep)
	for _, prefix := range pool.Prefixes() {
		if slices.ContainsFunc(keep, func(b netip.Prefix) bool { return b.Addr().Is4() == prefix.Addr().Is4() }) {
			continue
		}
		block, found := set.Take(name, prefix, prefix.Addr().BitLen()-int(pool.Spec.PerNodeHostBits))
		if !found {
			return nil
		}
		blocks = append(blocks, block)
	}
	slices.SortFunc(blocks, func(a, b netip.Prefix) int { return cmp.Compare(a.Addr().BitLen(), b.Addr().BitLen()) })
	return blocks
}

// successor returns the PodRange that replaces that of a host. cause explains the loss of its present ranges, if it loses any.
func successor(h *hosts.Manager, n *nodes.Node, blocks []netip.Prefix, cause string) *nodes.PodRange {
	next := &nodes.PodRange{CIDRs: blocks, Since: h.Now().UTC(), Ephemeral: h.Fleet.Roster.IsEphemeral(n.Name)}
	if was := n.Range; was != nil {
		former := slices.DeleteFunc(slices.Concat(was.Former, was.CIDRs), func(b netip.Prefix) bool { return slices.Contains(blocks, b) })
		next.Moves, next.Former, next.Cause = was.Moves, former[max(len(former)-maxFormer, 0):], cmp.Or(cause, was.Cause)
	}
	return next
}

// writesFor returns the writes that give a host its next PodRange, and take its ranges from the idle hosts that have them.
func (l *ledger) writesFor(h *hosts.Manager, name string, next *nodes.PodRange, author string) ([]cluster.Write, error) {
	w, err := next.Write(name, author, isReachable(h, name))
	if err != nil {
		return nil, err
	}
	writes := []cluster.Write{w}
	for i, n := range l.idle {
		if n == nil || n.Name == name || !slices.ContainsFunc(next.CIDRs, func(b netip.Prefix) bool { return overlapsAny(n.Range.CIDRs, b) }) {
			continue
		}
		emptied := successor(h, n, nil, "it was given to "+name+" while this host was not in the fleet")
		emptied.Unreplaced = true
		w, err := emptied.Write(n.Name, author, false)
		if err != nil {
			return nil, err
		}
		writes, l.idle[i] = append(writes, w), nil
	}
	return writes, nil
}
