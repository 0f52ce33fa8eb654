package agent

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/runtime/runtimetest"
)

// withPodAnnotations adds annotations to the pod template of a manifest of web.
func withPodAnnotations(manifest, annotations string) string {
	return strings.Replace(manifest, "metadata: {labels: {app: web}}", "metadata: {labels: {app: web}, annotations: {"+annotations+"}}", 1)
}

// imagesByHost returns the annotation that gives hosts other images. It takes pairs of a host and an image.
func imagesByHost(pairs ...string) string {
	var list []string
	for pair := range slices.Chunk(pairs, 2) {
		list = append(list, fmt.Sprintf("{nodes: kubernetes.io/hostname=%s, spec: {containers: [{name: web, image: '%s'}]}}", pair[0], pair[1]))
	}
	return `picket.io/overrides: "[` + strings.Join(list, ", ") + `]"`
}

func (h *testHost) webRevision() string {
	return inLoop(h, func() string { return specs.CurrentRevision(h.loop.specs.Entries[web].Revisions) })
}

// expectRestarts calls change, waits until all hosts have finished the update, and checks which of them have new containers.
func (f *testFleet) expectRestarts(change func(), want ...string) {
	f.t.Helper()
	before := f.containerIDs()
	change()
	time.Sleep(5 * time.Second)
	f.within(5*time.Minute, "all pods and containers have the current revision", func() bool {
		revision := f.hosts[0].webRevision()
		return f.everywhere(func(h *fleetHost) bool {
			s, running := h.own(), h.running()
			return s.Revision == revision && s.Updated && s.Available && !s.Updating && len(running) == 1 && running[0].Labels[pod.LabelRevision] == revision
		})
	})
	var got []string
	for i, id := range f.containerIDs() {
		if id != before[i] {
			got = append(got, f.hosts[i].cfg.Node.Name)
		}
	}
	if !slices.Equal(got, want) {
		f.t.Fatalf("%v restarted, want %v", got, want)
	}
}

func (f *testFleet) applying(manifest string) func() { return func() { f.hosts[0].apply(manifest) } }

func withUpgradedWeb(t *testing.T, test func(t *testing.T, f *testFleet)) {
	t.Helper()
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.raise()
		f.runWeb(3)
		test(t, f)
	})
}

func TestOnlyChangedPodsRestart(t *testing.T) {
	withUpgradedWeb(t, func(t *testing.T, f *testFleet) {
		plain, first := webOf("busybox:1", ""), f.hosts[0]
		one, two := withPodAnnotations(plain, imagesByHost("host-02", "busybox:2")), withPodAnnotations(plain, imagesByHost("host-03", "busybox:3", "host-02", "busybox:2"))
		first.fake.Take()
		f.expectRestarts(f.applying(one), "host-02")
		f.expectRestarts(f.applying(two), "host-03")
		if n := f.hosts[1].running()[0].Labels[pod.LabelOverride]; n != "2" || f.hosts[1].own().Override != 2 {
			t.Errorf("the container of host-02 has the override %q", n)
		}
		f.expectRestarts(func() { f.hosts[1].kill(); f.hosts[1].boot() })
		f.expectRestarts(f.applying(one), "host-03")
		f.expectRestarts(f.applying(plain), "host-02")
		for _, call := range first.fake.Take() {
			if strings.HasPrefix(call, "create ") {
				t.Errorf("host-01 prepared a pod: %s", call)
			}
		}
		if len(first.eventsOf("Relabeled")) == 0 || !first.own().Kept {
			t.Errorf("no event, or the status is %+v", first.own())
		}
		f.expectRestarts(f.applying(withPodAnnotations(webOf("busybox:1", "nodeSelector: {kubernetes.io/os: linux}"), `picket.io/restart-on-placement: "false"`)))
		f.expectRestarts(f.applying(plain))
		f.expectRestarts(f.applying(webOf("busybox:1", "nodeSelector: {kubernetes.io/os: linux}")), "host-01", "host-02", "host-03")
	})
}

