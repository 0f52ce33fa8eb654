package host

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/priority"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// debugNode is what kubectl debug node/X asks for.
func debugNode(h *agenttest.Host, name string, policy corev1.RestartPolicy) error {
	h.T.Helper()
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default"},
		Spec: corev1.PodSpec{
			NodeName: h.Config.Node.Name, RestartPolicy: policy, HostNetwork: true, HostPID: true,
			Containers: []corev1.Container{{Name: "debugger", Image: "busybox:1"}},
		},
	}
	manifest.Default(p)
	_, err := h.Write(cache.Write{Resource: pods.Resource, Namespace: "default", Name: name, Object: p, Create: true})
	return err
}

// debugPod is what kubectl debug POD asks for.
func debugPod(h *agenttest.Host, p *corev1.Pod, container string) error {
	h.T.Helper()
	p = p.DeepCopy()
	p.Spec.EphemeralContainers = append(p.Spec.EphemeralContainers, corev1.EphemeralContainer{
		EphemeralContainerCommon: corev1.EphemeralContainerCommon{Name: container, Image: "busybox:1"},
	})
	manifest.Default(p)
	_, err := h.Write(cache.Write{Resource: pods.Resource, Namespace: p.Namespace, Name: p.Name, Object: p, UID: p.UID})
	return err
}

func podNamed(h *agenttest.Host, name string) *corev1.Pod {
	o, ok := h.Loop.Cache.Get(pods.Resource, "default", name)
	if !ok {
		return &corev1.Pod{}
	}
	return o.(*corev1.Pod)
}

// A pod that somebody has a host run ends for good, and is there until it is deleted, whatever happens to the agent.
func TestBarePod(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		if err := debugNode(h, "look", corev1.RestartPolicyNever); err != nil {
			t.Fatal(err)
		}
		if p := h.OnlyPod(); !agent.PodReady(p) || len(h.Running()) != 1 {
			t.Fatalf("%+v", p.Status)
		}
		if err := debugNode(h, "look", corev1.RestartPolicyNever); err == nil || !strings.Contains(err.Error(), "already exists") {
			t.Errorf("twice: %v", err)
		}
		h.Stop()
		h.Boot()
		if p := h.OnlyPod(); !agent.PodReady(p) || h.EventsOf("UnknownDaemonSet") != nil {
			t.Errorf("after a restart of the agent: %+v %q", p.Status, h.EventsOf("UnknownDaemonSet"))
		}
		h.Fake.Exit(h.Running()[0].ID, 3)
		for range 2 {
			h.After(time.Hour)
			if p := h.OnlyPod(); p.Status.Phase != corev1.PodFailed || len(h.Running()) != 0 {
				t.Errorf("%+v", p.Status)
			}
			h.Stop()
			h.Boot()
		}
		if err := h.Delete(pods.Resource, "default", "look"); err != nil {
			t.Fatal(err)
		}
		if h.After(time.Second); len(h.Pods()) != 0 || len(h.Fake.List()) != 0 {
			t.Errorf("left: %s, %d containers", agenttest.PodNames(h.Pods()), len(h.Fake.List()))
		}
	})
}

