package agent

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	goruntime "runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/runtime"
)

// variedWeb is the DaemonSet web with overrides. Its pods copy the label rack and the annotation uplink.
func variedWeb(image, annotations string, list ...string) string {
	return fmt.Sprintf(`apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web, annotations: {%s}}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata:
      labels: {app: web}
      annotations: {picket.io/from-node: "rack, uplink", picket.io/overrides: %q}
    spec:
      hostNetwork: true
      containers:
      - name: web
        image: %q
        env:
        - {name: RACK, valueFrom: {fieldRef: {fieldPath: "metadata.labels['rack']"}}}
        - {name: ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
        - {name: UPLINK, valueFrom: {fieldRef: {fieldPath: "metadata.annotations['uplink']"}}}
        - {name: PLACE, value: $(ZONE)/$(RACK)}
`, annotations, "["+strings.Join(list, ",\n")+"]", image)
}

func overrideOf(selector, containerFields string) string {
	return fmt.Sprintf("{nodes: %q, spec: {containers: [{name: web, %s}]}}", selector, containerFields)
}

var gpuOverride = overrideOf("gpu=true", "image: cuda:1")

func (h *testHost) labelNode(set map[string]string) {
	h.t.Helper()
	if err := h.changeNode(func(n *corev1.Node) { maps.Copy(n.Labels, set) }); err != nil {
		h.t.Fatal(err)
	}
}

// expectContainer checks the only running container, and returns it.
func (h *testHost) expectContainer(when, image string, env ...string) runtime.ContainerStatus {
	h.t.Helper()
	list := h.running()
	if len(list) != 1 || !strings.HasSuffix(list[0].ImageRef, "/"+image) {
		h.t.Fatalf("%s: want %s, got %+v", when, image, list)
	}
	for _, want := range env {
		if got := h.fake.Config(list[0].ID).Env; !slices.Contains(got, want) {
			h.t.Errorf("%s: no %.40q in %.40q", when, want, got)
		}
	}
	return list[0]
}

func TestPodKeepsItsOrigin(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		uplink := "e" + strings.Repeat("ü", 5000) // needs several labels in containerd
		h.finishUpgrade()
		if err := h.changeNode(func(n *corev1.Node) { n.Annotations["uplink"] = uplink }); err != nil {
			t.Fatal(err)
		}
		h.labelNode(map[string]string{"gpu": "true", "rack": "r1", corev1.LabelTopologyZone: "z1"})
		h.apply(variedWeb("busybox:1", "", gpuOverride))
		h.after(time.Minute)
		first := h.expectContainer("at first", "cuda:1", "PLACE=z1/r1", "UPLINK="+uplink)
		for key, value := range first.Labels {
			if len(key)+len(value) > 4096 || strings.ToValidUTF8(value, "") != value {
				t.Errorf("containerd would reject the label %s", key)
			}
		}
		uid := h.onlyPod().UID
		h.labelNode(map[string]string{"gpu": "false", "rack": "r2", corev1.LabelTopologyZone: "z2"})
		for _, step := range []struct {
			name string
			do   func()
		}{
			{"new labels", func() {}},
			{"an agent restart", func() { h.stop(); h.boot() }},
			{"the loss of its record", func() {
				h.stop()
				if err := os.Remove(filepath.Join(h.cfg.data().podsDir(), string(uid)+".json")); err != nil {
					t.Fatal(err)
				}
				h.boot()
			}},
			{"a power loss", func() { h.stop(); h.fake.Reboot(); h.boot() }},
		} {
			step.do()
			h.after(time.Minute)
			h.fake.Exit(h.expectContainer("after "+step.name, "cuda:1").ID, 1)
			h.after(10 * time.Minute)
			h.expectContainer("restarted after "+step.name, "cuda:1", "PLACE=z1/r1", "UPLINK="+uplink)
			p, s := h.onlyPod(), h.entries()[webName].OwnStatus
			if p.UID != uid || p.Annotations[daemonset.AnnotationOverride] != "1" || s.Override != 1 || !s.LabelsChanged {
				t.Errorf("after %s: pod %s, status %+v", step.name, p.Name, s)
			}
		}
		if err := h.delete(pods.Resource, "default", h.onlyPod().Name); err != nil {
			t.Fatal(err)
		}
		h.after(time.Minute)
		h.expectContainer("in a new pod", "busybox:1", "PLACE=z2/r2")
		if s := h.entries()[webName].OwnStatus; s.Override != 0 || s.LabelsChanged || len(h.eventsOf("NodeKeyMissing")) > 0 {
			t.Errorf("the new pod has the status %+v", s)
		}
	})
}