func TestTheNextRevisionReplacesAPodForOtherLabels(t *testing.T) {
	withUpgradedWeb(t, func(_ *testing.T, f *testFleet) {
		const gpu = `picket.io/overrides: "[{nodes: gpu, spec: {hostPID: true}}]"`
		f.expectRestarts(f.applying(withPodAnnotations(webOf("busybox:1", ""), gpu)))
		f.expectRestarts(func() { f.hosts[0].label("host-02", "gpu", "a100") })
		f.expectRestarts(f.applying(withPodAnnotations(webOf("busybox:1", ""), gpu+", picket.io/from-node: row")), "host-02")
		f.expectRestarts(f.applying(withPodAnnotations(webOf("busybox:1", ""), gpu+", kubectl.kubernetes.io/restartedAt: now")), "host-01", "host-02", "host-03")
	})
}

func TestAMovedTagChangesThePod(t *testing.T) {
	withTags(t, 3, func(_ *testing.T, f *testFleet, tags *runtimetest.Tags) {
		f.raise()
		tags.Move("busybox:latest", "1")
		tags.Move("busybox:2", "2")
		f.hosts[0].apply(webOf("busybox:latest", ""))
		f.within(time.Minute, "web runs", func() bool { return f.hosts[0].webReady(3, 3) })
		f.expectRestarts(f.applying(withPodAnnotations(webOf("busybox:latest", ""), imagesByHost("host-02", "busybox:2"))), "host-02")
		tags.Move("busybox:latest", "3")
		f.expectRestarts(f.applying(withPodAnnotations(webOf("busybox:latest", ""), imagesByHost("host-02", "busybox:2", "none", "busybox:2"))), "host-01", "host-03")
	})
}

func TestAReplacedLocalImageChangesThePod(t *testing.T) {
	first, second := "sha256:"+strings.Repeat("a", 64), "sha256:"+strings.Repeat("b", 64)
	for policy, set := range map[string]func(*runtimetest.Fake, string, string){
		"Never": (*runtimetest.Fake).SetPresent, "IfNotPresent": (*runtimetest.Fake).SetArchive,
	} {
		withTags(t, 3, func(_ *testing.T, f *testFleet, tags *runtimetest.Tags) {
			f.raise()
			tags.Move("busybox:1", "of the registry")
			for _, h := range f.hosts {
				set(h.fake, "busybox:1", first)
			}
			revision := func(host string) string {
				return strings.Replace(variedWeb("busybox:1", "", overrideOf("kubernetes.io/hostname="+host, "args: [a]")), "        env:", "        imagePullPolicy: "+policy+"\n        env:", 1)
			}
			f.hosts[0].apply(revision("host-07"))
			f.awaitWeb("web runs", func() bool { return true })
			f.expectRestarts(func() { f.hosts[2].kill(); f.hosts[2].boot() })
			set(f.hosts[1].fake, "busybox:1", second)
			f.expectRestarts(f.applying(revision("host-08")), "host-02")

			f.hosts[1].fake.SetFail("resolve ", errors.New("containerd is restarting"))
			f.expectRestarts(func() {
				f.hosts[0].apply(revision("host-09"))
				time.Sleep(10 * time.Second)
				f.hosts[1].fake.SetFail("resolve ", nil)
			})
		})
	}
}

