package agenttest

import (
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/runtime/runtimetest"
)

// Imports brings an archive to a host as `picket image import` does, and returns the answer.
func (h *FleetHost) Imports(ref, version string) string {
	h.T.Helper()
	done, err := (&agent.Backend{Loop: h.Loop, Runtime: h.Fake}).ImportImages(h.T.Context(), strings.NewReader(ref+" "+version), 0, "ana")
	if err != nil || len(done) != 1 {
		h.T.Fatal(done, err)
	}
	return done[0]
}

// Collections returns, for each removal of unused images among the calls of a containerd, the images that it had to keep.
func Collections(calls []string) (list []string) {
	for _, c := range calls {
		if rest, ok := strings.CutPrefix(c, "collect images but "); ok {
			list = append(list, rest)
		}
	}
	return list
}

// RolledOut reports whether `kubectl rollout status` exits 0 on a host.
func (h *FleetHost) RolledOut() bool {
	ds := h.DaemonSet("web")
	s := ds.Status
	return s.ObservedGeneration >= ds.Generation && s.UpdatedNumberScheduled >= s.DesiredNumberScheduled && s.NumberAvailable >= s.DesiredNumberScheduled
}

// FleetStatus returns what `picket status` reports of the DaemonSet web on a host.
func (h *FleetHost) FleetStatus() *report.Status {
	h.T.Helper()
	ds := h.DaemonSet("web")
	var why *whyinfo.Why
	if !report.IsSettled(ds) {
		var err error
		why, err = (&agent.Backend{Loop: h.Loop}).Why(h.T.Context(), Web)
		if err != nil {
			h.T.Fatal(err)
		}
	}
	return report.Build(report.Input{DaemonSets: []report.DaemonSet{{DaemonSet: ds, Why: why}}})
}

// ContainerIDs returns the containers that run in the fleet.
func (f *Fleet) ContainerIDs() (ids []string) {
	for _, h := range f.Up() {
		for _, c := range h.Running() {
			ids = append(ids, c.ID)
		}
	}
	return ids
}

// WithTags runs f with a new fleet whose hosts pull from one registry.
func WithTags(t *testing.T, n int, f func(t *testing.T, f *Fleet, tags *runtimetest.Tags)) {
	t.Helper()
	WithFleet(t, n, func(t *testing.T, fleet *Fleet) {
		tags := &runtimetest.Tags{}
		for _, h := range fleet.Hosts {
			h.Fake.UseTags(tags)
		}
		f(t, fleet, tags)
	})
}

// RunsDigest reports whether the one container that runs on a host has the image with a digest.
func (h *FleetHost) RunsDigest(digest string) bool {
	list := h.Running()
	return len(list) == 1 && strings.HasSuffix(list[0].ImageRef, "@"+digest)
}

// AllRun waits until all hosts run the image with a digest, and are done with it.
func (f *Fleet) AllRun(digest string) time.Duration {
	f.T.Helper()
	return f.Within(time.Minute, "all run "+digest, func() bool {
		return f.Everywhere(func(h *FleetHost) bool { return h.RunsDigest(digest) && h.Own().Available }) && f.StatusesArrived()
	})
}

const Latest = "busybox:latest"

// Restarted is the DaemonSet as `kubectl rollout restart` leaves it.
func Restarted(image, at string) string {
	return strings.Replace(WebOf(image, ""), "metadata: {labels: {app: web}}", `metadata: {labels: {app: web}, annotations: {"kubectl.kubernetes.io/restartedAt": "`+at+`"}}`, 1)
}
