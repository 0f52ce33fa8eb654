package services

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/network/ipam"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/manifest/clustercidr"
)

// The node ports that Services may use, as in Kubernetes. Other ports could take the traffic of SSH or of picketd.
const minNodePort, maxNodePort = 30000, 32767

var (
	specPath      = field.NewPath("spec")
	clusterIPPath = specPath.Child("clusterIP")
)

// AdmitOne checks an object that is about to be stored against the fleet's other objects. For a Service it returns a copy with addresses.
func (m *Manager) AdmitOne(obj cache.Object) (cache.Object, error) {
	list, err := m.admit([]manifest.Object{obj})
	if err != nil {
		return nil, err
	}
	return list[0], nil
}

// AdmitFile is like AdmitOne for the objects of a manifest file, and rejects all of them if one is invalid. The Services also get addresses
// from the file's own ServiceCIDRs. A Service for which the fleet has no range yet is marked as pending.
func (m *Manager) AdmitFile(list []manifest.Object) ([]manifest.Object, error) {
	admitted, err := m.admit(list)
	if err != nil {
		return nil, err
	}
	for i, obj := range admitted {
		s, ok := obj.(*corev1.Service)
		if !ok {
			continue
		}
		wantsAddress := list[i].(*corev1.Service).Spec.ClusterIP == ""
		if wantsAddress && s.Spec.ClusterIP == corev1.ClusterIPNone {
			manifest.SetOrigin(s, manifest.OriginPending, "")
		}
	}
	return admitted, nil
}

func (m *Manager) admit(list []manifest.Object) ([]manifest.Object, error) {
	var p *pool
	list = slices.Clone(list)
	for i, obj := range list {
		var problem *field.Error
		switch obj := obj.(type) {
		case *networkingv1.ServiceCIDR:
			problem = m.checkRange(obj, list)
		case *corev1.Service:
			if p == nil {
				p = m.newPool(list)
			}
			if len(p.ranges) > 0 && manifest.RefOf(obj) == apiService {
				return nil, apierrors.NewForbidden(objects.ResourceServices, obj.Name, errors.New("this name is reserved for the pod API: use another name"))
			}
			s := obj.DeepCopy()
			cached, _ := m.Cache.Get(objects.ResourceServices, s.Namespace, s.Name)
			list[i], problem = s, p.admit(s, cached)
		}
		if problem != nil {
			kind := manifest.RefOf(obj).Kind
			return nil, apierrors.NewInvalid(schema.GroupKind{Group: objects.Resources[kind].Group, Kind: kind}, obj.GetName(), field.ErrorList{problem})
		}
	}
	return list, nil
}

// newPool returns the fleet's pool, with the ServiceCIDRs among the objects that are being written.
func (m *Manager) newPool(written []manifest.Object) *pool {
	byName := map[string]*networkingv1.ServiceCIDR{}
	for _, obj := range append(core.ListCached[manifest.Object](m.Env, objects.ResourceServiceCIDRs), written...) {
		if c, ok := obj.(*networkingv1.ServiceCIDR); ok {
			byName[c.Name] = c
		}
	}
	var ranges []netip.Prefix
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		ranges = append(ranges, prefixesOf(byName[name])...)
	}
	if len(ranges) == 0 {
		return newPool(nil, nil)
	}
	p := newPool(ranges, core.ListCached[*corev1.Service](m.Env, objects.ResourceServices))
	for name, n := range m.hosts.Nodes { // a host may have joined with an address in a range
		if address, err := netip.ParseAddr(n.Address()); err == nil && m.hosts.InFleet(name) {
			p.unavailable.Add(ipam.Single(address))
			p.holders[address] = manifest.Ref{Kind: manifest.KindNode, Name: name}
		}
	}
	for _, obj := range written { // a Service early in a file must not be assigned the address that a later one requests
		if s, ok := obj.(*corev1.Service); ok {
			p.reserve(s)
		}
	}
	return p
}

