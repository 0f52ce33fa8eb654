package workload

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/hostlabels"
	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/runtime"
)

var gpuOverride = agenttest.OverrideOf("gpu=true", "image: cuda:1")

// expectContainer checks the only running container, and returns it.
func expectContainer(h *agenttest.Host, when, image string, env ...string) runtime.ContainerStatus {
	h.T.Helper()
	list := h.Running()
	if len(list) != 1 || !strings.HasSuffix(list[0].ImageRef, "/"+image) {
		h.T.Fatalf("%s: want %s, got %+v", when, image, list)
	}
	for _, want := range env {
		if got := h.Fake.Config(list[0].ID).Env; !slices.Contains(got, want) {
			h.T.Errorf("%s: no %.40q in %.40q", when, want, got)
		}
	}
	return list[0]
}

func TestPodKeepsItsOrigin(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		uplink := "e" + strings.Repeat("ü", 5000) // needs several labels in containerd
		if err := h.ChangeNode(func(n *corev1.Node) { n.Annotations["uplink"] = uplink }); err != nil {
			t.Fatal(err)
		}
		h.LabelNode(map[string]string{"gpu": "true", "rack": "r1", corev1.LabelTopologyZone: "z1"})
		h.Apply(agenttest.VariedWeb("busybox:1", "", gpuOverride))
		h.After(time.Minute)
		first := expectContainer(h, "at first", "cuda:1", "PLACE=z1/r1", "UPLINK="+uplink)
		for key, value := range first.Labels {
			if len(key)+len(value) > 4096 || strings.ToValidUTF8(value, "") != value {
				t.Errorf("containerd would reject the label %s", key)
			}
		}
		uid := h.OnlyPod().UID
		h.LabelNode(map[string]string{"gpu": "false", "rack": "r2", corev1.LabelTopologyZone: "z2"})
		for _, step := range []struct {
			name string
			do   func()
		}{
			{"new labels", func() {}},
			{"an agent restart", func() { h.Stop(); h.Boot() }},
			{"the loss of its record", func() {
				h.Stop()
				if err := os.Remove(filepath.Join(agent.DataDir(h.Config.DataDir).PodsDir(), string(uid)+".json")); err != nil {
					t.Fatal(err)
				}
				h.Boot()
			}},
			{"a power loss", func() { h.Stop(); h.Fake.Reboot(); h.Boot() }},
		} {
			step.do()
			h.After(time.Minute)
			h.Fake.Exit(expectContainer(h, "after "+step.name, "cuda:1").ID, 1)
			h.After(10 * time.Minute)
			expectContainer(h, "restarted after "+step.name, "cuda:1", "PLACE=z1/r1", "UPLINK="+uplink)
			p, s := h.OnlyPod(), h.Entries()[agenttest.Web].OwnStatus
			if p.UID != uid || p.Annotations[daemonset.AnnotationOverride] != "1" || s.Override != 1 || !s.LabelsChanged {
				t.Errorf("after %s: pod %s, status %+v", step.name, p.Name, s)
			}
		}
		if err := h.Delete(pods.Resource, "default", h.OnlyPod().Name); err != nil {
			t.Fatal(err)
		}
		h.After(time.Minute)
		expectContainer(h, "in a new pod", "busybox:1", "PLACE=z2/r2")
		if s := h.Entries()[agenttest.Web].OwnStatus; s.Override != 0 || s.LabelsChanged || len(h.EventsOf("NodeKeyMissing")) > 0 {
			t.Errorf("the new pod has the status %+v", s)
		}
	})
}

