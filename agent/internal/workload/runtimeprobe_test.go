package workload

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/runtime"
)

// The update passes over a host whose containerd hangs. The host keeps its container, and is updated when containerd answers again.
func TestUpdatePassesOverAHungContainerd(t *testing.T) {
	for name, prepared := range map[string]bool{"before the update": false, "after the next pod was prepared": true} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
				f.RunWeb(3)
				hung := f.Hosts[1]
				container := hung.Running()[0].ID
				hung.Fake.SetHang("", !prepared)
				f.Hosts[0].Apply(strings.Replace(agenttest.WebOf("busybox:2", ""), "spec:\n", "spec:\n  minReadySeconds: 3\n", 1))
				if prepared {
					f.Within(time.Minute, "its next pod is ready", func() bool { return len(hung.Observed().Warm) == 1 && hung.OnlyWarm().Prepared })
					hung.Fake.SetHang("", true)
				}
				f.Within(7*time.Second, "the next host is updated", func() bool { return f.Hosts[2].Runs("busybox:2") })
				if own := hung.Own(); own.Updating || !strings.Contains(own.Reason, "containerd does not answer") || hung.Running()[0].ID != container {
					t.Errorf("updating %t: %s", own.Updating, own.Reason)
				}
				hung.Fake.Emit(runtime.Event{Kind: runtime.EventDisconnected, At: time.Now()}) // the runtime notices the hang later
				for range 30 {
					if time.Sleep(time.Second); !hung.Own().Aside {
						t.Fatalf("it no longer abstains: %s", hung.Own().Reason)
					}
				}
				hung.Fake.SetHang("", false)
				hung.Fake.Emit(runtime.Event{Kind: runtime.EventConnected, At: time.Now()})
				image := "busybox:2"
				if !prepared { // unlike containerd, the fake never answers the calls that it has received meanwhile
					image = "busybox:3"
					f.Hosts[0].Apply(agenttest.WebOf(image, ""))
				}
				f.RollsOut(time.Minute, image, 1)
			})
		})
	}
}

// A containerd that takes seconds to answer, as on a loaded host, does not make its host abstain.
func TestUpdateWaitsForASlowContainerd(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		slow := f.Hosts[2]
		_ = slow.Do(func() error { slow.Loop.Runtime = slowVersion{slow.Loop.Runtime, 4 * time.Second}; return nil })
		f.Hosts[0].Apply(strings.Replace(agenttest.WebOf("busybox:2", ""), "spec:\n", "spec:\n  minReadySeconds: 10\n", 1))
		f.Within(time.Minute, "the slow host is updated", func() bool {
			if own := slow.Own(); own.Aside {
				t.Fatalf("it abstains: %s", own.Reason)
			}
			return slow.Runs("busybox:2")
		})
	})
}

// slowVersion is a containerd that delays its answers to Version.
type slowVersion struct {
	core.ContainerRuntime
	delay time.Duration
}

func (s slowVersion) Version(ctx context.Context) (string, error) {
	select {
	case <-time.After(s.delay):
		return s.ContainerRuntime.Version(ctx)
	case <-ctx.Done():
		return "", ctx.Err()
	}
}