func TestMissingKeyOfNodeIsReported(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.finishUpgrade()
		h.labelNode(map[string]string{"rack": "r1"})
		h.apply(variedWeb("busybox:1", ""))
		h.after(time.Minute)
		got := h.eventsOf("NodeKeyMissing")
		if len(got) != 1 || !strings.Contains(got[0], ": uplink.") || h.onlyPod().Annotations[daemonset.AnnotationNotOnNode] != "uplink" {
			t.Errorf("events %q, annotations %v", got, h.onlyPod().Annotations)
		}
		if err := h.changeNode(func(n *corev1.Node) { n.Annotations["uplink"] = "eth1" }); err != nil {
			t.Fatal(err)
		}
		if !h.entries()[webName].OwnStatus.LabelsChanged {
			t.Error("the status does not report the new annotation")
		}
	})
}

func TestAllNewPodsGetZoneAndRegion(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.labelNode(map[string]string{corev1.LabelTopologyZone: "z1", corev1.LabelTopologyRegion: "north", "rack": "r1"})
		h.apply(webOf("busybox:1", ""))
		bare := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "bare", Namespace: "default"}, Spec: corev1.PodSpec{
			NodeName: "host-01", HostNetwork: true, Containers: []corev1.Container{{Name: "look", Image: "busybox:1"}},
		}}
		if _, err := h.write(api.Write{Resource: pods.Resource, Namespace: "default", Name: "bare", Object: bare, Create: true}); err != nil {
			t.Fatal(err)
		}
		h.labelNode(map[string]string{corev1.LabelTopologyZone: "z2"})
		for _, p := range h.pods() {
			if p.Labels[corev1.LabelTopologyZone] != "z1" || p.Labels[corev1.LabelTopologyRegion] != "north" || p.Labels["rack"] != "" || len(p.Annotations) > 0 {
				t.Errorf("pod %s: labels %v, annotations %v", p.Name, p.Labels, p.Annotations)
			}
		}
		if len(h.pods()) != 2 || h.entries()[webName].OwnStatus.LabelsChanged {
			t.Errorf("pods %s, status %+v", names(h.pods()), h.entries()[webName].OwnStatus)
		}
	})
}

func TestPreparedPodFollowsTheLabels(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.finishUpgrade()
		h.apply(variedWeb("busybox:1", "", gpuOverride))
		h.after(time.Minute)
		h.fake.SetDeaf(h.running()[0].ID) // the next pod stays prepared for the grace period
		h.apply(variedWeb("busybox:2", "", gpuOverride))
		h.after(5 * time.Second)
		outdated := h.onlyWarm()
		h.labelNode(map[string]string{"gpu": "true", "rack": "r1"})
		h.after(2 * time.Minute)
		h.expectContainer("after the update", "cuda:1", "RACK=r1")
		if string(h.onlyPod().UID) == outdated.UID {
			t.Error("the outdated pod was started")
		}
	})
}

