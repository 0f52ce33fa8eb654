package agent

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/internal/spec/priority"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// debugNode is what kubectl debug node/X asks for.
func (h *testHost) debugNode(name string, policy corev1.RestartPolicy) error {
	h.t.Helper()
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default"},
		Spec: corev1.PodSpec{
			NodeName: h.cfg.Node.Name, RestartPolicy: policy, HostNetwork: true, HostPID: true,
			Containers: []corev1.Container{{Name: "debugger", Image: "busybox:1"}},
		},
	}
	manifest.Default(p)
	_, err := h.write(api.Write{Resource: pods.Resource, Namespace: "default", Name: name, Object: p, Create: true})
	return err
}

// debugPod is what kubectl debug POD asks for.
func (h *testHost) debugPod(p *corev1.Pod, container string) error {
	h.t.Helper()
	p = p.DeepCopy()
	p.Spec.EphemeralContainers = append(p.Spec.EphemeralContainers, corev1.EphemeralContainer{
		EphemeralContainerCommon: corev1.EphemeralContainerCommon{Name: container, Image: "busybox:1"},
	})
	manifest.Default(p)
	_, err := h.write(api.Write{Resource: pods.Resource, Namespace: p.Namespace, Name: p.Name, Object: p, UID: p.UID})
	return err
}

func (h *testHost) podNamed(name string) *corev1.Pod {
	o, ok := h.loop.Cache.Get(pods.Resource, "default", name)
	if !ok {
		return &corev1.Pod{}
	}
	return o.(*corev1.Pod)
}

// A pod that somebody has a host run ends for good, and is there until it is deleted, whatever happens to the agent.
func TestBarePod(t *testing.T) {
	longtest.SkipIfShort(t)
	withHost(t, func(t *testing.T, h *testHost) {
		if err := h.debugNode("look", corev1.RestartPolicyNever); err != nil {
			t.Fatal(err)
		}
		if p := h.onlyPod(); !podReady(p) || len(h.running()) != 1 {
			t.Fatalf("%+v", p.Status)
		}
		if err := h.debugNode("look", corev1.RestartPolicyNever); err == nil || !strings.Contains(err.Error(), "already exists") {
			t.Errorf("twice: %v", err)
		}
		h.stop()
		h.boot()
		if p := h.onlyPod(); !podReady(p) || h.eventsOf("UnknownDaemonSet") != nil {
			t.Errorf("after a restart of the agent: %+v %q", p.Status, h.eventsOf("UnknownDaemonSet"))
		}
		h.fake.Exit(h.running()[0].ID, 3)
		for range 2 {
			h.after(time.Hour)
			if p := h.onlyPod(); p.Status.Phase != corev1.PodFailed || len(h.running()) != 0 {
				t.Errorf("%+v", p.Status)
			}
			h.stop()
			h.boot()
		}
		if err := h.delete(pods.Resource, "default", "look"); err != nil {
			t.Fatal(err)
		}
		if h.after(time.Second); len(h.pods()) != 0 || len(h.fake.List()) != 0 {
			t.Errorf("left: %s, %d containers", names(h.pods()), len(h.fake.List()))
		}
	})
}

// When the host goes down, a pod that nobody makes anew does not vanish: it says what became of it.
func TestBarePodOfAHostThatGoesDown(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		for name, policy := range map[string]corev1.RestartPolicy{"once": corev1.RestartPolicyNever, "always": corev1.RestartPolicyAlways, "over": corev1.RestartPolicyNever} {
			if err := h.debugNode(name, policy); err != nil {
				t.Fatal(err)
			}
		}
		h.fake.Exit(h.podNamed("over").Status.ContainerStatuses[0].ContainerID[len("containerd://"):], 0)
		h.quiet()
		h.fake.SetDeaf("debugger-0")
		done := h.shutDown()
		h.after(priority.ShutdownGrace - time.Second)
		if ended(done) || len(h.running()) != 2 {
			t.Errorf("%d have their grace period", len(h.running()))
		}
		if h.after(time.Second + 2*exitPollInterval); !ended(done) || len(h.running()) != 0 {
			t.Errorf("it goes on, %d run", len(h.running()))
		}
		h.stop()
		h.fake.Reboot()
		h.boot()
		h.after(time.Minute)
		for _, name := range []string{"once", "always"} {
			if s := h.podNamed(name).Status; s.Phase != corev1.PodFailed || s.Reason != "Terminated" || !strings.Contains(s.Message, "node shutdown") {
				t.Errorf("%s: %+v", name, s)
			}
		}
		if s := h.podNamed("over").Status; s.Phase != corev1.PodSucceeded || len(h.running()) != 0 {
			t.Errorf("over: %+v", s)
		}
	})
}