func TestAConfigMapOfOneOverride(t *testing.T) {
	withUpgradedWeb(t, func(t *testing.T, f *testFleet) {
		const own = `picket.io/overrides: "[{nodes: kubernetes.io/hostname=host-02, spec: {containers: [{name: web, envFrom: [{configMapRef: {name: own}}]}]}}]"`
		restarting := func(image string) string {
			return withPodAnnotations(webUpdating(image, "1", `picket.io/restart-on-config: "true"`), own)
		}
		f.hosts[0].apply(namedConfigMap("own", "a"))
		f.expectRestarts(f.applying(restarting("busybox:1")), "host-02")
		f.expectRestarts(f.applying(restarting("busybox:2")), "host-01", "host-02", "host-03")
		if f.hosts[0].own().Kept {
			t.Error("a new pod counts as kept")
		}
		f.expectRestarts(f.applying(namedConfigMap("own", "b")), "host-02")
		if !f.hosts[0].own().Kept || f.hosts[1].own().Kept {
			t.Error("the wrong pod counts as a trial of the ConfigMap")
		}
	})
}

func TestRelabelingInWaves(t *testing.T) {
	withUpgradedWeb(t, func(t *testing.T, f *testFleet) {
		f.expectRestarts(f.applying(withPodAnnotations(canaryFirst("busybox:1", "1m", ""), imagesByHost("host-03", "busybox:2"))), "host-03")
		f.expectRestarts(func() {
			f.hosts[0].apply(withPodAnnotations(canaryFirst("busybox:1", "Hold", ""), imagesByHost("host-03", "busybox:3")))
			f.onlyOn(30*time.Second, "busybox:3")
			if _, err := f.hosts[0].promote(false); err != nil {
				t.Fatal(err)
			}
		}, "host-03")
	})
}

func TestABadOverrideIsRolledBack(t *testing.T) {
	withUpgradedWeb(t, func(_ *testing.T, f *testFleet) {
		good := f.hosts[0].webRevision()
		f.hosts[2].fake.SetFail("image busybox:none", errors.New("not found"))
		f.expectRestarts(func() {
			base := webUpdating("busybox:1", "1", `picket.io/progress-deadline: "30", picket.io/on-failure: Rollback`)
			f.hosts[0].apply(withPodAnnotations(base, imagesByHost("host-03", "busybox:none")))
			f.within(2*time.Minute, "it is rolled back", func() bool { return f.hosts[0].webRevision() == good })
		})
	})
}

// The agent stops between the steps of a relabeling, and then loses its data.
func TestRelabelingSurvivesFaults(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.finishUpgrade()
		h.apply(webOf("busybox:1", ""))
		h.after(time.Minute)
		id, old, p := h.running()[0].ID, h.webRevision(), h.onlyPod()
		expect := func(step, ofPod, ofContainer string) {
			t.Helper()
			h.after(time.Minute)
			running := h.running()
			if got := h.onlyPod().Labels[appsv1.ControllerRevisionHashLabelKey]; got != ofPod || len(running) != 1 || running[0].ID != id ||
				running[0].Labels[pod.LabelRevision] != ofContainer {
				t.Fatalf("%s: the pod has revision %s, want %s; containers %+v, want revision %s", step, got, ofPod, running, ofContainer)
			}
		}
		blocked := filepath.Join(h.cfg.data().podsDir(), string(p.UID)+".json.new")
		mustSucceed(t, os.MkdirAll(filepath.Join(blocked, "entry"), 0o700))
		h.fake.SetFail("label ", errors.New("containerd fails"))
		next := withPodAnnotations(webOf("busybox:1", ""), imagesByHost("host-02", "busybox:2"))
		h.apply(next)
		expect("the record cannot be saved", old, old)
		mustSucceed(t, os.RemoveAll(blocked))
		expect("the record is saved", h.webRevision(), old)
		h.stop()
		h.fake.SetFail("label ", nil)
		h.boot()
		expect("the agent has restarted", h.webRevision(), h.webRevision())
		if !inLoop(h, func() daemonset.Status { return h.loop.specs.Entries[web].OwnStatus }).Kept {
			t.Error("the agent forgot that it kept the pod")
		}
		h.loseEverything()
		h.finishUpgrade()
		h.apply(next)
		expect("the data was lost", h.webRevision(), h.webRevision())
	})
}