func TestMissingKeyOfNodeIsReported(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.LabelNode(map[string]string{"rack": "r1"})
		h.Apply(agenttest.VariedWeb("busybox:1", ""))
		h.After(time.Minute)
		got := h.EventsOf("NodeKeyMissing")
		if len(got) != 1 || !strings.Contains(got[0], ": uplink.") || h.OnlyPod().Annotations[daemonset.AnnotationNotOnNode] != "uplink" {
			t.Errorf("events %q, annotations %v", got, h.OnlyPod().Annotations)
		}
		if err := h.ChangeNode(func(n *corev1.Node) { n.Annotations["uplink"] = "eth1" }); err != nil {
			t.Fatal(err)
		}
		if !h.Entries()[agenttest.Web].OwnStatus.LabelsChanged {
			t.Error("the status does not report the new annotation")
		}
	})
}

func TestAllNewPodsGetZoneAndRegion(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.LabelNode(map[string]string{corev1.LabelTopologyZone: "z1", corev1.LabelTopologyRegion: "north", "rack": "r1"})
		h.Apply(agenttest.WebOf("busybox:1", ""))
		bare := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "bare", Namespace: "default"}, Spec: corev1.PodSpec{
			NodeName: "host-01", HostNetwork: true, Containers: []corev1.Container{{Name: "look", Image: "busybox:1"}},
		}}
		if _, err := h.Write(cache.Write{Resource: pods.Resource, Namespace: "default", Name: "bare", Object: bare, Create: true}); err != nil {
			t.Fatal(err)
		}
		h.LabelNode(map[string]string{corev1.LabelTopologyZone: "z2"})
		for _, p := range h.Pods() {
			if p.Labels[corev1.LabelTopologyZone] != "z1" || p.Labels[corev1.LabelTopologyRegion] != "north" || p.Labels["rack"] != "" || len(p.Annotations) > 0 {
				t.Errorf("pod %s: labels %v, annotations %v", p.Name, p.Labels, p.Annotations)
			}
		}
		if len(h.Pods()) != 2 || h.Entries()[agenttest.Web].OwnStatus.LabelsChanged {
			t.Errorf("pods %s, status %+v", agenttest.PodNames(h.Pods()), h.Entries()[agenttest.Web].OwnStatus)
		}
	})
}

func TestPreparedPodFollowsTheLabels(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.VariedWeb("busybox:1", "", gpuOverride))
		h.After(time.Minute)
		h.Fake.SetDeaf(h.Running()[0].ID) // the next pod stays prepared for the grace period
		h.Apply(agenttest.VariedWeb("busybox:2", "", gpuOverride))
		h.After(5 * time.Second)
		outdated := h.OnlyWarm()
		h.LabelNode(map[string]string{"gpu": "true", "rack": "r1"})
		h.After(2 * time.Minute)
		expectContainer(h, "after the update", "cuda:1", "RACK=r1")
		if string(h.OnlyPod().UID) == outdated.UID {
			t.Error("the outdated pod was started")
		}
	})
}