func prefixesOf(c *networkingv1.ServiceCIDR) (list []netip.Prefix) {
	for _, text := range c.Spec.CIDRs {
		if prefix, err := netip.ParsePrefix(text); err == nil {
			list = append(list, prefix)
		}
	}
	return list
}

// checkRange rejects a range whose addresses the fleet uses for something else. A proxy would take their traffic.
func (m *Manager) checkRange(c *networkingv1.ServiceCIDR, written []manifest.Object) *field.Error {
	used := map[string]netip.Prefix{} // by description
	addAddress := func(text, owner string) {
		if address, err := netip.ParseAddr(text); err == nil {
			used[text+", the address of "+owner] = ipam.Single(address)
		}
	}
	if issuer := m.Defaults.Issuer; issuer != nil {
		addAddress(issuer.Address(), "the pod API (podAPI.address)")
	}
	for _, subnet := range m.DefaultPodSubnets() {
		if m.UsesBridge {
			used[subnet.String()+", which is runtime.podCIDR"] = subnet
		}
	}
	for _, n := range core.ListCached[*corev1.Node](m.Env, nodes.Resource) {
		for _, a := range n.Status.Addresses {
			addAddress(a.Address, "host "+n.Name)
		}
		for _, text := range n.Spec.PodCIDRs {
			used[text+", the pod range of host "+n.Name], _ = netip.ParsePrefix(text) // the zero value overlaps nothing
		}
	}
	for _, obj := range append(core.ListCached[manifest.Object](m.Env, clustercidr.Resource), written...) {
		if pods, ok := obj.(*clustercidr.ClusterCIDR); ok {
			for _, block := range pods.Prefixes() {
				used[block.String()+", the range of ClusterCIDR "+pods.Name] = block
			}
		}
	}
	for i, r := range prefixesOf(c) {
		for _, what := range slices.Sorted(maps.Keys(used)) {
			if r.Overlaps(used[what]) {
				return field.Invalid(specPath.Child("cidrs").Index(i), r.String(), "it overlaps "+what+": choose an unused subnet")
			}
		}
	}
	return nil
}

// admit completes a Service. previous is its current version, or nil.
func (p *pool) admit(s *corev1.Service, previous manifest.Object) *field.Error {
	manifest.KeepAddresses(s, previous)
	if len(p.ranges) == 0 || s.Spec.Type == corev1.ServiceTypeExternalName {
		manifest.DefaultStored(s)
		return nil
	}
	old, exists := previous.(*corev1.Service)
	if !exists {
		old = &corev1.Service{}
	}
	if problem := checkImmutable(s, old); problem != nil || s.Spec.ClusterIP == corev1.ClusterIPNone {
		return problem
	}
	if len(s.Spec.Ports) == 0 && old.Spec.ClusterIP == "" {
		return field.Required(specPath.Child("ports"), "a Service without ports must have clusterIP: None")
	}
	if problem := p.checkRequests(s, old); problem != nil {
		return problem
	}
	problem := p.assign(s)
	p.add(s)
	return problem
}

func checkImmutable(s, old *corev1.Service) *field.Error {
	is, was := manifest.ClusterIPs(s), manifest.ClusterIPs(old)
	changed := s.Spec.ClusterIP != old.Spec.ClusterIP || (len(is) > 1 && len(was) > 1 && is[1] != was[1])
	if !changed || old.Spec.ClusterIP == "" || old.Annotations[manifest.AnnotationClusterIPOrigin] == manifest.OriginDisplaced {
		return nil
	}
	return field.Invalid(clusterIPPath, s.Spec.ClusterIP,
		fmt.Sprintf("may not change once set, and the Service has %s: remove the field, or delete the Service and create it again", old.Spec.ClusterIP))
}

