package agenttest

import (
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/runtime"
)

// ExpectFailure waits until all hosts report a failure in a state, and checks that every view of it has a text.
func (f *Fleet) ExpectFailure(state, text string) *failure.Failure {
	f.T.Helper()
	f.Within(3*time.Minute, "all hosts report the state "+state, func() bool {
		return f.Everywhere(func(h *FleetHost) bool { return h.Why().Failure != nil && h.Why().Failure.State == state })
	})
	time.Sleep(time.Second)
	for _, h := range f.Up() {
		unescaped := strings.ReplaceAll(h.Scrape("picket_rollout_failure"), `\"`, `"`)
		views := map[string]string{"why": h.Why().Failure.String(), "status": "", "history": "", "metrics": unescaped}
		for _, p := range h.FleetStatus().Problems {
			views["status"] += p.Message
		}
		for _, r := range h.Loop.Cache.List(objects.ResourceRevisions, "default", nil, nil) {
			views["history"] += r.GetAnnotations()["kubernetes.io/change-cause"]
		}
		for name, view := range views {
			if !strings.Contains(view, text) {
				f.T.Fatalf("on %s, %s shows %q, want %q", h.Config.Node.Name, name, view, text)
			}
		}
	}
	return f.Hosts[0].Why().Failure
}

func (f *Fleet) ReportsNoFailure() bool {
	return f.Everywhere(func(h *FleetHost) bool {
		return h.Why().Failure == nil && report.ConditionOf(h.DaemonSet("web"), failure.ConditionFailed).Type == ""
	})
}

// CrashCanary lets each container of busybox:2 on the canary print a line and exit, until ok returns true.
func (f *LateFleet) CrashCanary(code int32, ok func() bool) {
	f.T.Helper()
	f.Until(15*time.Minute, "the crashes have an effect", func() bool {
		if f.Canary.Runs("busybox:2") {
			p := f.Canary.OwnPod()
			log := pod.LogPath(f.Canary.Config.Runtime.PodLogs, p, "web", int(p.Status.ContainerStatuses[0].RestartCount))
			f.Must(errors.Join(os.MkdirAll(filepath.Dir(log), 0o700), os.WriteFile(log, []byte("2000-01-01T00:00:00Z stderr F cannot parse\n"), 0o600)))
			f.Canary.Fake.Exit(f.Canary.Running()[0].ID, code)
		}
		return ok()
	})
}

// LateFault is how the containers of an image fail.
type LateFault struct {
	After   time.Duration
	ForGood bool   // after the first crash, each container exits at once
	Unready bool   // the readiness probe fails instead
	Only    string // the host; "" for all
}

// LateFleet has a door and two plain hosts. Its containers fail while a test waits with until or during.
type LateFleet struct {
	*Fleet
	Door, Canary *FleetHost
	Faults       map[string]LateFault // by image
	crashed      map[string]bool      // by host and image
	unready      sync.Map             // container IDs
}

const (
	LateRollback = `picket.io/on-failure: Rollback, picket.io/progress-deadline: "15"`
	LateHalt     = `picket.io/progress-deadline: "15"`
	LateHold     = `, picket.io/waves: "kubernetes.io/hostname=host-02", picket.io/wave-soak: Hold`
	LateSoak     = `, picket.io/waves: "kubernetes.io/hostname=host-02", picket.io/wave-soak: 10m`
)

// LateWeb is WebUpdating with a readiness probe.
func LateWeb(image, budget, annotations string) string {
	probe := "{name: web, readinessProbe: {exec: {command: [ready]}, periodSeconds: 2}, image:"
	return strings.Replace(WebUpdating(image, budget, annotations), "{name: web, image:", probe, 1)
}

// NewLateFleet adds two plain hosts to a fleet of one door.
func NewLateFleet(fleet *Fleet) *LateFleet {
	f := &LateFleet{Fleet: fleet, Door: fleet.Hosts[0], Canary: fleet.Add("host-02", false), Faults: map[string]LateFault{}, crashed: map[string]bool{}}
	f.Add("host-03", false)
	f.Within(time.Minute, "all hosts are ready", f.AllReady)
	for _, h := range f.Hosts {
		h.Fake.SetExec(func(id string, _ runtime.ExecConfig) (int, error) {
			if _, fails := f.unready.Load(id); fails {
				return 1, nil
			}
			return 0, nil
		})
	}
	f.RunWeb(3)
	return f
}

// WithLateFleet runs a test with a LateFleet.
func WithLateFleet(t *testing.T, test func(t *testing.T, f *LateFleet)) {
	WithFleet(t, 1, func(t *testing.T, fleet *Fleet) {
		test(t, NewLateFleet(fleet))
	})
}

func (f *LateFleet) Step() {
	time.Sleep(250 * time.Millisecond)
	for _, h := range f.Up() {
		for _, c := range h.Running() {
			fault, bad := f.Faults[path.Base(c.ImageRef)]
			switch key := h.Config.Node.Name + c.ImageRef; {
			case !bad, fault.Only != "" && fault.Only != h.Config.Node.Name, time.Since(c.StartedAt) < fault.After && !f.crashed[key]:
			case fault.Unready:
				f.unready.Store(c.ID, true)
			default:
				f.crashed[key] = fault.ForGood
				h.Fake.Exit(c.ID, 1)
			}
		}
	}
	synctest.Wait()
}

func (f *LateFleet) Until(limit time.Duration, what string, ok func() bool) {
	f.T.Helper()
	for end := time.Now().Add(limit); !ok(); f.Step() {
		if time.Now().After(end) {
			f.T.Fatalf("not within %s: %s%s", limit, what, f.Describe())
		}
	}
}

func (f *LateFleet) Describe() (text string) {
	for _, h := range f.Up() {
		text += fmt.Sprintf("\n%s: %s; %+v", h.Config.Node.Name, h.Own().Reason, h.Entries()[Web].Memory.Rollout.Watch)
	}
	return text
}

func (f *LateFleet) Wants(image string) func() bool {
	return func() bool { return f.Door.DaemonSet("web").Spec.Template.Spec.Containers[0].Image == image }
}

func (f *LateFleet) Completes(image string) {
	f.T.Helper()
	f.Until(4*time.Minute, "all hosts run "+image, func() bool {
		return f.Wants(image)() && f.Everywhere(func(h *FleetHost) bool { return h.Runs(image) && h.Own().Available }) && f.StatusesArrived()
	})
}

func (f *LateFleet) IsStuck() bool { return f.Canary.Own().Stuck }

func (f *LateFleet) Reboot(h *FleetHost) {
	h.Kill()
	h.Fake.Reboot()
	time.Sleep(30 * time.Second)
	h.Boot()
	h.After(time.Second)
}
