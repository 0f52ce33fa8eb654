package workload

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

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/plan/daemonset"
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

func webRevision(h *agenttest.Host) string {
	return agenttest.InLoop(h, func() string { return specs.CurrentRevision(h.Loop.Specs.Entries[agenttest.Web].Revisions) })
}

// expectRestarts calls change, waits until all hosts have finished the update, and checks which of them have new containers.
func expectRestarts(f *agenttest.Fleet, change func(), want ...string) {
	f.T.Helper()
	before := f.ContainerIDs()
	change()
	time.Sleep(5 * time.Second)
	f.Within(5*time.Minute, "all pods and containers have the current revision", func() bool {
		revision := webRevision(f.Hosts[0].Host)
		return f.Everywhere(func(h *agenttest.FleetHost) bool {
			s, running := h.Own(), h.Running()
			return s.Revision == revision && s.Updated && s.Available && !s.Updating && len(running) == 1 && running[0].Labels[pod.LabelRevision] == revision
		})
	})
	var got []string
	for i, id := range f.ContainerIDs() {
		if id != before[i] {
			got = append(got, f.Hosts[i].Config.Node.Name)
		}
	}
	if !slices.Equal(got, want) {
		f.T.Fatalf("%v restarted, want %v", got, want)
	}
}

func applying(f *agenttest.Fleet, manifest string) func() {
	return func() { f.Hosts[0].Apply(manifest) }
}

func withUpgradedWeb(t *testing.T, test func(t *testing.T, f *agenttest.Fleet)) {
	t.Helper()
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		test(t, f)
	})
}

func TestOnlyChangedPodsRestart(t *testing.T) {
	withUpgradedWeb(t, func(t *testing.T, f *agenttest.Fleet) {
		plain, first := agenttest.WebOf("busybox:1", ""), f.Hosts[0]
		one, two := withPodAnnotations(plain, imagesByHost("host-02", "busybox:2")), withPodAnnotations(plain, imagesByHost("host-03", "busybox:3", "host-02", "busybox:2"))
		first.Fake.Take()
		expectRestarts(f, applying(f, one), "host-02")
		expectRestarts(f, applying(f, two), "host-03")
		if n := f.Hosts[1].Running()[0].Labels[pod.LabelOverride]; n != "2" || f.Hosts[1].Own().Override != 2 {
			t.Errorf("the container of host-02 has the override %q", n)
		}
		expectRestarts(f, func() { f.Hosts[1].Kill(); f.Hosts[1].Boot() })
		expectRestarts(f, applying(f, one), "host-03")
		expectRestarts(f, applying(f, plain), "host-02")
		for _, call := range first.Fake.Take() {
			if strings.HasPrefix(call, "create ") {
				t.Errorf("host-01 prepared a pod: %s", call)
			}
		}
		if len(first.EventsOf("Relabeled")) == 0 || !first.Own().Kept {
			t.Errorf("no event, or the status is %+v", first.Own())
		}
		expectRestarts(f, applying(f, withPodAnnotations(agenttest.WebOf("busybox:1", "nodeSelector: {kubernetes.io/os: linux}"), `picket.io/restart-on-placement: "false"`)))
		expectRestarts(f, applying(f, plain))
		expectRestarts(f, applying(f, agenttest.WebOf("busybox:1", "nodeSelector: {kubernetes.io/os: linux}")), "host-01", "host-02", "host-03")
	})
}

func TestTheNextRevisionReplacesAPodForOtherLabels(t *testing.T) {
	withUpgradedWeb(t, func(_ *testing.T, f *agenttest.Fleet) {
		const gpu = `picket.io/overrides: "[{nodes: gpu, spec: {hostPID: true}}]"`
		expectRestarts(f, applying(f, withPodAnnotations(agenttest.WebOf("busybox:1", ""), gpu)))
		expectRestarts(f, func() { f.Hosts[0].Label("host-02", "gpu", "a100") })
		expectRestarts(f, applying(f, withPodAnnotations(agenttest.WebOf("busybox:1", ""), gpu+", picket.io/from-node: row")), "host-02")
		expectRestarts(f, applying(f, withPodAnnotations(agenttest.WebOf("busybox:1", ""), gpu+", kubectl.kubernetes.io/restartedAt: now")), "host-01", "host-02", "host-03")
	})
}

func TestAMovedTagChangesThePod(t *testing.T) {
	agenttest.WithTags(t, 3, func(_ *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
		tags.Move("busybox:latest", "1")
		tags.Move("busybox:2", "2")
		f.Hosts[0].Apply(agenttest.WebOf("busybox:latest", ""))
		f.Within(time.Minute, "web runs", func() bool { return f.Hosts[0].WebReady(3, 3) })
		expectRestarts(f, applying(f, withPodAnnotations(agenttest.WebOf("busybox:latest", ""), imagesByHost("host-02", "busybox:2"))), "host-02")
		tags.Move("busybox:latest", "3")
		expectRestarts(f, applying(f, withPodAnnotations(agenttest.WebOf("busybox:latest", ""), imagesByHost("host-02", "busybox:2", "none", "busybox:2"))), "host-01", "host-03")
	})
}

