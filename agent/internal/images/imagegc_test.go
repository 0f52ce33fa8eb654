package images

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/runtime"
)

// Every five minutes, and when disk pressure begins, images are collected but those of the current and the previous revision of what
// is placed here, and of the pods that are here.
func TestImagesPinned(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		m := h.Agent().Metrics
		for _, image := range []string{"web:1", "web:2", "web:3"} {
			h.Apply(agenttest.WebOf(image, ""))
			h.After(time.Minute)
		}
		h.Apply(strings.ReplaceAll(agenttest.WebOf("away:1", "nodeSelector: {disktype: hdd}"), "web", "away"))
		h.Fake.Take()
		h.Fake.SetCollection(runtime.ImageCollection{Wanted: 10, Freed: 12, Removed: []string{"old:1", "old:2"}})
		h.After(agent.ImageGCInterval)
		if got := agenttest.Collections(h.Fake.Take()); !slices.Equal(got, []string{"web:2 web:2@sha256:1 web:3 web:3@sha256:1"}) {
			t.Errorf("%q", got)
		}
		if removed, freed := testutil.ToFloat64(m.ImagesRemoved), testutil.ToFloat64(m.ImageBytesFreed); removed != 2 || freed != 12 {
			t.Errorf("%v images, %v bytes", removed, freed)
		}
		// A pod that stays with an older revision keeps its image. That is also the last good revision, whose digest an undo needs.
		for _, image := range []string{"web:4", "web:5"} {
			h.Apply(strings.Replace(agenttest.WebOf(image, ""), "  selector:", "  updateStrategy: {type: OnDelete}\n  selector:", 1))
		}
		h.After(agent.ImageGCInterval)
		if got := agenttest.Collections(h.Fake.Take()); !slices.Equal(got, []string{"web:3 web:3@sha256:1 web:4 web:4@sha256:1 web:5 web:5@sha256:1"}) {
			t.Errorf("with OnDelete: %q", got)
		}
		h.Fake.SetDown(true)
		h.After(agent.ImageGCInterval)
		if got := agenttest.Collections(h.Fake.Take()); got != nil {
			t.Errorf("without containerd: %q", got)
		}
		h.Fake.SetDown(false)
		h.After(time.Second)
		h.Press(agenttest.FullDisk)
		if got := agenttest.Collections(h.Fake.Take()); len(got) != 1 {
			t.Errorf("under disk pressure: %q", got)
		}
		h.Press(agenttest.FullDisk)
		if got := agenttest.Collections(h.Fake.Take()); len(got) != 0 {
			t.Errorf("still under disk pressure: %q", got)
		}
	})
}

// Failures are told in the kubelet's words: once is no event, twice is one, too little freed is another.
func TestImageGCEvents(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Fake.SetFail("collect", errors.New("cannot remove image old:1: read-only file system"))
		h.After(agent.ImageGCInterval)
		if got := h.EventsOf("ImageGCFailed"); got != nil {
			t.Errorf("after the first failure: %q", got)
		}
		h.After(agent.ImageGCInterval)
		if got := h.EventsOf("ImageGCFailed"); len(got) != 1 || !strings.Contains(got[0], "read-only") {
			t.Errorf("after the second failure: %q", got)
		}
		h.ExpectCondition(condition.ImageGCFailed.Type, "read-only")
		h.Fake.SetFail("collect", nil)
		h.Fake.SetCollection(runtime.ImageCollection{Wanted: 100, Freed: 7, UsedPercent: 91, Capacity: 27 << 30})
		h.After(agent.ImageGCInterval)
		h.ExpectCondition(condition.ImageGCFailed.Type, "")
		want := "Insufficient free disk space on the node's image filesystem (91% of 27.0 GiB used). Failed to free sufficient space by deleting unused images (freed 7 bytes)."
		if got := h.EventsOf("FreeDiskSpaceFailed"); len(got) != 1 || !strings.HasPrefix(got[0], want) {
			t.Errorf("%q", got)
		}
	})
}