// A host whose certificate nobody wants any more, or that leaves, runs no such pods either.
func TestBarePodOfAHostThatLeaves(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		if err := h.debugNode("look", corev1.RestartPolicyNever); err != nil {
			t.Fatal(err)
		}
		_ = h.do(func() error { h.loop.hosts.Leaving = true; h.loop.hosts.UpdateRemoved(); return nil })
		if h.after(time.Second); len(h.pods()) != 0 || len(h.running()) != 0 {
			t.Errorf("left: %s", names(h.pods()))
		}
		if err := h.debugNode("look", corev1.RestartPolicyNever); err == nil || !strings.Contains(err.Error(), "is leaving the fleet") {
			t.Errorf("another: %v", err)
		}
	})
}

func TestBarePodGoesWithItsNamespace(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply("apiVersion: v1\nkind: Namespace\nmetadata: {name: lab}")
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "look", Namespace: "lab"}}
		p.Spec.NodeName, p.Spec.Containers = "host-01", []corev1.Container{{Name: "look", Image: "busybox:1"}}
		if _, err := h.write(api.Write{Resource: pods.Resource, Namespace: "lab", Name: "look", Object: p, Create: true}); err != nil {
			t.Fatal(err)
		}
		if err := h.delete(objects.Resources[manifest.KindNamespace], "", "lab"); err != nil {
			t.Fatal(err)
		}
		if h.after(time.Second); len(h.pods()) != 0 || len(h.running()) != 0 {
			t.Errorf("left: %s", names(h.pods()))
		}
	})
}

// An ephemeral container is the pod's, not the DaemonSet's: it survives the agent, ends with the pod, and no other pod has one.
func TestEphemeralContainer(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply(webOf("busybox:1", ""))
		before := h.onlyPod()
		if err := h.debugPod(before, "look"); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			p := h.onlyPod()
			if s := p.Status.EphemeralContainerStatuses; p.UID != before.UID || len(s) != 1 || s[0].State.Running == nil || !podReady(p) || len(h.running()) != 2 {
				t.Fatalf("%+v", p.Status)
			}
			h.stop()
			h.boot()
		}
		h.apply(webOf("busybox:2", ""))
		h.after(time.Minute)
		if p := h.onlyPod(); p.UID == before.UID || len(p.Spec.EphemeralContainers) != 0 || len(h.running()) != 1 {
			t.Errorf("after an update: %+v", p.Spec)
		}
	})
}

// Every host shows what runs for somebody on another one, for as long as it is there.
func TestFleetShowsWhatIsLookedInto(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		one, two := f.hosts[0], f.hosts[1]
		one.apply(webOf("busybox:1", ""))
		f.within(10*time.Second, "web runs everywhere", func() bool {
			return f.everywhere(func(h *fleetHost) bool { return h.webReady(2, 2) })
		})
		web := two.ownPod()
		if err := two.debugPod(web, "look"); err != nil {
			t.Fatal(err)
		}
		if err := two.debugNode("node-debugger", corev1.RestartPolicyNever); err != nil {
			t.Fatal(err)
		}
		f.within(2*time.Second, "the other host shows both", func() bool {
			s := one.podNamed(web.Name).Status.EphemeralContainerStatuses
			return len(s) == 1 && s[0].State.Running != nil && podReady(one.podNamed("node-debugger"))
		})
		two.kill()
		f.within(time.Minute, "the host is missed", func() bool { return !podReady(one.podNamed("node-debugger")) })
		if p := one.podNamed("node-debugger"); p.Status.Phase != corev1.PodRunning {
			t.Errorf("%+v", p.Status)
		}
		two.boot()
		f.within(time.Minute, "the host is back", func() bool { return podReady(one.podNamed("node-debugger")) })
		if err := two.delete(pods.Resource, "default", "node-debugger"); err != nil {
			t.Fatal(err)
		}
		f.within(2*time.Second, "it is gone everywhere", func() bool { return one.podNamed("node-debugger").Name == "" })
	})
}

