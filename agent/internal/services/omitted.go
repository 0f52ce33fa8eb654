package services

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/internal/pods"
	"github.com/picketd/picket/agent/manifest"
)

// ConditionEndpointsOmitted means that other hosts do not list this host's pods as endpoints of a Service with a cluster IP.
const ConditionEndpointsOmitted corev1.NodeConditionType = "ServiceEndpointsOmitted"

// omittedEndpoints returns the message of ConditionEndpointsOmitted, or "". A headless Service does not count: most charts have one for a
// Prometheus, which may well run on every host.
func (m *Manager) omittedEndpoints() string {
	if m.proxyDue.IsZero() || m.Node.Current.Spec.PodCIDR != "" || len(m.hosts.Roster) < 2 {
		return ""
	}
	var names []string
	own := m.Cache.List(pods.Resource, "", nil, fields.OneTermEqualSelector("spec.nodeName", m.Node.Name))
	for _, s := range core.ListCached[*corev1.Service](m.Env, objects.ResourceServices) {
		staysLocal := ptr.Deref(s.Spec.InternalTrafficPolicy, "") == corev1.ServiceInternalTrafficPolicyLocal
		if staysLocal || !manifest.NeedsProxy(s) || len(s.Spec.Selector) == 0 {
			continue
		}
		selector := labels.SelectorFromValidatedSet(s.Spec.Selector)
		if slices.ContainsFunc(own, func(o api.Object) bool {
			p := o.(*corev1.Pod)
			return p.Namespace == s.Namespace && !p.Spec.HostNetwork && !pods.IsFinished(p) && selector.Matches(labels.Set(p.Labels))
		}) {
			names = append(names, s.Namespace+"/"+s.Name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("other hosts cannot reach this host's pods through Service %s, because this host has no pod range: create a ClusterCIDR "+
		"(see docs/network-daemons.md), set internalTrafficPolicy: Local in the Service, or use hostNetwork", objects.ListKeys(names))
}
