package services

import (
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/network/ipam"
	"github.com/picketd/picket/internal/manifest"
)

// pool holds the ranges for Services, and the addresses and node ports that are in use. It serves one write or one check.
type pool struct {
	ranges      []netip.Prefix
	unavailable ipam.Set // for dynamic assignment
	holders     map[netip.Addr]manifest.Ref
	nodePorts   map[nodePort]manifest.Ref
}

type nodePort struct {
	number   int32
	protocol corev1.Protocol
}

func newPool(ranges []netip.Prefix, services []*corev1.Service) *pool {
	p := &pool{ranges: ranges, holders: map[netip.Addr]manifest.Ref{}, nodePorts: map[nodePort]manifest.Ref{}}
	for _, r := range ranges {
		p.unavailable.Add(lowBand(r))
		p.unavailable.Add(ipam.Single(ipam.Last(r)))
	}
	for _, s := range services {
		p.add(s)
	}
	return p
}

// lowBand returns the start of a range, which is reserved for requested addresses. As in Kubernetes, it is a sixteenth of the range, at
// least 16 addresses and at most 256. Of a range with up to 16 addresses, only the network address is reserved.
func lowBand(r netip.Prefix) netip.Prefix {
	hostBits := r.Addr().BitLen() - r.Bits()
	if hostBits <= 4 {
		return ipam.Single(r.Addr())
	}
	return netip.PrefixFrom(r.Addr(), r.Addr().BitLen()-min(max(hostBits-4, 4), 8))
}

// addressesOf returns the valid addresses of a Service. Earlier releases stored any text.
func addressesOf(s *corev1.Service) (list []netip.Addr) {
	for _, text := range manifest.ClusterIPs(s) {
		if address, err := netip.ParseAddr(text); err == nil {
			list = append(list, address)
		}
	}
	return list
}

// nodePortsOf returns the node ports that a proxy would open for a Service.
func nodePortsOf(s *corev1.Service) (list []nodePort) {
	for _, port := range s.Spec.Ports {
		if port.NodePort != 0 && manifest.ClusterIPs(s) != nil {
			list = append(list, nodePort{port.NodePort, port.Protocol})
		}
	}
	return list
}

// reserve keeps the addresses of a Service from being assigned to another.
func (p *pool) reserve(s *corev1.Service) {
	for _, address := range addressesOf(s) {
		p.unavailable.Add(ipam.Single(address))
	}
}

// add marks the addresses and node ports of a Service as used.
func (p *pool) add(s *corev1.Service) {
	p.reserve(s)
	for _, address := range addressesOf(s) {
		p.holders[address] = manifest.RefOf(s)
	}
	for _, port := range nodePortsOf(s) {
		p.nodePorts[port] = manifest.RefOf(s)
	}
}

func (p *pool) has(family corev1.IPFamily) bool {
	return slices.ContainsFunc(p.ranges, func(r netip.Prefix) bool { return manifest.FamilyOf(r.Addr()) == family })
}

// take chooses a free address. Doors with the same objects choose the same address.
func (p *pool) take(s *corev1.Service, family corev1.IPFamily) (netip.Addr, error) {
	if !p.has(family) {
		return netip.Addr{}, fmt.Errorf("the fleet has no %s range for Services: create a ServiceCIDR with one", family)
	}
	for _, r := range p.ranges {
		if manifest.FamilyOf(r.Addr()) != family {
			continue
		}
		if block, ok := p.unavailable.Take(s.Namespace+"/"+s.Name, r, r.Addr().BitLen()); ok {
			return block.Addr(), nil
		}
	}
	return netip.Addr{}, fmt.Errorf("no %s address is free in the ranges %v: create another ServiceCIDR, or delete Services", family, p.ranges)
}

// checkRequest returns an error if a Service may not get an address that it requests.
func (p *pool) checkRequest(address netip.Addr) error {
	if holder, taken := p.holders[address]; taken {
		return fmt.Errorf("%s has this address: choose another, or remove the field to get a free one", holder)
	}
	if !slices.ContainsFunc(p.ranges, func(r netip.Prefix) bool {
		return r.Contains(address) && address != r.Addr() && address != ipam.Last(r)
	}) {
		return fmt.Errorf("it is not a usable address in the ranges %v: choose one near the start of a range, or create a ServiceCIDR for it", p.ranges)
	}
	return nil
}
