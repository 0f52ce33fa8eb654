package agent

import (
	"errors"
	"strings"
	"testing"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/picketd/picket/agent/internal/network/endpoints"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// readyEndpoints returns the number of ready endpoints in the host's EndpointSlices.
func (h *fleetHost) readyEndpoints() (count int) {
	for _, slice := range h.loop.Cache.List(endpoints.ResourceSlices, "", nil, nil) {
		for _, e := range slice.(*discoveryv1.EndpointSlice).Endpoints {
			if *e.Conditions.Ready {
				count++
			}
		}
	}
	return count
}

// The fleet is large enough to batch statuses, and the pods are not available yet, so no update waits for their statuses.
func TestEndpointsFollowTheFleet(t *testing.T) {
	longtest.SkipIfShort(t)
	const size = 8
	withFleet(t, size, func(t *testing.T, f *testFleet) {
		h, last := f.hosts[1], f.hosts[size-1] // both have a seed
		h.apply(strings.Replace(webOf("busybox", ""), "spec:\n", "spec:\n  minReadySeconds: 500\n", 1))
		h.apply("{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}")
		allHave := func(want int) func() bool {
			return func() bool { return f.everywhere(func(h *fleetHost) bool { return h.readyEndpoints() == want }) }
		}
		f.within(time.Minute, "all endpoints are ready", allHave(size))

		h.after(time.Minute)
		h.kill()
		h.boot()
		if got := h.readyEndpoints(); got < size-1 {
			t.Errorf("the first list after a restart has %d ready endpoints, want those of all other hosts\n%s", got, f.report())
		}
		f.within(time.Minute, "all endpoints are ready again", allHave(size))

		last.after(5 * time.Second)
		last.fake.SetFail("start", errors.New("broken"))
		last.fake.Exit(last.running()[0].ID, 1)
		f.within(500*time.Millisecond, "the crashed pod is not ready", allHave(size-1))

		last.fake.SetFail("start", nil)
		f.within(time.Minute, "the container has restarted", allHave(size))
		last.powerCut()
		f.within(time.Minute, "the pod of an unreachable host is not ready", allHave(size-1))
	})
}

func TestAHostReportsOmittedEndpoints(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		h := f.hosts[0]
		h.finishUpgrade()
		h.apply(serviceRange("services", "10.96.0.0/16"))
		h.apply(strings.Replace(webOf("busybox", ""), "hostNetwork: true", "", 1))
		h.apply(serviceOf("headless", "selector: {app: web}, clusterIP: None") + serviceOf("local", "selector: {app: web}, internalTrafficPolicy: Local") +
			serviceOf("other", "selector: {app: other}") + serviceOf("web", "selector: {app: web}"))
		h.after(10 * time.Second)
		if got := h.serviceProblem(condition.ServiceEndpointsOmitted.Type); !strings.Contains(got, "through Service default/web, because") {
			t.Errorf("without a pod range, the host reports %q", got)
		}
		h.apply("{apiVersion: networking.x-k8s.io/v1, kind: ClusterCIDR, metadata: {name: pods}, spec: {ipv4: 10.244.0.0/16, perNodeHostBits: 8}}")
		f.within(time.Minute, "the problem ends", func() bool { return h.serviceProblem(condition.ServiceEndpointsOmitted.Type) == "" })

		// A network plugin ignores the range, as the fake runtime does.
		expectErrorText(t, h.do(func() error { h.loop.UsesBridge = false; return nil }), "")
		h.after(10 * time.Second)
		if got := h.serviceProblem(condition.ServiceEndpointsOmitted.Type); !strings.Contains(got, "default/web, because their addresses are outside") {
			t.Errorf("with addresses outside the range, the host reports %q", got)
		}
		f.hosts[1].leave()
		f.within(time.Minute, "a single host has no problem", func() bool { return h.serviceProblem(condition.ServiceEndpointsOmitted.Type) == "" })
	})
}
