package agenttest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/workload/rollout"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/runtime"
)

const (
	ProtectOn  = `protect: "true"`
	ProtectOff = `protect: "false"`
)

// DefaultsOf returns the manifest of the fleet's defaults, followed by a document separator.
func DefaultsOf(data string) string {
	return "{apiVersion: v1, kind: ConfigMap, metadata: {name: picket-defaults, namespace: kube-system}, data: {" + data + "}}\n---\n"
}

// WebWithSpec returns a manifest of web. In withBadImage, a pod fails with the image busybox:none, or with a container named bad.
func WebWithSpec(onFailure, spec string) string {
	spec = strings.Replace(spec, "name: bad,", "name: bad, readinessProbe: {exec: {command: [check]}, periodSeconds: 1},", 1)
	return `{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: web, annotations: {picket.io/progress-deadline: "15", picket.io/on-failure: ` + onFailure +
		`}}, spec: {selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, spec: {hostNetwork: true, ` + spec + "}}}}\n"
}

func (h *FleetHost) ProbesExitWith(code int) {
	h.Fake.SetExec(func(string, runtime.ExecConfig) (int, error) { return code, nil })
}

// WebRollingBack is the DaemonSet web with rollbacks, and with variables from Settings.
func WebRollingBack(container, image string) string {
	return WebWithSpec("Rollback", fmt.Sprintf(`containers: [{name: %s, image: %q, envFrom: [{configMapRef: {name: settings}}]}]`, container, image))
}

func (h *FleetHost) Why() *whyinfo.Why {
	h.T.Helper()
	why, err := (&agent.Backend{Loop: h.Loop}).Why(h.T.Context(), Web)
	if err != nil {
		h.T.Fatal(err)
	}
	return why
}

// Web is the name of the DaemonSet of WebOf.
var Web = types.NamespacedName{Namespace: "default", Name: "web"}

// Own is this host's word on web.
func (h *FleetHost) Own() (s daemonset.Status) {
	h.T.Helper()
	err := h.Do(func() error {
		if d := h.Loop.Specs.Entries[Web]; d != nil {
			s = d.OwnStatus
		}
		return nil
	})
	if err != nil {
		h.T.Fatal(err)
	}
	return s
}

// Updating are the hosts that are in their turn.
func (f *Fleet) Updating() []string {
	var list []string
	for _, h := range f.Up() {
		if h.Own().Updating {
			list = append(list, h.Config.Node.Name)
		}
	}
	return list
}

// Runs says whether a host runs an image, alone.
func (h *FleetHost) Runs(image string) bool {
	list := h.Running()
	return len(list) == 1 && strings.HasSuffix(list[0].ImageRef, "/"+image)
}

// RollsOut waits until an image runs on all hosts that are up, and sees to it that never more than budget are in their turn. It
// returns how long it took, and in what order they came.
func (f *Fleet) RollsOut(limit time.Duration, image string, budget int) (time.Duration, []string) {
	f.T.Helper()
	var order []string
	began := time.Now()
	for ; ; time.Sleep(20 * time.Millisecond) {
		now := f.Updating()
		if len(now) > budget {
			f.T.Fatalf("%v update at a time", now)
		}
		for _, name := range now {
			if !slices.Contains(order, name) {
				order = append(order, name)
			}
		}
		if len(now) == 0 && f.Everywhere(func(h *FleetHost) bool { return h.Runs(image) && h.Own().Available }) && f.StatusesArrived() {
			return time.Since(began), order
		}
		if time.Since(began) > limit {
			f.T.Fatalf("%s does not run everywhere after %s:%s", image, limit, f.WhyNot(image))
		}
	}
}

// WhyNot is what hosts that do not run an image say.
func (f *Fleet) WhyNot(image string) (text string) {
	for _, h := range f.Up() {
		if own := h.Own(); !h.Runs(image) || !own.Available || own.Updating {
			text += fmt.Sprintf("\n%s: view %x updating %t: %s", h.Config.Node.Name, own.View[:4], own.Updating, own.Reason)
		}
	}
	return text + f.disagreement()
}