// The API lets operators write the labels and annotations of Nodes, pods and DaemonSets.
func TestLabelsAndAnnotationsOnlyChooseAnOverride(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.finishUpgrade()
		h.apply(variedWeb("busybox:1", "", gpuOverride))
		h.after(time.Minute)
		want := h.onlyPod().Spec
		forged := map[string]string{
			overrides.Annotation: "[" + overrideOf("disktype", "image: other") + "]", overrides.AnnotationFromNode: "note", "note": "x",
			daemonset.AnnotationOverride: "1", daemonset.AnnotationCopied: `{"labels":{"rack":"forged"}}`,
			corev1.DeprecatedAppArmorBetaContainerAnnotationKeyPrefix + "web": "unconfined",
		}
		if err := h.changeNode(func(n *corev1.Node) { maps.Copy(n.Annotations, forged) }); err != nil {
			t.Fatal(err)
		}
		ds := h.daemonSet("web").DeepCopy()
		ds.Annotations, ds.Status = labels.Merge(ds.Annotations, forged), appsv1.DaemonSetStatus{}
		if _, err := h.write(api.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Object: ds}); err != nil {
			t.Fatal(err)
		}
		for _, key := range []string{daemonset.AnnotationOverride, daemonset.AnnotationCopied, overrides.Annotation} {
			p := h.onlyPod().DeepCopy()
			p.Annotations[key] = forged[key]
			_, err := h.write(api.Write{Resource: pods.Resource, Namespace: "default", Name: p.Name, Object: p})
			if apierrors.IsInvalid(err) != (key == daemonset.AnnotationOverride) {
				t.Errorf("annotating the pod with %s: %v", key, err)
			}
		}
		h.fake.Exit(h.running()[0].ID, 1)
		h.after(time.Minute)
		h.stop()
		if err := os.Remove(filepath.Join(h.cfg.data().podsDir(), string(h.onlyPod().UID)+".json")); err != nil {
			t.Fatal(err)
		}
		h.boot()
		for _, which := range []string{"the rebuilt pod", "a new pod"} {
			h.after(time.Minute)
			h.expectContainer(which, "busybox:1", "RACK=")
			if p := h.onlyPod(); p.Spec.String() != want.String() || len(p.Annotations) != 2 || p.Labels["rack"] != "" {
				t.Errorf("%s has changed: %+v", which, p)
			}
			if err := h.delete(pods.Resource, "default", h.onlyPod().Name); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func (f *testFleet) labelHost(name, key, value string) {
	f.t.Helper()
	if err := f.hosts[0].changeNodeOf(name, func(n *corev1.Node) { n.Labels[key] = value }); err != nil {
		f.t.Fatal(err)
	}
	f.within(time.Minute, "the label has arrived", func() bool {
		return f.everywhere(func(h *fleetHost) bool { return h.loop.NodeObject(name).Labels[key] == value })
	})
}

func (f *testFleet) awaitWeb(what string, also func() bool) {
	f.t.Helper()
	n := int32(len(f.hosts))
	f.within(5*time.Minute, what, func() bool { return f.everywhere(func(h *fleetHost) bool { return h.webReady(n, n) }) && also() })
}

func TestSecretOfAnOverride(t *testing.T) {
	longtest.SkipIfShort(t)
	withPlainHosts(t, true, func(t *testing.T, f *testFleet) {
		const role = nodes.RestrictedPrefix + "role"
		door, gpu, db := f.hosts[0], f.hosts[2], f.hosts[3]
		f.labelHost("host-03", "gpu", "true")
		f.labelHost("host-04", role, "db")
		door.apply(loginOf + "\n---\n" + otherLogin)
		door.apply(variedWeb("busybox:1", "", overrideOf(role+"=db", "envFrom: [{secretRef: {name: login}}]"),
			overrideOf("gpu=true", "image: cuda:1, envFrom: [{secretRef: {name: other}}]")))
		f.awaitWeb("web runs", func() bool { return true })
		if !db.hasSecret("login") || db.hasSecret("other") || gpu.hasSecret("login") || !gpu.hasSecret("other") {
			t.Fatal("the Secrets are not exactly where they are needed")
		}
		grants := fleet.Grants{Cache: door.loop.Cache, Fleet: door.loop.Fleet}
		if !grants.MayPull("host-03", []string{runtime.ImageRepository("cuda:1")}) || grants.MayPull("host-04", []string{runtime.ImageRepository("cuda:1")}) {
			t.Error("the image is not granted exactly where it is needed")
		}

		f.labelHost("host-03", "gpu", "false")
		f.labelHost("host-04", role, "none")
		door.apply(strings.ReplaceAll(otherLogin, "abracadabra", "rotated"))
		door.after(20 * time.Minute)
		gpu.crashContainer("web")
		db.crashContainer("web")
		door.after(time.Minute)
		gpu.expectContainer("after an ordinary label has changed", "cuda:1", "password=rotated")
		db.expectContainer("after a restricted label has changed", "busybox:1", "password="+loginValue)
		if s := db.own(); s.Override != 1 || grants.MayRead("host-04", "Secret/default/login") || !grants.MayRead("host-03", "Secret/default/other") {
			t.Errorf("only the restricted label may grant its Secret; the host reports override %d", s.Override)
		}
	})
}

func TestOtherHostsShowTheVariants(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		one, two, three := f.hosts[0], f.hosts[1], f.hosts[2]
		f.raise()
		f.labelHost("host-02", "gpu", "true")
		f.labelHost("host-02", "rack", "r2")
		one.apply(settings("1") + "---\n" + variedWeb("busybox:1", `picket.io/restart-on-config: "true"`,
			overrideOf("gpu=true", "image: cuda:1, envFrom: [{configMapRef: {name: settings}}]")))
		shown := func(rack string) func() bool {
			return func() bool {
				list := one.loop.Cache.List(pods.Resource, "default", labels.SelectorFromSet(labels.Set{"rack": rack}), nil)
				if len(list) != 1 || len(two.running()) != 1 {
					return false
				}
				p, own := list[0].(*corev1.Pod), two.ownPod()
				return p.UID == own.UID && p.Spec.Containers[0].Image == "cuda:1" && maps.Equal(p.Labels, own.Labels) && maps.Equal(p.Annotations, own.Annotations)
			}
		}
		f.awaitWeb("the pod is shown", shown("r2"))
		f.labelHost("host-02", "gpu", "false")
		f.labelHost("host-02", "rack", "r3")
		f.awaitWeb("the pod is shown as it was created", func() bool {
			why, err := (&backend{loop: one.loop}).Why(t.Context(), web)
			return err == nil && why.Hosts[1].LabelsChanged && why.Hosts[1].OverrideNodes == "gpu=true" && why.Hosts[2].Override == 0 && shown("r2")()
		})
		f.labelHost("host-02", "gpu", "true")

		before := []string{one.running()[0].ID, three.running()[0].ID}
		one.apply(settings("2"))
		f.awaitWeb("the ConfigMap has restarted its user", shown("r3"))
		one.after(time.Minute)
		two.expectContainer("with the new ConfigMap", "cuda:1", "a=2")
		if now := []string{one.running()[0].ID, three.running()[0].ID}; !slices.Equal(now, before) || one.daemonSet("web").Status.UpdatedNumberScheduled != 3 {
			t.Errorf("containers %v have become %v, status %+v", before, now, one.daemonSet("web").Status)
		}
	})
}

