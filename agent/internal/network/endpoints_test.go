package network

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// The fleet is large enough to batch statuses, and the pods are not available yet, so no update waits for their statuses.
func TestEndpointsFollowTheFleet(t *testing.T) {
	longtest.SkipIfShort(t)
	const size = 8
	agenttest.WithFleet(t, size, func(t *testing.T, f *agenttest.Fleet) {
		h, last := f.Hosts[1], f.Hosts[size-1] // both have a seed
		h.Apply(strings.Replace(agenttest.WebOf("busybox", ""), "spec:\n", "spec:\n  minReadySeconds: 500\n", 1))
		h.Apply("{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}")
		allHave := func(want int) func() bool {
			return func() bool {
				return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.ReadyEndpoints() == want })
			}
		}
		f.Within(time.Minute, "all endpoints are ready", allHave(size))

		h.After(time.Minute)
		h.Kill()
		h.Boot()
		if got := h.ReadyEndpoints(); got < size-1 {
			t.Errorf("the first list after a restart has %d ready endpoints, want those of all other hosts\n%s", got, f.Report())
		}
		f.Within(time.Minute, "all endpoints are ready again", allHave(size))

		last.After(5 * time.Second)
		last.Fake.SetFail("start", errors.New("broken"))
		last.Fake.Exit(last.Running()[0].ID, 1)
		f.Within(500*time.Millisecond, "the crashed pod is not ready", allHave(size-1))

		last.Fake.SetFail("start", nil)
		f.Within(time.Minute, "the container has restarted", allHave(size))
		last.PowerCut()
		f.Within(time.Minute, "the pod of an unreachable host is not ready", allHave(size-1))
	})
}

func TestAHostReportsOmittedEndpoints(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[0]
		h.Apply(serviceRange("services", "10.96.0.0/16"))
		h.Apply(strings.Replace(agenttest.WebOf("busybox", ""), "hostNetwork: true", "", 1))
		h.Apply(agenttest.ServiceOf("headless", "selector: {app: web}, clusterIP: None") + agenttest.ServiceOf("local", "selector: {app: web}, internalTrafficPolicy: Local") +
			agenttest.ServiceOf("other", "selector: {app: other}") + agenttest.ServiceOf("web", "selector: {app: web}"))
		h.After(10 * time.Second)
		if got := serviceProblem(h.Host, condition.ServiceEndpointsOmitted.Type); !strings.Contains(got, "through Service default/web, because") {
			t.Errorf("without a pod range, the host reports %q", got)
		}
		h.Apply("{apiVersion: networking.x-k8s.io/v1, kind: ClusterCIDR, metadata: {name: pods}, spec: {ipv4: 10.244.0.0/16, perNodeHostBits: 8}}")
		f.Within(time.Minute, "the problem ends", func() bool { return serviceProblem(h.Host, condition.ServiceEndpointsOmitted.Type) == "" })

		// A network plugin ignores the range, as the fake runtime does.
		agenttest.ExpectErrorText(t, h.Do(func() error { h.Loop.UsesBridge = false; return nil }), "")
		h.After(10 * time.Second)
		if got := serviceProblem(h.Host, condition.ServiceEndpointsOmitted.Type); !strings.Contains(got, "default/web, because their addresses are outside") {
			t.Errorf("with addresses outside the range, the host reports %q", got)
		}
		f.Hosts[1].Leave()
		f.Within(time.Minute, "a single host has no problem", func() bool { return serviceProblem(h.Host, condition.ServiceEndpointsOmitted.Type) == "" })
	})
}
