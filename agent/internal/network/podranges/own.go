package podranges

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/manifest/clustercidr"
	"github.com/picketd/picket/internal/protocol/reasons"
)

const (
	checkInterval = 10 * time.Second
	// waitingCheckInterval replaces checkInterval when a host has just begun to wait for a range.
	waitingCheckInterval = time.Second
	// doorsNeed is how long a host leaves a missing or overlapping range to the doors before it reports that they do not act.
	doorsNeed = 90 * time.Second
)

// ownState is what a host remembers about its own range.
type ownState struct {
	lost         []netip.Prefix // ranges that it has lost since the agent started; after concurrent assignments, Former lacks them
	waitingSince time.Time      // for a door to act; zero if there is no need
}

// ownRangeChanged discards the warm pods, which have addresses from the previous range, and records an event if this host loses a range.
func (m *Manager) ownRangeChanged(was, now *nodes.PodRange) {
	m.nextCheck = m.Now()
	if !m.StartedAt.IsZero() && !slices.Equal(was.Prefixes(), now.Prefixes()) { // loading the stored range is no change
		m.discardWarm("the host's pod range changed")
	}
	lost := slices.DeleteFunc(slices.Clone(was.Prefixes()), func(b netip.Prefix) bool { return slices.Contains(now.Prefixes(), b) })
	if len(lost) == 0 {
		return
	}
	all := append(m.own.lost, lost...)
	m.own.lost = all[max(len(all)-maxFormer, 0):]
	m.Warn(reasons.PodRangeChanged, fmt.Errorf("the pod range of this host changed from %s to %s, because %s", joinPrefixes(was.CIDRs),
		joinPrefixes(now.Prefixes()), causeOf(now)))
}

func causeOf(r *nodes.PodRange) string {
	const concurrent = "two doors assigned it concurrently"
	if r == nil {
		return concurrent
	}
	return cmp.Or(r.Cause, concurrent)
}

// checkOwn updates the condition. Its messages have no counts or times, because each change of a message is sent to all hosts.
func (m *Manager) checkOwn(now time.Time) {
	pools := ClusterCIDRs(m.Env)
	reason, message := m.checkAssignment(pools, now)
	if message == "" {
		reason, message = m.checkPlacement(pools)
	}
	if inUse := m.checkFormer(); inUse != "" { // doors read this reason, see mayUseFormer
		reason = reasons.PodRangeChanged
		if message != "" {
			inUse += ". Also, " + message
		}
		message = inUse
	}
	if m.RemovedReason != "" {
		message = ""
	}
	m.hosts.SetProblem(condition.PodRangeProblem, reason, message)
}

// checkAssignment reports a range that is missing, or that another host has too.
func (m *Manager) checkAssignment(pools []*clustercidr.ClusterCIDR, now time.Time) (reason, message string) {
	own, rival := m.Node.Range.Prefixes(), ""
	for name, n := range m.hosts.Nodes {
		shared := n != m.Node && slices.ContainsFunc(own, func(b netip.Prefix) bool { return overlapsAny(n.Range.Prefixes(), b) })
		if shared && (rival == "" || name < rival) && !isIdle(m.hosts, name) {
			rival = name
		}
	}
	if r := m.Node.Range; rival == "" && (r.IsComplete() || len(pools) == 0) {
		m.own.waitingSince = time.Time{}
		if r != nil && r.Unreplaced {
			return reasons.PodRangesExhausted, "the host lost a pod range, because " + causeOf(r) + ", and the fleet has no ClusterCIDR: create one, or set " +
				"spec.podCIDR of the Node"
		}
		return "", ""
	}
	if m.own.waitingSince.IsZero() {
		m.own.waitingSince = now
	}
	if now.Sub(m.own.waitingSince) < checkInterval { // pods are pending, so report exhausted ClusterCIDRs without delay
		m.nextCheck = now.Add(waitingCheckInterval)
	}
	const fix = "check that a door is running, reachable and synced with its peers"
	switch waited := now.Sub(m.own.waitingSince); {
	case rival == "" && waited > 0 && m.Fleet.CatchUp.Has(cluster.InitialSync) && newLedger(m.hosts).choose(m.Node.Name, own) == nil:
		return reasons.PodRangesExhausted, "the host lacks a pod range, because the ClusterCIDRs have no free range: create another ClusterCIDR, or remove " +
			"hosts that are gone with picket delete node"
	case waited < doorsNeed:
		return "", ""
	case rival != "":
		return reasons.PodRangeOverlap, fmt.Sprintf("the pod range %s overlaps that of host %s, and no door has resolved this: %s", joinPrefixes(own), rival, fix)
	}
	return reasons.PodRangeNotAssigned, "no door has assigned a pod range to the host: " + fix
}

// checkPlacement reports overlaps that have appeared since the ClusterCIDR was created, and a range whose ClusterCIDR was replaced.
func (m *Manager) checkPlacement(pools []*clustercidr.ClusterCIDR) (reason, message string) {
	own := m.Node.Range.Prefixes()
	for _, r := range reservations(m.Env, m.Node) {
		for _, pool := range pools {
			if overlapsAny(pool.Prefixes(), r.block) {
				return reasons.PodRangeOverlap, fmt.Sprintf("ClusterCIDR %s overlaps %s, so pod traffic may take the wrong route: change one of them", pool.Name, r.what)
			}
		}
		if overlapsAny(own, r.block) {
			return reasons.PodRangeOverlap, fmt.Sprintf("the pod range %s overlaps %s: change one of them", joinPrefixes(own), r.what)
		}
	}
	for _, block := range own {
		if len(pools) > 0 && !m.Node.Range.Manual && poolOf(pools, block) == nil {
			return reasons.PodRangeOutsideClusterCIDR, "the host's pod range is from a deleted ClusterCIDR: create that ClusterCIDR again, or get a new range with " +
				`picket patch node NAME -p '{"spec":{"podCIDR":null,"podCIDRs":null}}'`
		}
	}
	return "", ""
}

// checkFormer returns a message if a pod or a network interface has an address in a range that this host has lost.
func (m *Manager) checkFormer() string {
	r := m.Node.Range
	if r == nil || len(r.Former)+len(m.own.lost) == 0 {
		return ""
	}
	former := slices.Concat(r.Former, m.own.lost)
	isStale := func(text string) bool {
		addr, err := netip.ParseAddr(text)
		contains := func(b netip.Prefix) bool { return b.Contains(addr) }
		return err == nil && slices.ContainsFunc(former, contains) && !slices.ContainsFunc(r.CIDRs, contains)
	}
	intro := fmt.Sprintf("the pod range changed to %s, because %s, but ", joinPrefixes(r.CIDRs), causeOf(r))
	var stale []string
	for _, p := range core.OwnPods(m.Env) {
		if !p.Spec.HostNetwork && slices.ContainsFunc(p.Status.PodIPs, func(ip corev1.PodIP) bool { return isStale(ip.IP) }) {
			stale = append(stale, p.Namespace+"/"+p.Name)
		}
	}
	slices.Sort(stale)
	if len(stale) > 0 {
		return intro + "these pods still have addresses in the former range: " + objects.ListKeys(stale) + ". Delete them with picket delete " +
			"pod; if a network plugin provides the pod network, reboot the host instead"
	}
	addrs, err := m.InterfaceAddrs()
	if err != nil {
		return intro + "picketd cannot check whether the former range is still in use: " + err.Error()
	}
	for _, a := range addrs {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil && isStale(prefix.Addr().String()) {
			return intro + "a network interface still has the address " + a.String() + " of the former range: reboot the host"
		}
	}
	return ""
}
