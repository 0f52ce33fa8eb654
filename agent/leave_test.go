package agent

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// leaveWithin calls Agent.Leave, and fails the test if the host has not left after the given time.
func (h *fleetHost) leaveWithin(limit time.Duration) error {
	h.t.Helper()
	ctx, cancel := context.WithTimeout(h.t.Context(), limit)
	defer cancel()
	err := h.agent().Leave(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		h.t.Errorf("the host has not left after %s", limit)
	}
	return err
}

// Leave ends although a pod cannot be removed, and reports the pod and the cause.
func TestLeaveReportsWhatIsLeft(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(h *fleetHost)
		want    string
	}{
		"teardown fails":     {func(h *fleetHost) { h.fake.SetFail("teardown", errors.New("chain is busy")) }, "chain is busy"},
		"teardown hangs":     {func(h *fleetHost) { h.fake.SetHang("teardown", true) }, "its containers have stopped"},
		"containerd is down": {func(h *fleetHost) { h.fake.SetDown(true) }, "containerd does not answer"},
		"the record is lost": {func(h *fleetHost) {
			h.kill()
			if err := errors.Join(os.Remove(filepath.Join(h.dir, "state.db")), os.RemoveAll(h.cfg.data().podsDir())); err != nil {
				h.t.Fatal(err)
			}
			h.boot()
			h.after(time.Minute)
		}, "its DaemonSet default/web is unknown"},
	} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, 1, func(t *testing.T, f *testFleet) {
				h := f.hosts[0]
				h.apply(webOf("busybox:1", ""))
				h.after(time.Minute)
				pod := h.onlyPod()
				c.prepare(h)
				err := h.leaveWithin(2 * time.Minute)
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
	withFleet(t, 1, func(t *testing.T, f *testFleet) {
		h := f.hosts[0]
		h.apply(webOf("busybox:1", "terminationGracePeriodSeconds: 900"))
		h.after(time.Minute)
		if grace := *h.onlyPod().Spec.TerminationGracePeriodSeconds; grace != 900 {
			t.Fatalf("the grace period is %d s", grace)
		}
		h.fake.SetDeaf(h.running()[0].Name)
		if err := h.leaveWithin(time.Hour); err != nil || len(h.running()) != 0 {
			t.Errorf("Leave: %v; %d containers run", err, len(h.running()))
		}
	})
}