// When the host goes down, a pod that nobody makes anew does not vanish: it says what became of it.
func TestBarePodOfAHostThatGoesDown(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		for name, policy := range map[string]corev1.RestartPolicy{"once": corev1.RestartPolicyNever, "always": corev1.RestartPolicyAlways, "over": corev1.RestartPolicyNever} {
			if err := debugNode(h, name, policy); err != nil {
				t.Fatal(err)
			}
		}
		h.Fake.Exit(podNamed(h, "over").Status.ContainerStatuses[0].ContainerID[len("containerd://"):], 0)
		h.Quiet()
		h.Fake.SetDeaf("debugger-0")
		done := h.ShutDown()
		h.After(priority.ShutdownGrace - time.Second)
		if ended(done) || len(h.Running()) != 2 {
			t.Errorf("%d have their grace period", len(h.Running()))
		}
		if h.After(time.Second + 2*agent.ExitPollInterval); !ended(done) || len(h.Running()) != 0 {
			t.Errorf("it goes on, %d run", len(h.Running()))
		}
		h.Stop()
		h.Fake.Reboot()
		h.Boot()
		h.After(time.Minute)
		for _, name := range []string{"once", "always"} {
			if s := podNamed(h, name).Status; s.Phase != corev1.PodFailed || s.Reason != "Terminated" || !strings.Contains(s.Message, "node shutdown") {
				t.Errorf("%s: %+v", name, s)
			}
		}
		if s := podNamed(h, "over").Status; s.Phase != corev1.PodSucceeded || len(h.Running()) != 0 {
			t.Errorf("over: %+v", s)
		}
	})
}

// A host whose certificate nobody wants any more, or that leaves, runs no such pods either.
func TestBarePodOfAHostThatLeaves(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		if err := debugNode(h, "look", corev1.RestartPolicyNever); err != nil {
			t.Fatal(err)
		}
		_ = h.Do(func() error { h.Loop.Hosts.Leaving = true; h.Loop.Hosts.UpdateRemoved(); return nil })
		if h.After(time.Second); len(h.Pods()) != 0 || len(h.Running()) != 0 {
			t.Errorf("left: %s", agenttest.PodNames(h.Pods()))
		}
		if err := debugNode(h, "look", corev1.RestartPolicyNever); err == nil || !strings.Contains(err.Error(), "is leaving the fleet") {
			t.Errorf("another: %v", err)
		}
	})
}

func TestBarePodGoesWithItsNamespace(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply("apiVersion: v1\nkind: Namespace\nmetadata: {name: lab}")
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "look", Namespace: "lab"}}
		p.Spec.NodeName, p.Spec.Containers = "host-01", []corev1.Container{{Name: "look", Image: "busybox:1"}}
		if _, err := h.Write(cache.Write{Resource: pods.Resource, Namespace: "lab", Name: "look", Object: p, Create: true}); err != nil {
			t.Fatal(err)
		}
		if err := h.Delete(objects.Resources[manifest.KindNamespace], "", "lab"); err != nil {
			t.Fatal(err)
		}
		if h.After(time.Second); len(h.Pods()) != 0 || len(h.Running()) != 0 {
			t.Errorf("left: %s", agenttest.PodNames(h.Pods()))
		}
	})
}

// An ephemeral container is the pod's, not the DaemonSet's: it survives the agent, ends with the pod, and no other pod has one.
func TestEphemeralContainer(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		before := h.OnlyPod()
		if err := debugPod(h, before, "look"); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			p := h.OnlyPod()
			if s := p.Status.EphemeralContainerStatuses; p.UID != before.UID || len(s) != 1 || s[0].State.Running == nil || !agent.PodReady(p) || len(h.Running()) != 2 {
				t.Fatalf("%+v", p.Status)
			}
			h.Stop()
			h.Boot()
		}
		h.Apply(agenttest.WebOf("busybox:2", ""))
		h.After(time.Minute)
		if p := h.OnlyPod(); p.UID == before.UID || len(p.Spec.EphemeralContainers) != 0 || len(h.Running()) != 1 {
			t.Errorf("after an update: %+v", p.Spec)
		}
	})
}

