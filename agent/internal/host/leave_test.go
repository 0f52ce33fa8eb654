package host

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
)

// leaveWithin calls Agent.Leave, and fails the test if the host has not left after the given time.
func leaveWithin(h *agenttest.FleetHost, limit time.Duration) error {
	h.T.Helper()
	ctx, cancel := context.WithTimeout(h.T.Context(), limit)
	defer cancel()
	err := h.Agent().Leave(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		h.T.Errorf("the host has not left after %s", limit)
	}
	return err
}

// Leave ends although a pod cannot be removed, and reports the pod and the cause.
func TestLeaveReportsWhatIsLeft(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(h *agenttest.FleetHost)
		want    string
	}{
		"teardown fails":     {func(h *agenttest.FleetHost) { h.Fake.SetFail("teardown", errors.New("chain is busy")) }, "chain is busy"},
		"teardown hangs":     {func(h *agenttest.FleetHost) { h.Fake.SetHang("teardown", true) }, "its containers have stopped"},
		"containerd is down": {func(h *agenttest.FleetHost) { h.Fake.SetDown(true) }, "containerd does not answer"},
		"the record is lost": {func(h *agenttest.FleetHost) {
			h.Kill()
			if err := errors.Join(os.Remove(filepath.Join(h.Dir, "state.db")), os.RemoveAll(agent.DataDir(h.Config.DataDir).PodsDir())); err != nil {
				h.T.Fatal(err)
			}
			h.Boot()
			h.After(time.Minute)
		}, "its DaemonSet default/web is unknown"},
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
				h := f.Hosts[0]
				h.Apply(agenttest.WebOf("busybox:1", ""))
				h.After(time.Minute)
				pod := h.OnlyPod()
				c.prepare(h)
				err := leaveWithin(h, 2*time.Minute)
				for _, want := range []string{"host-01 has left the fleet", "default/" + pod.Name, c.want} {
					if err == nil || !strings.Contains(err.Error(), want) {
						t.Errorf("Leave: %v, want %q", err, want)
					}
				}
			})
		})
	}
}

// The limit of Leave does not shorten a grace period.
func TestLeaveWaitsForTheGracePeriod(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[0]
		h.Apply(agenttest.WebOf("busybox:1", "terminationGracePeriodSeconds: 900"))
		h.After(time.Minute)
		if grace := *h.OnlyPod().Spec.TerminationGracePeriodSeconds; grace != 900 {
			t.Fatalf("the grace period is %d s", grace)
		}
		h.Fake.SetDeaf(h.Running()[0].Name)
		if err := leaveWithin(h, time.Hour); err != nil || len(h.Running()) != 0 {
			t.Errorf("Leave: %v; %d containers run", err, len(h.Running()))
		}
	})
}

// The last host of a fleet has nobody to catch up with.
func TestTheLastHostDeploysAfterARestart(t *testing.T) {
	for name, last := range map[string]int{"without seeds": 0, "with a seed that has left": 1} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithFleet(t, 2, func(_ *testing.T, f *agenttest.Fleet) {
				h := f.Hosts[last]
				h.Apply(agenttest.DefaultsOf(agenttest.ProtectOn))
				f.Hosts[1-last].Leave()
				h.After(time.Minute)
				h.Kill()
				h.Boot()
				h.After(time.Minute)

				h.Apply(agenttest.WebOf("busybox:1", ""))
				f.Within(time.Minute, "the daemon runs", func() bool { return h.Runs("busybox:1") })
			})
		})
	}
}