func TestAReplacedLocalImageChangesThePod(t *testing.T) {
	first, second := "sha256:"+strings.Repeat("a", 64), "sha256:"+strings.Repeat("b", 64)
	for policy, set := range map[string]func(*runtimetest.Fake, string, string){
		"Never": (*runtimetest.Fake).SetPresent, "IfNotPresent": (*runtimetest.Fake).SetArchive,
	} {
		agenttest.WithTags(t, 3, func(_ *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
			tags.Move("busybox:1", "of the registry")
			for _, h := range f.Hosts {
				set(h.Fake, "busybox:1", first)
			}
			revision := func(host string) string {
				return strings.Replace(agenttest.VariedWeb("busybox:1", "", agenttest.OverrideOf("kubernetes.io/hostname="+host, "args: [a]")), "        env:", "        imagePullPolicy: "+policy+"\n        env:", 1)
			}
			f.Hosts[0].Apply(revision("host-07"))
			awaitWeb(f, "web runs", func() bool { return true })
			expectRestarts(f, func() { f.Hosts[2].Kill(); f.Hosts[2].Boot() })
			set(f.Hosts[1].Fake, "busybox:1", second)
			expectRestarts(f, applying(f, revision("host-08")), "host-02")

			f.Hosts[1].Fake.SetFail("resolve ", errors.New("containerd is restarting"))
			expectRestarts(f, func() {
				f.Hosts[0].Apply(revision("host-09"))
				time.Sleep(10 * time.Second)
				f.Hosts[1].Fake.SetFail("resolve ", nil)
			})
		})
	}
}

func TestAConfigMapOfOneOverride(t *testing.T) {
	withUpgradedWeb(t, func(t *testing.T, f *agenttest.Fleet) {
		const own = `picket.io/overrides: "[{nodes: kubernetes.io/hostname=host-02, spec: {containers: [{name: web, envFrom: [{configMapRef: {name: own}}]}]}}]"`
		restarting := func(image string) string {
			return withPodAnnotations(agenttest.WebUpdating(image, "1", `picket.io/restart-on-config: "true"`), own)
		}
		f.Hosts[0].Apply(agenttest.NamedConfigMap("own", "a"))
		expectRestarts(f, applying(f, restarting("busybox:1")), "host-02")
		expectRestarts(f, applying(f, restarting("busybox:2")), "host-01", "host-02", "host-03")
		if f.Hosts[0].Own().Kept {
			t.Error("a new pod counts as kept")
		}
		expectRestarts(f, applying(f, agenttest.NamedConfigMap("own", "b")), "host-02")
		if !f.Hosts[0].Own().Kept || f.Hosts[1].Own().Kept {
			t.Error("the wrong pod counts as a trial of the ConfigMap")
		}
	})
}

func TestRelabelingInWaves(t *testing.T) {
	withUpgradedWeb(t, func(t *testing.T, f *agenttest.Fleet) {
		expectRestarts(f, applying(f, withPodAnnotations(canaryFirst("busybox:1", "1m", ""), imagesByHost("host-03", "busybox:2"))), "host-03")
		expectRestarts(f, func() {
			f.Hosts[0].Apply(withPodAnnotations(canaryFirst("busybox:1", "Hold", ""), imagesByHost("host-03", "busybox:3")))
			onlyOn(f, 30*time.Second, "busybox:3")
			if _, err := f.Hosts[0].Promote(false); err != nil {
				t.Fatal(err)
			}
		}, "host-03")
	})
}

func TestABadOverrideIsRolledBack(t *testing.T) {
	withUpgradedWeb(t, func(_ *testing.T, f *agenttest.Fleet) {
		good := webRevision(f.Hosts[0].Host)
		f.Hosts[2].Fake.SetFail("image busybox:none", errors.New("not found"))
		expectRestarts(f, func() {
			base := agenttest.WebUpdating("busybox:1", "1", `picket.io/progress-deadline: "30", picket.io/on-failure: Rollback`)
			f.Hosts[0].Apply(withPodAnnotations(base, imagesByHost("host-03", "busybox:none")))
			f.Within(2*time.Minute, "it is rolled back", func() bool { return webRevision(f.Hosts[0].Host) == good })
		})
	})
}

// The agent stops between the steps of a relabeling, and then loses its data.
func TestRelabelingSurvivesFaults(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		h.After(time.Minute)
		id, old, p := h.Running()[0].ID, webRevision(h), h.OnlyPod()
		expect := func(step, ofPod, ofContainer string) {
			t.Helper()
			h.After(time.Minute)
			running := h.Running()
			if got := h.OnlyPod().Labels[appsv1.ControllerRevisionHashLabelKey]; got != ofPod || len(running) != 1 || running[0].ID != id ||
				running[0].Labels[pod.LabelRevision] != ofContainer {
				t.Fatalf("%s: the pod has revision %s, want %s; containers %+v, want revision %s", step, got, ofPod, running, ofContainer)
			}
		}
		blocked := filepath.Join(agent.DataDir(h.Config.DataDir).PodsDir(), string(p.UID)+".json.new")
		agenttest.MustSucceed(t, os.MkdirAll(filepath.Join(blocked, "entry"), 0o700))
		h.Fake.SetFail("label ", errors.New("containerd fails"))
		next := withPodAnnotations(agenttest.WebOf("busybox:1", ""), imagesByHost("host-02", "busybox:2"))
		h.Apply(next)
		expect("the record cannot be saved", old, old)
		agenttest.MustSucceed(t, os.RemoveAll(blocked))
		expect("the record is saved", webRevision(h), old)
		h.Stop()
		h.Fake.SetFail("label ", nil)
		h.Boot()
		expect("the agent has restarted", webRevision(h), webRevision(h))
		if !agenttest.InLoop(h, func() daemonset.Status { return h.Loop.Specs.Entries[agenttest.Web].OwnStatus }).Kept {
			t.Error("the agent forgot that it kept the pod")
		}
		h.LoseEverything()
		h.Apply(next)
		expect("the data was lost", webRevision(h), webRevision(h))
	})
}