// Every host shows what runs for somebody on another one, for as long as it is there.
func TestFleetShowsWhatIsLookedInto(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		one, two := f.Hosts[0], f.Hosts[1]
		one.Apply(agenttest.WebOf("busybox:1", ""))
		f.Within(10*time.Second, "web runs everywhere", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(2, 2) })
		})
		web := two.OwnPod()
		if err := debugPod(two.Host, web, "look"); err != nil {
			t.Fatal(err)
		}
		if err := debugNode(two.Host, "node-debugger", corev1.RestartPolicyNever); err != nil {
			t.Fatal(err)
		}
		f.Within(2*time.Second, "the other host shows both", func() bool {
			s := podNamed(one.Host, web.Name).Status.EphemeralContainerStatuses
			return len(s) == 1 && s[0].State.Running != nil && agent.PodReady(podNamed(one.Host, "node-debugger"))
		})
		two.Kill()
		f.Within(time.Minute, "the host is missed", func() bool { return !agent.PodReady(podNamed(one.Host, "node-debugger")) })
		if p := podNamed(one.Host, "node-debugger"); p.Status.Phase != corev1.PodRunning {
			t.Errorf("%+v", p.Status)
		}
		two.Boot()
		f.Within(time.Minute, "the host is back", func() bool { return agent.PodReady(podNamed(one.Host, "node-debugger")) })
		if err := two.Delete(pods.Resource, "default", "node-debugger"); err != nil {
			t.Fatal(err)
		}
		f.Within(2*time.Second, "it is gone everywhere", func() bool { return podNamed(one.Host, "node-debugger").Name == "" })
	})
}

// What somebody labels a pod with stays on it, is shown on every host, and takes it from no DaemonSet.
func TestLabelledPod(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		one, two := f.Hosts[0], f.Hosts[1]
		one.Apply(agenttest.WebOf("busybox:1", ""))
		f.Within(10*time.Second, "web runs everywhere", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(2, 2) })
		})
		web := two.OwnPod()
		label := func(key, value string) error {
			p := two.OwnPod().DeepCopy()
			metav1.SetMetaDataLabel(&p.ObjectMeta, key, value)
			metav1.SetMetaDataAnnotation(&p.ObjectMeta, "note", "b")
			_, err := two.Write(cache.Write{Resource: pods.Resource, Namespace: p.Namespace, Name: p.Name, Object: p, UID: p.UID})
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
			f.Within(time.Minute, "every host shows it", func() bool {
				return f.Everywhere(func(h *agenttest.FleetHost) bool {
					p := podNamed(h.Host, web.Name)
					return p.UID == web.UID && p.Labels["team"] == "a" && p.Annotations["note"] == "b" && p.Labels["app"] == "web"
				})
			})
			two.Kill()
			two.Boot()
		}
		one.Apply(agenttest.WebOf("busybox:2", ""))
		f.Within(time.Minute, "another one takes its place", func() bool { p := two.OwnPod(); return p.UID != web.UID && p.Labels["team"] == "" })
	})
}

func TestDebugContainerWithoutAVoucher(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		door, plain := f.Hosts[0], f.Add("plain", false)
		f.Within(time.Minute, "all are ready", f.AllReady)
		door.Apply(agenttest.LoginOf)
		for _, c := range []struct {
			name    string
			through *agenttest.FleetHost
			kind    types.PatchType
			dryRun  []string
		}{
			{"dry-run", door, types.StrategicMergePatchType, []string{metav1.DryRunAll}},
			{"whole-list", door, types.MergePatchType, nil},
			{"no-door", plain, types.StrategicMergePatchType, nil},
		} {
			p := unplacedPod(c.name)
			p.Spec.NodeName = "plain"
			mustCreatePod(f, podClient(f, door), p)
			patch := []byte(`{"spec": {"ephemeralContainers": [{"name": "debug", "image": "busybox:1", "envFrom": [{"secretRef": {"name": "login"}}]}]}}`)
			p, err := podClient(f, c.through).Patch(t.Context(), c.name, c.kind, patch, metav1.PatchOptions{DryRun: c.dryRun}, "ephemeralcontainers")
			f.Must(err)
			if plain.After(15 * time.Second); p.Annotations["voucher.picket.io/debug"] != "" || plain.HasSecret("login") {
				t.Errorf("%s: the host has a voucher or the Secret", c.name)
			}
		}
		if events := plain.EventsOf("ContentNotReceived"); len(events) != 2 {
			t.Errorf("got the events %q, want one for each container", events)
		}
	})
}