func TestMissingImageOfOneOverride(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		one, two, three := f.hosts[0], f.hosts[1], f.hosts[2]
		f.raise()
		f.labelHost("host-01", "gpu", "true")
		one.apply(variedWeb("busybox:1", "", gpuOverride))
		f.awaitWeb("web runs", func() bool { return true })
		one.fake.SetFail("image cuda:2", errors.New("not found in the registry"))
		one.apply(variedWeb("busybox:2", "", overrideOf("gpu=true", "image: cuda:2")))
		f.awaitWeb("the others are updated", func() bool { return two.runs("busybox:2") && three.runs("busybox:2") && one.own().Aside })
		one.expectContainer("without its image", "cuda:1")
		if digests := one.loop.tags.Digests.Get(web).Of(two.own().Revision); len(digests) != 2 {
			t.Errorf("resolved tags: %v", digests)
		}
		for _, h := range f.hosts {
			pinned := inLoop(h.testHost, func() []string { list, _ := h.loop.tags.PinnedImages(); return list })
			for _, r := range h.fake.Asked() {
				pinned = append(pinned, r.Ref)
			}
			if slices.ContainsFunc(pinned, func(ref string) bool { return strings.HasPrefix(ref, "cuda") != (h == one) }) {
				t.Errorf("%s pulls or keeps %v", h.cfg.Node.Name, pinned)
			}
		}
	})
}

// Each DaemonSet has 100 overrides and copies a label, and each host runs one of the overrides.
func TestCostOfOverrides(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	hosts := fleetSize(t, 0)
	if hosts == 0 {
		t.Skip("set PICKET_HOSTS=5000 to measure the cost of overrides")
	}
	defer debug.SetGCPercent(debug.SetGCPercent(50))
	defer goruntime.GOMAXPROCS(goruntime.GOMAXPROCS(1))
	list := make([]string, 100)
	for i := range list {
		list[i] = overrideOf(fmt.Sprintf("rack=r%d", i), fmt.Sprintf("args: [--rack=%d], resources: {limits: {memory: %dMi}}", i, 100+i))
	}
	measure := func(count int, manifest func(image string) string) figures {
		return measureShare(t, hosts, 20, false, func(s *hostShare) {
			s.finishUpgrade()
			s.labelNode(map[string]string{"rack": "r99"})
			s.overrides, s.manifest = count, manifest
		})
	}
	plain := measure(0, func(image string) string {
		return strings.Replace(variedWeb(image, ""), `picket.io/from-node: "rack, uplink", picket.io/overrides: "[]"`, "", 1)
	})
	varied := measure(len(list), func(image string) string { return variedWeb(image, "", list...) })
	for _, what := range slices.Sorted(maps.Keys(plain.costs)) {
		t.Logf("%+4.0f %% with overrides: %s", 100*(float64(varied.costs[what])/float64(plain.costs[what])-1), what)
	}
	if t.Logf("live heap: %.1f MB, and %.1f MB with overrides", plain.live, varied.live); varied.live > 1.1*plain.live {
		t.Error("overrides increase the heap by more than 10 %")
	}
}