// What somebody labels a pod with stays on it, is shown on every host, and takes it from no DaemonSet.
func TestLabelledPod(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		one, two := f.hosts[0], f.hosts[1]
		one.apply(webOf("busybox:1", ""))
		f.within(10*time.Second, "web runs everywhere", func() bool {
			return f.everywhere(func(h *fleetHost) bool { return h.webReady(2, 2) })
		})
		web := two.ownPod()
		label := func(key, value string) error {
			p := two.ownPod().DeepCopy()
			metav1.SetMetaDataLabel(&p.ObjectMeta, key, value)
			metav1.SetMetaDataAnnotation(&p.ObjectMeta, "note", "b")
			_, err := two.write(api.Write{Resource: pods.Resource, Namespace: p.Namespace, Name: p.Name, Object: p, UID: p.UID})
			return err
		}
		if err := label("team", "a"); err != nil {
			t.Fatal(err)
		}
		for key, want := range map[string]string{
			"app": "DaemonSet web selects its pods by app=web", appsv1.ControllerRevisionHashLabelKey: "identifies the pod's revision",
		} {
			if err := label(key, "other"); !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v", key, err)
			}
		}
		for range 2 {
			f.within(time.Minute, "every host shows it", func() bool {
				return f.everywhere(func(h *fleetHost) bool {
					p := h.podNamed(web.Name)
					return p.UID == web.UID && p.Labels["team"] == "a" && p.Annotations["note"] == "b" && p.Labels["app"] == "web"
				})
			})
			two.kill()
			two.boot()
		}
		one.apply(webOf("busybox:2", ""))
		f.within(time.Minute, "another one takes its place", func() bool { p := two.ownPod(); return p.UID != web.UID && p.Labels["team"] == "" })
	})
}

func TestDebugContainerWithoutAVoucher(t *testing.T) {
	withGuardedFleet(t, 1, func(t *testing.T, f *testFleet) {
		door, plain := f.hosts[0], f.add("plain", false)
		f.within(time.Minute, "all are ready", f.allReady)
		door.apply(loginOf)
		for _, c := range []struct {
			name    string
			through *fleetHost
			kind    types.PatchType
			dryRun  []string
		}{
			{"dry-run", door, types.StrategicMergePatchType, []string{metav1.DryRunAll}},
			{"whole-list", door, types.MergePatchType, nil},
			{"no-door", plain, types.StrategicMergePatchType, nil},
		} {
			p := unplacedPod(c.name)
			p.Spec.NodeName = "plain"
			f.mustCreatePod(f.podClient(door), p)
			patch := []byte(`{"spec": {"ephemeralContainers": [{"name": "debug", "image": "busybox:1", "envFrom": [{"secretRef": {"name": "login"}}]}]}}`)
			p, err := f.podClient(c.through).Patch(t.Context(), c.name, c.kind, patch, metav1.PatchOptions{DryRun: c.dryRun}, "ephemeralcontainers")
			f.must(err)
			if plain.after(15 * time.Second); p.Annotations["voucher.picket.io/debug"] != "" || plain.hasSecret("login") {
				t.Errorf("%s: the host has a voucher or the Secret", c.name)
			}
		}
		if events := plain.eventsOf("ContentNotReceived"); len(events) != 2 {
			t.Errorf("got the events %q, want one for each container", events)
		}
	})
}