// The API lets operators write the labels and annotations of Nodes, pods and DaemonSets.
func TestLabelsAndAnnotationsOnlyChooseAnOverride(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.VariedWeb("busybox:1", "", gpuOverride))
		h.After(time.Minute)
		want := h.OnlyPod().Spec
		forged := map[string]string{
			overrides.Annotation: "[" + agenttest.OverrideOf("disktype", "image: other") + "]", overrides.AnnotationFromNode: "note", "note": "x",
			daemonset.AnnotationOverride: "1", daemonset.AnnotationCopied: `{"labels":{"rack":"forged"}}`,
			corev1.DeprecatedAppArmorBetaContainerAnnotationKeyPrefix + "web": "unconfined",
		}
		if err := h.ChangeNode(func(n *corev1.Node) { maps.Copy(n.Annotations, forged) }); err != nil {
			t.Fatal(err)
		}
		ds := h.DaemonSet("web").DeepCopy()
		ds.Annotations, ds.Status = labels.Merge(ds.Annotations, forged), appsv1.DaemonSetStatus{}
		if _, err := h.Write(cache.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Object: ds}); err != nil {
			t.Fatal(err)
		}
		for _, key := range []string{daemonset.AnnotationOverride, daemonset.AnnotationCopied, overrides.Annotation} {
			p := h.OnlyPod().DeepCopy()
			p.Annotations[key] = forged[key]
			_, err := h.Write(cache.Write{Resource: pods.Resource, Namespace: "default", Name: p.Name, Object: p})
			if apierrors.IsInvalid(err) != (key == daemonset.AnnotationOverride) {
				t.Errorf("annotating the pod with %s: %v", key, err)
			}
		}
		h.Fake.Exit(h.Running()[0].ID, 1)
		h.After(time.Minute)
		h.Stop()
		if err := os.Remove(filepath.Join(agent.DataDir(h.Config.DataDir).PodsDir(), string(h.OnlyPod().UID)+".json")); err != nil {
			t.Fatal(err)
		}
		h.Boot()
		for _, which := range []string{"the rebuilt pod", "a new pod"} {
			h.After(time.Minute)
			expectContainer(h, which, "busybox:1", "RACK=")
			if p := h.OnlyPod(); p.Spec.String() != want.String() || len(p.Annotations) != 2 || p.Labels["rack"] != "" {
				t.Errorf("%s has changed: %+v", which, p)
			}
			if err := h.Delete(pods.Resource, "default", h.OnlyPod().Name); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func labelHost(f *agenttest.Fleet, name, key, value string) {
	f.T.Helper()
	if err := f.Hosts[0].ChangeNodeOf(name, func(n *corev1.Node) { n.Labels[key] = value }); err != nil {
		f.T.Fatal(err)
	}
	f.Within(time.Minute, "the label has arrived", func() bool {
		return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.Loop.NodeObject(name).Labels[key] == value })
	})
}

func awaitWeb(f *agenttest.Fleet, what string, also func() bool) {
	f.T.Helper()
	n := int32(len(f.Hosts))
	f.Within(5*time.Minute, what, func() bool {
		return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(n, n) }) && also()
	})
}

func TestSecretOfAnOverride(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
		const role = hostlabels.RestrictedPrefix + "role"
		door, gpu, db := f.Hosts[0], f.Hosts[2], f.Hosts[3]
		labelHost(f, "host-03", "gpu", "true")
		labelHost(f, "host-04", role, "db")
		door.Apply(agenttest.LoginOf + "\n---\n" + agenttest.OtherLogin)
		door.Apply(agenttest.VariedWeb("busybox:1", "", agenttest.OverrideOf(role+"=db", "envFrom: [{secretRef: {name: login}}]"),
			agenttest.OverrideOf("gpu=true", "image: cuda:1, envFrom: [{secretRef: {name: other}}]")))
		awaitWeb(f, "web runs", func() bool { return true })
		if !db.HasSecret("login") || db.HasSecret("other") || gpu.HasSecret("login") || !gpu.HasSecret("other") {
			t.Fatal("the Secrets are not exactly where they are needed")
		}
		grants := fleet.Grants{Cache: door.Loop.Cache, Fleet: door.Loop.Fleet}
		if !grants.MayPull("host-03", []string{runtime.ImageRepository("cuda:1")}) || grants.MayPull("host-04", []string{runtime.ImageRepository("cuda:1")}) {
			t.Error("the image is not granted exactly where it is needed")
		}

		labelHost(f, "host-03", "gpu", "false")
		labelHost(f, "host-04", role, "none")
		door.Apply(strings.ReplaceAll(agenttest.OtherLogin, "abracadabra", "rotated"))
		door.After(20 * time.Minute)
		gpu.CrashContainer("web")
		db.CrashContainer("web")
		door.After(time.Minute)
		expectContainer(gpu.Host, "after an ordinary label has changed", "cuda:1", "password=rotated")
		expectContainer(db.Host, "after a restricted label has changed", "busybox:1", "password="+agenttest.LoginValue)
		if s := db.Own(); s.Override != 1 || grants.MayRead("host-04", "Secret/default/login") || !grants.MayRead("host-03", "Secret/default/other") {
			t.Errorf("only the restricted label may grant its Secret; the host reports override %d", s.Override)
		}
	})
}

