package registry

import (
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/manifest"
)

// RangesNeededBy returns the ServiceCIDRs that are about to be deleted, and contain an address of a Service that no other range contains.
func RangesNeededBy(env *core.Env, s *corev1.Service, isDeleted func(manifest.Ref) bool) (needed []manifest.Ref) {
	for _, text := range manifest.ClusterIPs(s) {
		var ranges []manifest.Ref
		for _, c := range core.ListCached[*networkingv1.ServiceCIDR](env, objects.ResourceServiceCIDRs) {
			if rangeContains(c, text) {
				ranges = append(ranges, manifest.RefOf(c))
			}
		}
		if !slices.ContainsFunc(ranges, func(ref manifest.Ref) bool { return !isDeleted(ref) }) {
			needed = append(needed, ranges...)
		}
	}
	return needed
}

// checkRangeUnused rejects the deletion of a ServiceCIDR that a Service needs.
func (m *Manager) checkRangeUnused(deleted manifest.Object) error {
	c, ok := deleted.(*networkingv1.ServiceCIDR)
	if !ok {
		return nil
	}
	for _, s := range core.ListCached[*corev1.Service](m.Env, objects.ResourceServices) {
		if len(RangesNeededBy(m.Env, s, func(ref manifest.Ref) bool { return ref == manifest.RefOf(c) })) > 0 {
			return apierrors.NewForbidden(objects.ResourceServiceCIDRs, c.Name,
				fmt.Errorf("%s has an address from this range: delete the range's Services first", manifest.RefOf(s)))
		}
	}
	return nil
}

func rangeContains(c *networkingv1.ServiceCIDR, text string) bool {
	address, _ := netip.ParseAddr(text) // no range contains the zero value
	return slices.ContainsFunc(c.Spec.CIDRs, func(cidr string) bool {
		prefix, _ := netip.ParsePrefix(cidr)
		return prefix.Contains(address)
	})
}

// checkAddressesFree rejects a Service from a backup if another Service has got its address since. The restored Service is older, so it
// would take the address from the one in use.
func (m *Manager) checkAddressesFree(restored manifest.Object) error {
	s, ok := restored.(*corev1.Service)
	if !ok || m.Cache.Len(objects.ResourceServiceCIDRs) == 0 {
		return nil
	}
	for _, other := range core.ListCached[*corev1.Service](m.Env, objects.ResourceServices) {
		for _, text := range manifest.ClusterIPs(s) {
			if manifest.RefOf(other) != manifest.RefOf(s) && slices.Contains(manifest.ClusterIPs(other), text) {
				return fmt.Errorf("%s now has its address %s: delete that Service and restore again, or apply this Service's manifest", manifest.RefOf(other), text)
			}
		}
	}
	return nil
}
