package services

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// omittedEndpoints returns the reason and message of condition.ServiceEndpointsOmitted, or no message.
func (m *Manager) omittedEndpoints() (reason, message string) {
	if m.proxyDue.IsZero() || !m.hasPeer() {
		return "", ""
	}
	ranges := m.Node.Range.Prefixes()
	if len(ranges) > 0 && (m.UsesBridge || m.Node.Report.Problems[condition.PodRangeProblem.Type].Reason == reasons.PodRangeChanged) {
		return "", "" // PodAddressesOutdated or PodRangeProblem lists the pods
	}
	names := m.servicesWithPodsOutside(ranges)
	if len(names) == 0 {
		return "", ""
	}
	intro := "other hosts cannot reach this host's pods through Service " + objects.ListKeys(names)
	if len(ranges) == 0 {
		return reasons.NoPodRange, intro + ", because this host has no pod range: create a ClusterCIDR (see docs/kubernetes.md#connect-pods-across-hosts), set " +
			"internalTrafficPolicy: Local in the Service, or use hostNetwork"
	}
	return reasons.OutsidePodRange, fmt.Sprintf("%s, because their addresses are outside the host's pod range %s: make the network plugin use the Node's "+
		"spec.podCIDRs, and replace the pods", intro, ranges)
}

func (m *Manager) hasPeer() bool {
	return slices.ContainsFunc(m.hosts.RosterNames, func(name string) bool { return name != m.Node.Name && !m.hosts.Roster[name].Out })
}

// servicesWithPodsOutside lists the Services that select a pod of this host whose address is outside ranges. A headless Service does not
// count: most charts have one for a Prometheus, which may well run on every host.
func (m *Manager) servicesWithPodsOutside(ranges []netip.Prefix) (names []string) {
	own := m.Cache.List(pods.Resource, "", nil, fields.OneTermEqualSelector("spec.nodeName", m.Node.Name))
	for _, s := range core.ListCached[*corev1.Service](m.Env, objects.ResourceServices) {
		staysLocal := ptr.Deref(s.Spec.InternalTrafficPolicy, "") == corev1.ServiceInternalTrafficPolicyLocal
		if staysLocal || !manifest.NeedsProxy(s) || len(s.Spec.Selector) == 0 {
			continue
		}
		isOutside := func(ip corev1.PodIP) bool {
			address, _ := netip.ParseAddr(ip.IP) // the runtime has reported it
			served := slices.ContainsFunc(manifest.ClusterIPs(s), func(text string) bool { return strings.Contains(text, ":") == address.Is6() })
			return served && !slices.ContainsFunc(ranges, func(r netip.Prefix) bool { return r.Contains(address) })
		}
		selector := labels.SelectorFromValidatedSet(s.Spec.Selector)
		if slices.ContainsFunc(own, func(o cache.Object) bool {
			p := o.(*corev1.Pod)
			return p.Namespace == s.Namespace && !p.Spec.HostNetwork && !pods.IsFinished(p) && selector.Matches(labels.Set(p.Labels)) &&
				slices.ContainsFunc(p.Status.PodIPs, isOutside)
		}) {
			names = append(names, s.Namespace+"/"+s.Name)
		}
	}
	return names
}
