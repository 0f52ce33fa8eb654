package api

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/picketd/picket/agent/internal/cache"
)

// AnnotationOmittedAddresses is the number of addresses of pods on other hosts that an Endpoints object, or the EndpointSlices of a Service,
// do not list, because the addresses are not unique in the fleet.
const AnnotationOmittedAddresses = "picket.io/omitted-addresses"

// maxEndpointWarnings bounds the warnings of one response.
const maxEndpointWarnings = 10

func (r *resource) isEndpoints() bool { return r.Kind == "Endpoints" || r.Kind == "EndpointSlice" }

// endpointWarnings returns a warning for each requested Service whose endpoints are incomplete.
func (c *call) endpointWarnings(objects *cache.Cache) []string {
	opts, sel, err := c.listOptions()
	if err != nil || opts.Continue != "" {
		return nil // the handler reports the error; the first page had the warnings
	}
	sel.Name = cmp.Or(c.name, sel.Name)
	omitted := map[string]string{}
	for obj := range cache.IterObjects(objects.Snapshot(c.resource.GroupResource()).SelectEntries(sel)) {
		if count := obj.GetAnnotations()[AnnotationOmittedAddresses]; count != "" {
			omitted[obj.GetNamespace()+"/"+cmp.Or(obj.GetLabels()[discoveryv1.LabelServiceName], obj.GetName())] = count
		}
	}
	var warnings []string
	for _, service := range slices.Sorted(maps.Keys(omitted)) {
		warnings = append(warnings, fmt.Sprintf("Service %s: pod addresses on other hosts are not listed (%s), because they are not unique in the "+
			"fleet. Use hostNetwork, or give the hosts pod ranges and recreate the pods: see docs/kubernetes.md#use-services", service, omitted[service]))
	}
	return warnings[:min(len(warnings), maxEndpointWarnings)]
}
