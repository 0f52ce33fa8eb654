package host

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/pods"
)

// A pod that was told to stop while the clock was a year ahead has its grace period after the next start, no more.
func TestStopByAClockThatWasAhead(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		h.Fake.SetDeaf("web-0")
		first := h.OnlyPod()
		if err := h.Do(func() error {
			return h.Loop.LocalPods.Pods.Stop(first.UID, nil, "test", time.Now().AddDate(1, 0, 0))
		}); err != nil {
			t.Fatal(err)
		}
		h.Stop()
		h.Boot()
		h.After(29 * time.Second)
		if h.OnlyPod().UID != first.UID {
			t.Error("killed before its time was over")
		}
		h.After(2 * time.Second)
		if p := h.OnlyPod(); p.UID == first.UID || !agent.PodReady(p) {
			t.Errorf("still there: %s, to end %v", p.Name, p.DeletionTimestamp)
		}
	})
}

// Exits are dated by containerd. When its clock was ahead, back-off is no longer for it.
func TestExitByAClockThatWasAhead(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		for i := range 4 {
			running := h.Running()
			if len(running) != 1 {
				t.Errorf("exit %d: not started again", i)
				return
			}
			e := h.Fake.QuietExit(running[0].ID, 1)
			e.At = e.At.AddDate(1, 0, 0)
			h.Fake.Emit(e)
			h.After(41 * time.Second)
		}
	})
}

// What a restarted agent reads of the next attempt may have been written when the clock was ahead.
func TestBackOffByAClockThatWasAhead(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		for range 2 {
			h.Fake.Exit(h.Running()[0].ID, 1)
			h.Quiet()
		}
		h.Stop()
		path := filepath.Join(agent.DataDir(h.Config.DataDir).PodsDir(), string(h.OnlyPod().UID), "status.json")
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		ahead := strings.ReplaceAll(string(text), `"notBefore":"2000-`, `"notBefore":"2031-`)
		if ahead == string(text) {
			t.Fatalf("no time to change in %s", text)
		}
		if err := os.WriteFile(path, []byte(ahead), 0o600); err != nil {
			t.Fatal(err)
		}
		h.Boot()
		h.After(6 * time.Minute)
		if len(h.Running()) != 1 {
			t.Error("not started again")
		}
	})
}

// A grace period longer than a time.Duration is a long one.
func TestEndlessGracePeriod(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", "terminationGracePeriodSeconds: 9223372037"))
		h.Fake.SetDeaf("web-0")
		first := h.OnlyPod()
		if err := h.Delete(pods.Resource, "default", first.Name); err != nil {
			t.Fatal(err)
		}
		h.After(time.Hour)
		if p := h.OnlyPod(); p.UID != first.UID {
			t.Fatal("killed at once")
		}
		now := int64(0)
		if _, err := h.Write(cache.Write{Resource: pods.Resource, Namespace: "default", Name: first.Name, GracePeriodSeconds: &now}); err != nil {
			t.Fatal(err)
		}
		h.After(time.Minute)
		if h.OnlyPod().UID == first.UID {
			t.Error("cannot be hurried")
		}
	})
}