func TestOtherHostsShowTheVariants(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		one, two, three := f.Hosts[0], f.Hosts[1], f.Hosts[2]
		labelHost(f, "host-02", "gpu", "true")
		labelHost(f, "host-02", "rack", "r2")
		one.Apply(agenttest.Settings("1") + "---\n" + agenttest.VariedWeb("busybox:1", `picket.io/restart-on-config: "true"`,
			agenttest.OverrideOf("gpu=true", "image: cuda:1, envFrom: [{configMapRef: {name: settings}}]")))
		shown := func(rack string) func() bool {
			return func() bool {
				list := one.Loop.Cache.List(pods.Resource, "default", labels.SelectorFromSet(labels.Set{"rack": rack}), nil)
				if len(list) != 1 || len(two.Running()) != 1 {
					return false
				}
				p, own := list[0].(*corev1.Pod), two.OwnPod()
				return p.UID == own.UID && p.Spec.Containers[0].Image == "cuda:1" && maps.Equal(p.Labels, own.Labels) && maps.Equal(p.Annotations, own.Annotations)
			}
		}
		awaitWeb(f, "the pod is shown", shown("r2"))
		labelHost(f, "host-02", "gpu", "false")
		labelHost(f, "host-02", "rack", "r3")
		awaitWeb(f, "the pod is shown as it was created", func() bool {
			why, err := (&agent.Backend{Loop: one.Loop}).Why(t.Context(), agenttest.Web)
			return err == nil && why.Hosts[1].LabelsChanged && why.Hosts[1].OverrideNodes == "gpu=true" && why.Hosts[2].Override == 0 && shown("r2")()
		})
		labelHost(f, "host-02", "gpu", "true")

		before := []string{one.Running()[0].ID, three.Running()[0].ID}
		one.Apply(agenttest.Settings("2"))
		awaitWeb(f, "the ConfigMap has restarted its user", shown("r3"))
		one.After(time.Minute)
		expectContainer(two.Host, "with the new ConfigMap", "cuda:1", "a=2")
		if now := []string{one.Running()[0].ID, three.Running()[0].ID}; !slices.Equal(now, before) || one.DaemonSet("web").Status.UpdatedNumberScheduled != 3 {
			t.Errorf("containers %v have become %v, status %+v", before, now, one.DaemonSet("web").Status)
		}
	})
}

func TestMissingImageOfOneOverride(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		one, two, three := f.Hosts[0], f.Hosts[1], f.Hosts[2]
		labelHost(f, "host-01", "gpu", "true")
		one.Apply(agenttest.VariedWeb("busybox:1", "", gpuOverride))
		awaitWeb(f, "web runs", func() bool { return true })
		one.Fake.SetFail("image cuda:2", errors.New("not found in the registry"))
		one.Apply(agenttest.VariedWeb("busybox:2", "", agenttest.OverrideOf("gpu=true", "image: cuda:2")))
		awaitWeb(f, "the others are updated", func() bool { return two.Runs("busybox:2") && three.Runs("busybox:2") && one.Own().Aside })
		expectContainer(one.Host, "without its image", "cuda:1")
		if digests := one.Loop.Tags.Digests.Get(agenttest.Web).Of(two.Own().Revision); len(digests) != 2 {
			t.Errorf("resolved tags: %v", digests)
		}
		for _, h := range f.Hosts {
			pinned := agenttest.InLoop(h.Host, func() []string { list, _ := h.Loop.Tags.PinnedImages(); return list })
			for _, r := range h.Fake.Asked() {
				pinned = append(pinned, r.Ref)
			}
			if slices.ContainsFunc(pinned, func(ref string) bool { return strings.HasPrefix(ref, "cuda") != (h == one) }) {
				t.Errorf("%s pulls or keeps %v", h.Config.Node.Name, pinned)
			}
		}
	})
}
