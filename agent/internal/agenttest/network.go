package agenttest

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/network/endpoints"
)

// ReadyEndpoints returns the number of ready endpoints in the host's EndpointSlices.
func (h *FleetHost) ReadyEndpoints() (count int) {
	for _, slice := range h.Loop.Cache.List(endpoints.ResourceSlices, "", nil, nil) {
		for _, e := range slice.(*discoveryv1.EndpointSlice).Endpoints {
			if *e.Conditions.Ready {
				count++
			}
		}
	}
	return count
}

// PodRanges returns spec.podCIDRs of the Nodes that a host shows.
func (h *FleetHost) PodRanges() map[string]string {
	ranges := map[string]string{}
	for _, n := range core.ListCached[*corev1.Node](h.Loop.Env, nodes.Resource) {
		ranges[n.Name] = strings.Join(n.Spec.PodCIDRs, ",")
	}
	return ranges
}

func (h *FleetHost) OwnNode() *corev1.Node { return h.Loop.NodeObject(h.Config.Node.Name) }