// checkRequests checks the addresses and node ports that a Service did not have before.
func (p *pool) checkRequests(s, old *corev1.Service) *field.Error {
	if requested := manifest.ClusterIPs(s); len(addressesOf(s)) < len(requested) && !slices.Equal(requested, manifest.ClusterIPs(old)) {
		return field.Invalid(clusterIPPath, s.Spec.ClusterIP, "must be an IP address of a ServiceCIDR: remove the field to get one")
	}
	for i, family := range s.Spec.IPFamilies {
		if slices.Contains(s.Spec.IPFamilies[:i], family) && !slices.Equal(s.Spec.IPFamilies, old.Spec.IPFamilies) {
			return field.Invalid(specPath.Child("ipFamilies").Index(i), family, "a Service gets one address per family: list each family once")
		}
	}
	for _, address := range addressesOf(s) {
		if err := p.checkRequest(address); err != nil && !slices.Contains(addressesOf(old), address) {
			return field.Invalid(clusterIPPath, address.String(), err.Error())
		}
	}
	for i, port := range s.Spec.Ports {
		wanted, at := nodePort{port.NodePort, port.Protocol}, specPath.Child("ports").Index(i).Child("nodePort")
		switch holder, taken := p.nodePorts[wanted]; {
		case port.NodePort == 0 || slices.Contains(nodePortsOf(old), wanted):
		case port.NodePort < minNodePort || port.NodePort > maxNodePort:
			return field.Invalid(at, port.NodePort, fmt.Sprintf("must be from %d to %d", minNodePort, maxNodePort))
		case taken:
			return field.Invalid(at, port.NodePort, holder.String()+" has this port: choose another")
		}
	}
	return nil
}

// assign gives a Service an address for each of its IP families that lacks one.
func (p *pool) assign(s *corev1.Service) *field.Error {
	addresses := slices.Clone(manifest.ClusterIPs(s))
	if len(addresses) == 0 {
		manifest.SetOrigin(s, manifest.OriginAssigned, "")
	}
	p.defaultFamilies(s)
	for _, family := range s.Spec.IPFamilies[min(len(addresses), len(s.Spec.IPFamilies)):] {
		address, err := p.take(s, family)
		if err != nil {
			return field.Forbidden(clusterIPPath, "cannot assign an address: "+err.Error())
		}
		addresses = append(addresses, address.String())
	}
	s.Spec.ClusterIP, s.Spec.ClusterIPs = addresses[0], addresses
	return nil
}

// defaultFamilies completes ipFamilies and ipFamilyPolicy. The default family is IPv4, if the fleet has a range for it.
func (p *pool) defaultFamilies(s *corev1.Service) {
	spec := &s.Spec
	for i, address := range addressesOf(s) {
		if i == len(spec.IPFamilies) {
			spec.IPFamilies = append(spec.IPFamilies, manifest.FamilyOf(address))
		}
	}
	other := map[corev1.IPFamily]corev1.IPFamily{corev1.IPv4Protocol: corev1.IPv6Protocol, corev1.IPv6Protocol: corev1.IPv4Protocol}
	if len(spec.IPFamilies) == 0 {
		spec.IPFamilies = []corev1.IPFamily{corev1.IPv4Protocol}
		if !p.has(corev1.IPv4Protocol) {
			spec.IPFamilies[0] = corev1.IPv6Protocol
		}
	}
	switch second := other[spec.IPFamilies[0]]; {
	case spec.IPFamilyPolicy == nil && len(spec.IPFamilies) > 1:
		spec.IPFamilyPolicy = new(corev1.IPFamilyPolicyRequireDualStack)
	case spec.IPFamilyPolicy == nil:
		spec.IPFamilyPolicy = new(corev1.IPFamilyPolicySingleStack)
	case len(spec.IPFamilies) > 1:
	case *spec.IPFamilyPolicy == corev1.IPFamilyPolicyRequireDualStack, *spec.IPFamilyPolicy == corev1.IPFamilyPolicyPreferDualStack && p.has(second):
		spec.IPFamilies = append(spec.IPFamilies, second)
	}
}
