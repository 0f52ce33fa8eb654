package agent

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/runtime"
)

// The update passes over a host whose containerd hangs. The host keeps its container, and is updated when containerd answers again.
func TestUpdatePassesOverAHungContainerd(t *testing.T) {
	for name, prepared := range map[string]bool{"before the update": false, "after the next pod was prepared": true} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, 3, func(t *testing.T, f *testFleet) {
				f.runWeb(3)
				hung := f.hosts[1]
				container := hung.running()[0].ID
				hung.fake.SetHang("", !prepared)
				f.hosts[0].apply(strings.Replace(webOf("busybox:2", ""), "spec:\n", "spec:\n  minReadySeconds: 3\n", 1))
				if prepared {
					f.within(time.Minute, "its next pod is ready", func() bool { return len(hung.observed().Warm) == 1 && hung.onlyWarm().Prepared })
					hung.fake.SetHang("", true)
				}
				f.within(7*time.Second, "the next host is updated", func() bool { return f.hosts[2].runs("busybox:2") })
				if own := hung.own(); own.Updating || !strings.Contains(own.Reason, "containerd does not answer") || hung.running()[0].ID != container {
					t.Errorf("updating %t: %s", own.Updating, own.Reason)
				}
				hung.fake.Emit(runtime.Event{Kind: runtime.EventDisconnected, At: time.Now()}) // the runtime notices the hang later
				for range 30 {
					if time.Sleep(time.Second); !hung.own().Aside {
						t.Fatalf("it no longer abstains: %s", hung.own().Reason)
					}
				}
				hung.fake.SetHang("", false)
				hung.fake.Emit(runtime.Event{Kind: runtime.EventConnected, At: time.Now()})
				image := "busybox:2"
				if !prepared { // unlike containerd, the fake never answers the calls that it has received meanwhile
					image = "busybox:3"
					f.hosts[0].apply(webOf(image, ""))
				}
				f.rollsOut(time.Minute, image, 1)
			})
		})
	}
}

// A containerd that takes seconds to answer, as on a loaded host, does not make its host abstain.
func TestUpdateWaitsForASlowContainerd(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWeb(3)
		slow := f.hosts[2]
		_ = slow.do(func() error { slow.loop.Runtime = slowVersion{slow.loop.Runtime, 4 * time.Second}; return nil })
		f.hosts[0].apply(strings.Replace(webOf("busybox:2", ""), "spec:\n", "spec:\n  minReadySeconds: 10\n", 1))
		f.within(time.Minute, "the slow host is updated", func() bool {
			if own := slow.own(); own.Aside {
				t.Fatalf("it abstains: %s", own.Reason)
			}
			return slow.runs("busybox:2")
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
