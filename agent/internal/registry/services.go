package registry

import (
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/manifest"
)

// checkRangeUnused rejects the deletion of a ServiceCIDR while a Service has an address that no other range contains.
func (m *Manager) checkRangeUnused(deleted manifest.Object) error {
	c, ok := deleted.(*networkingv1.ServiceCIDR)
	if !ok {
		return nil
	}
	ranges := core.ListCached[*networkingv1.ServiceCIDR](m.Env, objects.ResourceServiceCIDRs)
	for _, s := range core.ListCached[*corev1.Service](m.Env, objects.ResourceServices) {
		for _, text := range manifest.ClusterIPs(s) {
			inOther := func(other *networkingv1.ServiceCIDR) bool { return other.Name != c.Name && rangeContains(other, text) }
			if rangeContains(c, text) && !slices.ContainsFunc(ranges, inOther) {
				return apierrors.NewForbidden(objects.ResourceServiceCIDRs, c.Name,
					fmt.Errorf("%s has the address %s from this range: delete the range's Services first", manifest.RefOf(s), text))
			}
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