// disagreement is what a host knows that the first does not, or the other way round.
func (f *Fleet) disagreement() (text string) {
	synctest.Wait() // the loops rest
	up := f.Up()
	common := func(h *FleetHost) daemonset.Common {
		return h.Entries()[types.NamespacedName{Namespace: "default", Name: "web"}].Common
	}
	first := common(up[0])
	for _, h := range up[1:] {
		c := common(h)
		if c.Digest() == first.Digest() {
			continue
		}
		text += fmt.Sprintf("\n%s: generation %d, hash %x, exclusions %v; %s: %d, %x, %v", h.Config.Node.Name, c.Generation, c.Hash[:4], c.Exclusions,
			up[0].Config.Node.Name, first.Generation, first.Hash[:4], first.Exclusions)
		for node, e := range c.Roster {
			if e != first.Roster[node] {
				text += fmt.Sprintf("; %s %v, not %v", node, e, first.Roster[node])
			}
		}
	}
	return text
}

// WebUpdating is web with what an update goes by.
func WebUpdating(image string, maxUnavailable, annotations string) string {
	text := strings.Replace(WebOf(image, ""), "metadata: {name: web}", "metadata: {name: web, annotations: {"+annotations+"}}", 1)
	return strings.Replace(text, "spec:\n", "spec:\n  updateStrategy: {rollingUpdate: {maxUnavailable: "+maxUnavailable+"}}\n", 1)
}

func (f *Fleet) RunWeb(n int32) {
	f.T.Helper()
	f.Hosts[0].Apply(WebOf("busybox:1", ""))
	f.Within(20*time.Second, "web runs and is shown everywhere", func() bool {
		return f.Everywhere(func(h *FleetHost) bool { return h.WebReady(n, n) })
	})
}

// Settings is a ConfigMap, WebWithSettings web that a change of it restarts.
func Settings(value string) string {
	return fmt.Sprintf("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: settings}\ndata: {a: %q}\n", value)
}

// WebWithSettings is WebUpdating with variables from Settings, whose changes restart the pods.
func WebWithSettings(image, annotations string) string {
	return strings.Replace(WebUpdating(image, "1", `picket.io/restart-on-config: "true"`+annotations), `image: "`+image+`"}`,
		`image: "`+image+`", envFrom: [{configMapRef: {name: settings}}]}`, 1)
}

// WebLikeDocker is WebOf with Docker's defaults. annotations are further ones of the pod template.
func WebLikeDocker(image, annotations string) string {
	return strings.Replace(WebOf(image, ""), "{labels: {app: web}}", "{labels: {app: web}, annotations: {picket.io/runs-like: Docker, "+annotations+"}}", 1)
}

// PausedWeb is WebOf, paused: it is left to the test when a pod is replaced.
func PausedWeb(image string) string {
	return strings.Replace(WebOf(image, ""), "{name: web}", `{name: web, annotations: {picket.io/paused: "true"}}`, 1)
}

// Act has the loop carry out what the planner could have said about DaemonSet web.
func (h *Host) Act(actions ...daemonset.Action) {
	h.T.Helper()
	if err := h.Do(func() error {
		for _, a := range actions {
			// A test may ask for an action that fails, and then checks the pods.
			_ = h.Loop.Rollout.ExecuteAction(context.Background(), Web, h.Loop.Specs.Entries[Web], a, rollout.StopAlone, h.Loop.Now())
		}
		return nil
	}); err != nil {
		h.T.Fatal(err)
	}
}

// Observed is what the planner is told of DaemonSet web.
func (h *Host) Observed() (o daemonset.Observed) {
	h.T.Helper()
	if err := h.Do(func() error {
		o = h.Loop.LocalPods.Pods.Observed(Web)
		return nil
	}); err != nil {
		h.T.Fatal(err)
	}
	return o
}

func (h *Host) OnlyWarm() daemonset.Warm {
	h.T.Helper()
	warm := h.Observed().Warm
	if len(warm) != 1 {
		h.T.Fatalf("warm pods: %+v", warm)
	}
	return warm[0]
}

// Waved has host-03 as the canary and host-05 and host-01 next; host-02 and host-04 are the rest.
const Waved = `picket.io/waves: "kubernetes.io/hostname=host-03; kubernetes.io/hostname in (host-05, host-01)"`

// Promote ends the open wave.
func (h *FleetHost) Promote(all bool) (string, error) { return h.PromoteIf(api.Promotion{All: all}) }

func (h *FleetHost) PromoteIf(p api.Promotion) (string, error) {
	return (&agent.Backend{Loop: h.Loop}).Promote(h.T.Context(), Web, p, "ana")
}

// WindowIn returns a daily window that opens at a full minute, at least a delay from now, and its opening.
func WindowIn(delay, length time.Duration) (text string, opens time.Time) {
	opens = time.Now().Add(delay + time.Minute).Truncate(time.Minute).UTC()
	return opens.Format("15:04-") + opens.Add(length).Format("15:04 UTC"), opens
}
