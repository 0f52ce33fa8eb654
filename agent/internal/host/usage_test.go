package host

import (
	"errors"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/host/usage"
)

// podUsage is what the host's only pod uses, as the API is told: cores, memory and the window.
func podUsage(t *testing.T, u *usage.Meter) (cpu, memory string, window time.Duration) {
	t.Helper()
	list, err := u.Usage(t.Context(), "PodMetrics")
	if err != nil {
		t.Fatal(err)
	}
	if len(list) != 1 {
		t.Fatalf("%d pods instead of one", len(list))
	}
	m := list[0].(*metricsv1beta1.PodMetrics)
	if len(m.Containers) != 1 || m.Containers[0].Name != "web" || m.Labels["app"] != "web" {
		t.Fatalf("%+v", m)
	}
	used := m.Containers[0].Usage
	return used.Cpu().String(), used.Memory().String(), m.Window.Duration
}

// What pods use is measured between two questions, and not at all without one. The fake's containers keep half a core busy.
func TestUsageOfPods(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		u := usage.NewMeter(h.Loop.Env, h.Fake)
		notYet := func(when string) {
			t.Helper()
			if _, err := u.Usage(t.Context(), "PodMetrics"); !errors.Is(err, api.ErrNotMeasured) {
				t.Errorf("%s: %v", when, err)
			}
		}
		want := func(when string, window time.Duration) {
			t.Helper()
			if cpu, memory, took := podUsage(t, u); cpu != "500m" || memory != "1Mi" || took != window {
				t.Errorf("%s: %s cores, %s, window %s", when, cpu, memory, took)
			}
		}
		notYet("first question")
		h.After(100 * time.Millisecond)
		notYet("nothing worth comparing yet")
		h.After(900 * time.Millisecond)
		want("a second later", time.Second)

		h.Fake.SetFail("stats", errors.New("nobody is to be asked"))
		h.After(100 * time.Millisecond)
		want("again at once", time.Second)
		h.Fake.SetFail("stats", nil)

		h.After(19900 * time.Millisecond)
		h.Apply(agenttest.WebOf("busybox:2", "")) // another container, that has run for half of the window
		h.After(10 * time.Second)
		if cpu, _, window := podUsage(t, u); cpu == "500m" || cpu == "0" || window != 30*time.Second {
			t.Errorf("a container that is new: %s cores, window %s", cpu, window)
		}
		h.After(time.Hour)
		notYet("after an hour")

		h.Fake.SetDown(true)
		h.After(time.Second)
		if _, err := u.Usage(t.Context(), "PodMetrics"); !apierrors.IsServiceUnavailable(err) || errors.Is(err, api.ErrNotMeasured) {
			t.Errorf("without containerd: %v", err)
		}
	})
}
