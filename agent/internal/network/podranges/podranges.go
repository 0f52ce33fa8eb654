// Package podranges gives each host a range for the addresses of its pods, from the fleet's ClusterCIDRs.
//
// Doors assign the ranges without a leader (assign.go), admins may set them (admin.go), and each host reports the problems of its own
// range (own.go). A fleet without ClusterCIDRs and ranges schedules none of this.
package podranges

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest/clustercidr"
	"github.com/picketd/picket/internal/protocol/instant"
)

// Manager owns the schedule of assignments, and this host's condition. Its methods run in the agent's loop.
type Manager struct {
	*core.Env
	hosts       *hosts.Manager
	discardWarm func(reason string)

	// InterfaceAddrs lists the addresses of this host's network interfaces.
	InterfaceAddrs func() ([]net.Addr, error)

	inUse      bool                 // the fleet has, or has had, a ClusterCIDR or a range
	nextPass   time.Time            // of assignment; zero is never
	nextCheck  time.Time            // of this host's range; zero is never
	needSince  map[string]time.Time // the hosts that need a range or another range
	lastByPeer time.Time            // when a range last arrived from another door
	own        ownState
}

// New returns a Manager. discardWarm drops the warm pods that have an address.
func New(env *core.Env, hosts *hosts.Manager, discardWarm func(reason string)) *Manager {
	return &Manager{Env: env, hosts: hosts, discardWarm: discardWarm, InterfaceAddrs: net.InterfaceAddrs}
}

// Apply applies the stored PodRange of a host.
func (m *Manager) Apply(name string, o cluster.Object) (err error) {
	var r *nodes.PodRange
	if !o.Deleted {
		r, err = nodes.ReadPodRange(o.Body)
		if err != nil {
			return err
		}
	}
	n := m.hosts.NodeEntry(name)
	if n == m.Node {
		m.ownRangeChanged(n.Range, r)
	}
	if o.Origin != m.Node.Name {
		m.lastByPeer = m.Now()
	}
	n.Range = r
	m.hosts.PublishNode(n)
	m.RangesChanged()
	return nil
}

// RangesChanged schedules the work that follows a change of a ClusterCIDR or of a host's range.
func (m *Manager) RangesChanged() {
	m.inUse = true
	m.MembersChanged()
	if m.nextCheck.IsZero() {
		m.nextCheck = m.Now().Add(passInterval)
	}
}

// MembersChanged schedules a pass, if the fleet uses ranges.
func (m *Manager) MembersChanged() {
	if m.inUse {
		m.passAfter(passInterval)
	}
}

func (m *Manager) passAfter(delay time.Duration) {
	m.nextPass = instant.Sooner(m.nextPass, m.Now().Add(delay))
}

// RunDue does the work that is due, and returns how long the loop may sleep.
func (m *Manager) RunDue(_ context.Context, now time.Time) time.Duration {
	if !m.inUse {
		return core.Tick
	}
	if !m.nextPass.IsZero() && !now.Before(m.nextPass) {
		m.nextPass = time.Time{}
		m.assign(now)
	}
	if !now.Before(m.nextCheck) {
		m.nextCheck = now.Add(checkInterval)
		m.checkOwn(now)
	}
	sleep := min(m.nextCheck.Sub(now), core.Tick)
	if m.nextPass.IsZero() {
		return sleep
	}
	return min(max(m.nextPass.Sub(now), 0), sleep)
}

// ClusterCIDRs returns the fleet's ClusterCIDRs in the order of their use, the oldest first. The caller must not change them.
func ClusterCIDRs(env *core.Env) []*clustercidr.ClusterCIDR {
	list := core.ListCached[*clustercidr.ClusterCIDR](env, clustercidr.Resource)
	slices.SortFunc(list, func(a, b *clustercidr.ClusterCIDR) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Name, b.Name))
	})
	return list
}

// poolOf returns the ClusterCIDR that contains a range, or nil.
func poolOf(pools []*clustercidr.ClusterCIDR, block netip.Prefix) *clustercidr.ClusterCIDR {
	for _, pool := range pools {
		if slices.ContainsFunc(pool.Prefixes(), func(p netip.Prefix) bool { return p.Bits() <= block.Bits() && p.Overlaps(block) }) {
			return pool
		}
	}
	return nil
}

// A reservation is an address or a range that pods must not get.
type reservation struct {
	block netip.Prefix
	what  string
}

// reservations returns this host's pod API address and runtime.podCIDR, the ServiceCIDRs, and the addresses of the given hosts.
func reservations(env *core.Env, of ...*nodes.Node) (list []reservation) {
	addAddress := func(text, what string) {
		if addr, err := netip.ParseAddr(text); err == nil {
			list = append(list, reservation{netip.PrefixFrom(addr, addr.BitLen()), what})
		}
	}
	if issuer := env.Defaults.Issuer; issuer != nil {
		addAddress(issuer.Address(), "podAPI.address ("+issuer.Address()+")")
	}
	for _, block := range env.DefaultPodSubnets() {
		list = append(list, reservation{block, "runtime.podCIDR (" + block.String() + ")"})
	}
	for _, s := range core.ListCached[*networkingv1.ServiceCIDR](env, networkingv1.Resource("servicecidrs")) {
		for _, text := range s.Spec.CIDRs {
			if block, err := netip.ParsePrefix(text); err == nil {
				list = append(list, reservation{block, "ServiceCIDR " + s.Name + " (" + text + ")"})
			}
		}
	}
	for _, n := range of {
		addAddress(n.Address(), "the address of host "+n.Name+" ("+n.Address()+")")
	}
	return list
}

// members returns the hosts that the fleet shows, sorted by name.
func members(h *hosts.Manager) (list []*nodes.Node) {
	for name, n := range h.Nodes {
		if h.InFleet(name) {
			list = append(list, n)
		}
	}
	slices.SortFunc(list, func(a, b *nodes.Node) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

func isReachable(h *hosts.Manager, name string) bool {
	return name == h.Node.Name || h.Members[name].Alive
}

func overlapsAny(list []netip.Prefix, block netip.Prefix) bool {
	return slices.ContainsFunc(list, block.Overlaps)
}

func joinPrefixes(list []netip.Prefix) string {
	return cmp.Or(strings.Join((&nodes.PodRange{CIDRs: list}).Strings(), " and "), "none")
}
