package host

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/pki"
)

// hasGeneration reports whether a pod, its status and all its conditions are at a generation.
func hasGeneration(p *corev1.Pod, want int64) bool {
	return p.Generation == want && p.Status.ObservedGeneration == want && len(p.Status.Conditions) > 0 &&
		!slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool { return c.ObservedGeneration != want })
}

// All hosts show the same generation. Changes of the spec and the deletion increase it, and labels do not.
func TestPodGeneration(t *testing.T) {
	agenttest.WithClients(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		one, two := f.Hosts[0], f.Hosts[1]
		two.Fake.SetDeaf("web-0")
		one.Apply(agenttest.WebOf("busybox:1", ""))
		f.Within(10*time.Second, "web runs everywhere", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(2, 2) })
		})
		name, client := two.OwnPod().Name, f.Client(one, pki.Admin).CoreV1().Pods("default")
		expectGeneration := func(after string, want int64) {
			t.Helper()
			f.Within(20*time.Second, "the generation after "+after, func() bool {
				return f.Everywhere(func(h *agenttest.FleetHost) bool {
					p := podNamed(h.Host, name)
					return hasGeneration(p, want) && p.Status.ContainerStatuses[0].Resources != nil
				})
			})
		}
		expectGeneration("the creation", 1)

		p := podNamed(one.Host, name).DeepCopy()
		p.ResourceVersion, p.Labels["team"] = "", "a"
		if _, err := client.Update(t.Context(), p, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
		expectGeneration("a new label", 1)

		p.Spec.EphemeralContainers = []corev1.EphemeralContainer{{EphemeralContainerCommon: corev1.EphemeralContainerCommon{Name: "look", Image: "busybox:1"}}}
		for _, dryRun := range [][]string{{metav1.DryRunAll}, nil} {
			if got, err := client.UpdateEphemeralContainers(t.Context(), name, p, metav1.UpdateOptions{DryRun: dryRun}); err != nil || got.Generation != 2 {
				t.Fatalf("dry run %v: generation %d: %v", dryRun, got.Generation, err)
			}
		}
		expectGeneration("a new container", 2)
		two.Kill()
		two.Boot()
		expectGeneration("a restart", 2)

		if err := two.Delete(pods.Resource, "default", name); err != nil {
			t.Fatal(err)
		}
		expectGeneration("the deletion", 3)
	})
}

// The pod of an earlier release gets a generation, and keeps its container.
func TestRecordWithoutAGeneration(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		uid, id := h.OnlyPod().UID, h.Running()[0].ID
		if err := h.Do(func() error {
			set := h.Loop.LocalPods.Pods
			record := set.ByUID[uid].Record
			record.Pod = record.Pod.DeepCopy()
			record.Pod.Generation = 0
			return set.Records.Save(record, false)
		}); err != nil {
			t.Fatal(err)
		}
		h.Stop()
		h.Boot()
		if p := h.OnlyPod(); !hasGeneration(p, 1) || len(h.Running()) != 1 || h.Running()[0].ID != id {
			t.Errorf("generation %d, %+v", p.Generation, p.Status)
		}
	})
}

func TestDeadlineOfABarePod(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		for _, name := range []string{"slow", "done"} {
			p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default"}, Spec: corev1.PodSpec{
				NodeName: "host-01", RestartPolicy: corev1.RestartPolicyOnFailure, ActiveDeadlineSeconds: new(int64(62)),
				Containers: []corev1.Container{{Name: "task", Image: "busybox:1"}},
			}}
			manifest.Default(p)
			if _, err := h.Write(cache.Write{Resource: pods.Resource, Namespace: "default", Name: name, Object: p, Create: true}); err != nil {
				t.Fatal(err)
			}
		}
		h.Quiet()
		h.Fake.Exit(strings.TrimPrefix(podNamed(h, "done").Status.ContainerStatuses[0].ContainerID, "containerd://"), 0)
		if h.After(61 * time.Second); len(h.Running()) != 1 {
			t.Errorf("%d containers run before the deadline", len(h.Running()))
		}
		h.After(2 * time.Second)
		if events := h.EventsOf("DeadlineExceeded"); len(events) != 1 {
			t.Errorf("events: %q", events)
		}
		for range 2 {
			if s := podNamed(h, "slow").Status; s.Phase != corev1.PodFailed || s.Reason != "DeadlineExceeded" || len(h.Running()) != 0 {
				t.Errorf("slow: %+v", s)
			}
			if s := podNamed(h, "done").Status; s.Phase != corev1.PodSucceeded || s.Reason != "" {
				t.Errorf("done: %+v", s)
			}
			h.Stop()
			h.Fake.Reboot()
			h.Boot()
			h.After(time.Minute)
		}
	})
}

func TestDeadlineCanOnlyBeLowered(t *testing.T) {
	agenttest.WithClients(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		agenttest.NewRawClient(t, f).ExpectWarnings(http.MethodPost, "/api/v1/namespaces/default/pods",
			"{metadata: {name: a}, spec: {nodeName: host-02, containers: [{name: a, image: 'web:1'}]}}")
		client := f.Client(f.Hosts[0], pki.Admin).CoreV1().Pods("default")
		set := func(seconds *int64) error {
			p := podNamed(f.Hosts[0].Host, "a").DeepCopy()
			p.ResourceVersion, p.Spec.ActiveDeadlineSeconds = "", seconds
			_, err := client.Update(t.Context(), p, metav1.UpdateOptions{})
			return err
		}
		if err := set(new(int64(3600))); err != nil {
			t.Fatal(err)
		}
		for _, seconds := range []*int64{nil, new(int64(3601)), new(int64(-1))} {
			if err := set(seconds); !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), "spec.activeDeadlineSeconds") {
				t.Errorf("expected a rejection: %v", err)
			}
		}
		if err := set(new(int64(5))); err != nil {
			t.Fatal(err)
		}
		f.Within(10*time.Second, "the pod has failed", func() bool {
			p := podNamed(f.Hosts[0].Host, "a")
			return p.Status.Phase == corev1.PodFailed && p.Status.Reason == "DeadlineExceeded" && p.Generation == 3
		})
	})
}
