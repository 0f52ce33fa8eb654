package host

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/runtime"
)

func runningConfig(h *agenttest.Host) runtime.ContainerConfig {
	h.After(time.Minute)
	return h.Fake.Config(h.Running()[0].ID)
}

func TestLayersLastUntilThePodIsReplaced(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebLikeDocker("busybox:1", ""))
		layers := runningConfig(h).Layers

		for _, step := range []struct {
			name  string
			do    func()
			keeps bool
		}{
			{"a crash", func() { h.CrashContainer("web") }, true},
			{"a reboot", h.RebootCleanly, true},
			{"a second reboot", h.RebootCleanly, true},
			{"a crash in the new pod", func() { h.CrashContainer("web") }, true},
			{"the deletion of the pod", func() { agenttest.MustSucceed(t, h.Delete(pods.Resource, "default", h.OnlyPod().Name)) }, false},
			{"a third reboot", h.RebootCleanly, true},
			{"an update", func() { h.Apply(agenttest.WebLikeDocker("busybox:2", "")) }, false},
		} {
			step.do()
			before := layers
			layers = runningConfig(h).Layers
			if (layers == before) != step.keeps || !slices.Equal(h.Fake.Layers(), []string{layers}) {
				t.Fatalf("after %s, the container has the layers %q in place of %q, and the host has %q", step.name, layers, before, h.Fake.Layers())
			}
		}

		h.DeleteWeb()
		h.After(time.Minute)
		if left := h.Fake.Layers(); len(left) > 0 {
			t.Errorf("the deleted DaemonSet has left %q", left)
		}
	})
}

func TestOnlyAMarkedPodHasTheDefaultsOfDocker(t *testing.T) {
	type seen struct {
		isFiltered, seesKubernetes bool
		score                      int
		shares, podShares          uint64
	}
	for name, test := range map[string]struct {
		manifest string
		want     seen
	}{
		"a manifest":       {agenttest.WebOf("busybox:1", ""), seen{seesKubernetes: true, score: 1000, shares: 2, podShares: 2}},
		"a line":           {agenttest.WebLikeDocker("busybox:1", ""), seen{isFiltered: true, shares: 1024, podShares: 1024}},
		"with the pod API": {agenttest.WebLikeDocker("busybox:1", `picket.io/pod-api: "true"`), seen{true, true, 0, 1024, 1024}},
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
				h.Apply("{apiVersion: networking.k8s.io/v1, kind: ServiceCIDR, metadata: {name: all}, spec: {cidrs: [10.96.0.0/24]}}")
				h.Apply("apiVersion: v1\nkind: Service\nmetadata: {name: db}\nspec: {clusterIP: 10.96.0.7, ports: [{port: 5432}]}\n")
				h.Apply(test.manifest)
				c := runningConfig(h)

				got := seen{
					isFiltered:     c.Security.Seccomp != nil,
					seesKubernetes: strings.Contains(strings.Join(c.Env, " "), "_SERVICE_PORT"),
					score:          c.Resources.OOMScoreAdj,
					shares:         c.Resources.CPUShares,
					podShares:      c.Pod.Resources.CPUShares,
				}
				if got != test.want {
					t.Errorf("got %+v, want %+v", got, test.want)
				}
			})
		})
	}
}
