package agent_test

import (
	"context"
	"errors"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/manifest"
)

// A client that goes away leaves nothing behind that the loop and its handler both write (for the race detector).
func TestClientGoesAway(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		b := &agent.Backend{Loop: h.Loop}
		for range 100 {
			ctx, cancel := context.WithCancel(t.Context())
			go cancel()
			_, err := b.Write(ctx, cache.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Author: "tester"})
			if !apierrors.IsNotFound(err) && !errors.Is(err, context.Canceled) {
				t.Errorf("%v", err)
			}
		}
	})
}

// Who asks while the agent ends hears so at once, in a way that clients understand as "try again".
func TestCallsAfterTheEnd(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Stop()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		b := &agent.Backend{Loop: h.Loop}
		_, err := b.Write(ctx, cache.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Author: "tester"})
		if !apierrors.IsServiceUnavailable(err) {
			t.Errorf("%v", err)
		}
	})
}

// A host that was away hears what it missed before it takes a change: else that would be older than what the fleet has, and lost to it.
func TestAWriteToAHostThatHasJustStarted(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		last := f.Hosts[2]
		last.Kill()
		for _, image := range []string{"busybox:2", "busybox:3"} {
			f.Hosts[0].Apply(agenttest.WebOf(image, ""))
		}
		last.Boot()
		next := last.Objects(agenttest.WebOf("busybox:4", ""))[0]
		manifest.Default(next)
		w := cache.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Object: next, ResourceVersion: last.DaemonSet("web").ResourceVersion}
		b := &agent.Backend{Loop: last.Loop}
		if _, err := b.Write(t.Context(), w); !apierrors.IsConflict(err) {
			t.Errorf("who has seen what was there before is told %v", err)
		}
		w.ResourceVersion = ""
		if _, err := b.Write(t.Context(), w); err != nil {
			t.Fatal(err)
		}
		f.RollsOut(time.Minute, "busybox:4", 1)
	})
}
