package agent_test

import (
	"errors"
	"os"
	goruntime "runtime"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/runtime"
)

func TestManifestBecomesAPod(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		p := h.OnlyPod()
		if !agent.PodReady(p) || p.Status.Phase != corev1.PodRunning || !strings.HasPrefix(p.Name, "web-") || p.Spec.NodeName != "host-01" {
			t.Errorf("pod %s: %+v", p.Name, p.Status)
		}
		s := h.DaemonSet("web").Status
		if s.DesiredNumberScheduled != 1 || s.NumberAvailable != 1 || s.UpdatedNumberScheduled != 1 || s.ObservedGeneration != h.DaemonSet("web").Generation {
			t.Errorf("status %+v", s)
		}
		if err := h.Delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		if pods, containers := h.Pods(), h.Fake.List(); len(pods) != 0 || len(containers) != 0 {
			t.Errorf("left behind: pods %s, containers %v", agenttest.PodNames(pods), containers)
		}
		if entries, _ := os.ReadDir(agent.DataDir(h.Config.DataDir).PodsDir()); len(entries) != 0 {
			t.Errorf("left behind in the pods' directory: %v", entries)
		}
		if len(h.Entries()) != 0 {
			t.Errorf("the loop still knows %v", h.Entries())
		}
	})
}

func TestUpdateReplacesThePod(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		first := h.OnlyPod()
		h.Apply(agenttest.WebOf("busybox:1", "") + "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: other}}\n")
		if p := h.OnlyPod(); p.UID != first.UID {
			t.Error("an equal template replaced the pod")
		}
		h.Apply(agenttest.WebOf("busybox:2", ""))
		h.After(pods.HandOverPause)
		second := h.OnlyPod()
		if second.UID == first.UID || second.Spec.Containers[0].Image != "busybox:2" {
			t.Errorf("pod %s runs %s", second.Name, second.Spec.Containers[0].Image)
		}
		if list := core.ListCached[cache.Object](h.Loop.Env, objects.ResourceRevisions); len(list) != 2 {
			t.Errorf("%d revisions", len(list))
		}
		// Going back is the first revision again, under a new number.
		h.Apply(agenttest.WebOf("busybox:1", ""))
		h.After(pods.HandOverPause)
		if list := core.ListCached[cache.Object](h.Loop.Env, objects.ResourceRevisions); len(list) != 2 {
			t.Errorf("%d revisions after going back", len(list))
		}
		if third := h.OnlyPod(); third.Labels["controller-revision-hash"] != first.Labels["controller-revision-hash"] {
			t.Errorf("revision %s is not %s again", third.Labels["controller-revision-hash"], first.Labels["controller-revision-hash"])
		}
	})
}

// A DaemonSet follows the host's labels and taints at once.
// Manifests of some age select hosts by labels of other names, which Kubernetes' nodes still have.
func TestOldLabelsOfHosts(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", "nodeSelector: {beta.kubernetes.io/os: linux, beta.kubernetes.io/arch: "+goruntime.GOARCH+"}"))
		h.OnlyPod()
	})
}

func TestLabelsAndTaintsActAtOnce(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", "nodeSelector: {rack: r1}"))
		if pods := h.Pods(); len(pods) != 0 {
			t.Fatalf("pods run without the label: %s", agenttest.PodNames(pods))
		}
		if err := h.ChangeNode(func(n *corev1.Node) { n.Labels["rack"] = "r1" }); err != nil {
			t.Fatal(err)
		}
		first := h.OnlyPod()
		noSchedule := corev1.Taint{Key: "dedicated", Value: "gpu", Effect: corev1.TaintEffectNoSchedule}
		if err := h.ChangeNode(func(n *corev1.Node) { n.Spec.Taints = append(n.Spec.Taints, noSchedule) }); err != nil {
			t.Fatal(err)
		}
		if p := h.OnlyPod(); p.UID != first.UID || h.DaemonSet("web").Status.NumberMisscheduled != 1 {
			t.Errorf("NoSchedule: pod %s, status %+v", p.Name, h.DaemonSet("web").Status)
		}
		if err := h.ChangeNode(func(n *corev1.Node) { n.Spec.Taints[0].Effect = corev1.TaintEffectNoExecute }); err != nil {
			t.Fatal(err)
		}
		if pods := h.Pods(); len(pods) != 0 {
			t.Errorf("NoExecute left %s", agenttest.PodNames(pods))
		}
		if err := h.ChangeNode(func(n *corev1.Node) { n.Spec.Taints = nil }); err != nil {
			t.Fatal(err)
		}
		h.OnlyPod()
		if err := h.ChangeNode(func(n *corev1.Node) { delete(n.Labels, "rack") }); err != nil {
			t.Fatal(err)
		}
		if pods := h.Pods(); len(pods) != 0 {
			t.Errorf("the label is gone, but not %s", agenttest.PodNames(pods))
		}
	})
}

// tolerationSeconds: the pod goes when they are over, also when the agent was restarted meanwhile, and stays away.
func TestEvictionAfterTolerationSeconds(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", `tolerations: [{key: broken, operator: Exists, effect: NoExecute, tolerationSeconds: 60}]`))
		if err := h.ChangeNode(func(n *corev1.Node) {
			n.Spec.Taints = []corev1.Taint{{Key: "broken", Effect: corev1.TaintEffectNoExecute}}
		}); err != nil {
			t.Fatal(err)
		}
		h.After(40 * time.Second)
		h.OnlyPod()
		h.Stop()
		h.Boot()
		h.After(19 * time.Second)
		h.OnlyPod()
		h.After(2 * time.Second)
		if pods := h.Pods(); len(pods) != 0 {
			t.Fatalf("tolerated for longer than 60 s: %s", agenttest.PodNames(pods))
		}
		h.After(time.Hour)
		if pods := h.Pods(); len(pods) != 0 {
			t.Errorf("came back although the taint stands: %s", agenttest.PodNames(pods))
		}
		if err := h.ChangeNode(func(n *corev1.Node) { n.Spec.Taints = nil }); err != nil {
			t.Fatal(err)
		}
		h.OnlyPod()
	})
}

// The config file owns what it names; the API owns the rest.
func TestConfigFileOwnsItsLabels(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		for name, change := range map[string]func(*corev1.Node){
			"changed": func(n *corev1.Node) { n.Labels["disktype"] = "hdd" },
			"removed": func(n *corev1.Node) { delete(n.Labels, "disktype") },
			"own":     func(n *corev1.Node) { n.Labels[corev1.LabelHostname] = "other" },
		} {
			err := h.ChangeNode(change)
			if !apierrors.IsForbidden(err) {
				t.Errorf("%s: %v", name, err)
			}
			if name != "own" && !strings.Contains(err.Error(), h.Config.File) {
				t.Errorf("%s: the error does not name the file: %v", name, err)
			}
		}
		if err := h.ChangeNode(func(n *corev1.Node) { n.Labels["rack"], n.Spec.Unschedulable = "r1", true }); err != nil {
			t.Fatal(err)
		}
		h.Stop()
		h.Config.Node.Labels = map[string]string{"rack": "r2"} // the file takes the label over and leaves the other
		h.Boot()
		n := h.Node()
		if n.Labels["rack"] != "r2" || n.Labels["disktype"] != "" || !n.Spec.Unschedulable {
			t.Errorf("labels %v, unschedulable %v", n.Labels, n.Spec.Unschedulable)
		}
	})
}

func TestPreconditions(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		ds := h.DaemonSet("web")
		w := cache.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Object: ds.DeepCopy()}
		check := func(what string, is func(error) bool, change func(*cache.Write)) {
			t.Helper()
			w := w
			change(&w)
			if _, err := h.Write(w); !is(err) {
				t.Errorf("%s: %v", what, err)
			}
		}
		check("created twice", apierrors.IsAlreadyExists, func(w *cache.Write) { w.Create = true })
		check("old resourceVersion", apierrors.IsConflict, func(w *cache.Write) { w.ResourceVersion = "1" })
		check("other uid", apierrors.IsConflict, func(w *cache.Write) { w.UID = types.UID("x") })
		check("unknown", apierrors.IsNotFound, func(w *cache.Write) { w.Name = "nothing"; w.Object = nil })
		check("dry run", func(err error) bool { return err == nil }, func(w *cache.Write) { w.Object = nil; w.DryRun = true })
		if h.DaemonSet("web").UID != ds.UID {
			t.Error("a dry run deleted it")
		}
	})
}

func TestNamespaceTakesItsObjectsAlong(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply("{apiVersion: v1, kind: Namespace, metadata: {name: logs}}\n---\n" + strings.Replace(agenttest.WebOf("busybox:1", ""), "name: web}", "name: web, namespace: logs}", 1))
		h.OnlyPod()
		if err := h.Delete(objects.Resources["Namespace"], "", "logs"); err != nil {
			t.Fatal(err)
		}
		if pods := h.Pods(); len(pods) != 0 {
			t.Errorf("pods of the deleted namespace: %s", agenttest.PodNames(pods))
		}
		if err := h.Delete(objects.Resources["Namespace"], "", "default"); !apierrors.IsForbidden(err) {
			t.Errorf("deleting default: %v", err)
		}
	})
}

// A bug in one request is that request's error.
func TestPanicIsAnError(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.MayPanic = true
		h.Apply(agenttest.WebOf("busybox:1", ""))
		if err := h.Do(func() error { panic("no reason") }); err == nil || !strings.Contains(err.Error(), "no reason") {
			t.Errorf("%v", err)
		}
		h.Apply(agenttest.WebOf("busybox:2", ""))
		h.After(pods.HandOverPause)
		if p := h.OnlyPod(); p.Spec.Containers[0].Image != "busybox:2" {
			t.Error("the loop does not go on")
		}
	})
}

// A missing image takes nothing down but what depends on it, and is tried again.
func TestMissingImage(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Fake.SetFail("image nothing", errors.New("not found in the registry"))
		h.Apply(agenttest.WebOf("nothing", ""))
		h.After(time.Second)
		p := h.OnlyPod()
		if w := p.Status.ContainerStatuses[0].State.Waiting; w == nil || w.Reason != "ErrImagePull" && w.Reason != "ImagePullBackOff" {
			t.Errorf("%+v", p.Status.ContainerStatuses[0].State)
		}
		if c := h.DaemonSet("web").Status.Conditions[0]; !strings.Contains(c.Message, "not found in the registry") {
			t.Errorf("the DaemonSet does not say why: %+v", c)
		}
		h.Fake.SetFail("image nothing", nil)
		h.After(5 * time.Minute)
		if !agent.PodReady(h.OnlyPod()) {
			t.Error("not tried again")
		}
	})
}

// Hundreds of pods come and go, with PICKET_SOAK a thousand; nothing of them stays.
func TestNothingGrows(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		cycle := func(n int) {
			for range n {
				if err := h.Delete(pods.Resource, "default", h.OnlyPod().Name); err != nil {
					t.Fatal(err)
				}
			}
		}
		cycle(50)
		goroutines, files := goruntime.NumGoroutine(), openFiles(t)
		if os.Getenv("PICKET_SOAK") != "" {
			cycle(600)
		}
		cycle(400)
		h.OnlyPod()
		if n := goruntime.NumGoroutine(); n > goroutines {
			t.Errorf("%d goroutines have become %d", goroutines, n)
		}
		if n := openFiles(t); n > files {
			t.Errorf("%d open files have become %d", files, n)
		}
		if n := len(h.Fake.List()); n != 1 {
			t.Errorf("%d containers", n)
		}
		if entries, _ := os.ReadDir(agent.DataDir(h.Config.DataDir).PodsDir()); len(entries) != 2 {
			t.Errorf("%d entries in the pods' directory", len(entries))
		}
		if n := len(core.ListCached[cache.Object](h.Loop.Env, events.Resource)); n > events.EventsLimit {
			t.Errorf("%d events", n)
		}
	})
}

func openFiles(t *testing.T) int {
	t.Helper()
	entries, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Fatal(err)
	}
	return len(entries)
}

// News of containers that nobody knows is no news.
func TestStrangeEvents(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		h.Fake.Emit(runtime.Event{Kind: runtime.EventExit, ContainerID: "other-0", PodUID: "other", ExitCode: 1})
		h.Fake.Emit(runtime.Event{Kind: runtime.EventExit, ContainerID: podspec.LongContainerID(h.OnlyPod(), "web", 7), PodUID: string(h.OnlyPod().UID)})
		h.Fake.Emit(runtime.Event{Kind: runtime.EventConnected})
		h.After(time.Second)
		if p := h.OnlyPod(); !agent.PodReady(p) || p.Status.ContainerStatuses[0].RestartCount != 0 {
			t.Errorf("%+v", p.Status)
		}
	})
}

// What could not be carried out (here: no record can be written) is tried again, although nothing else happens.
func TestFailedActionsAreTriedAgain(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		inTheWay := func() {
			if err := errors.Join(os.Rename(agent.DataDir(h.Config.DataDir).PodsDir(), agent.DataDir(h.Config.DataDir).PodsDir()+".away"), os.WriteFile(agent.DataDir(h.Config.DataDir).PodsDir(), nil, 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		outOfTheWay := func() {
			if err := errors.Join(os.Remove(agent.DataDir(h.Config.DataDir).PodsDir()), os.Rename(agent.DataDir(h.Config.DataDir).PodsDir()+".away", agent.DataDir(h.Config.DataDir).PodsDir())); err != nil {
				t.Fatal(err)
			}
		}
		inTheWay()
		h.Apply(agenttest.WebOf("busybox:1", ""))
		if pods := h.Pods(); len(pods) != 0 || h.EventsOf("FailedCreate") == nil {
			t.Errorf("pods %s, events %q", agenttest.PodNames(pods), h.EventsOf("FailedCreate"))
		}
		h.After(time.Hour / 2)
		if list := h.EventsOf("FailedCreate"); len(list) != 1 {
			t.Errorf("%d events say the same: %q", len(list), list)
		}
		outOfTheWay()
		h.After(2 * core.Tick)
		h.OnlyPod()
		inTheWay()
		if err := h.Delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		if len(h.Running()) != 1 || h.EventsOf("FailedDelete") == nil {
			t.Error("the pod was stopped without a record of it")
		}
		outOfTheWay()
		h.After(2 * core.Tick)
		if pods := h.Pods(); len(pods) != 0 {
			t.Error("the deletion is not tried again")
		}
	})
}

// Every plan is measured.
func TestPlansAreMeasured(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		n := 0
		if err := h.Do(func() error { h.Loop.Rollout.ObservePlan = func(time.Duration) { n++ }; return nil }); err != nil {
			t.Fatal(err)
		}
		h.Apply(agenttest.WebOf("busybox:1", ""))
		if err := h.Do(func() error { return nil }); err != nil || n == 0 {
			t.Errorf("%d plans: %v", n, err)
		}
	})
}

// Each late plan wakes an idle host, and a host may have a hundred DaemonSets.
func TestAnAvailableDaemonSetIsNotPlannedAgain(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		h.After(time.Second)
		if status := h.DaemonSet("web").Status; status.NumberAvailable != 1 {
			t.Fatalf("the pod is not available: %+v", status)
		}
		h.After(15 * time.Second) // a door stores that the update is complete

		plans := 0
		if err := h.Do(func() error { h.Loop.Rollout.ObservePlan = func(time.Duration) { plans++ }; return nil }); err != nil {
			t.Fatal(err)
		}
		h.After(time.Minute)
		if err := h.Do(func() error { return nil }); err != nil || plans > 0 {
			t.Errorf("%d plans in an idle minute: %v", plans, err)
		}
	})
}

// A host that has had no file of an object must not bring back what the fleet has left behind, whatever
// others have changed in the object meanwhile; the content that was applied last does nothing, and changes nothing back.
func TestNewPathWithOldContent(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		file := func(path, image string) {
			t.Helper()
			h.File(path, agenttest.WebOf(image, ""))
		}
		change := func(f func(*appsv1.DaemonSet)) {
			t.Helper()
			ds := h.DaemonSet("web").DeepCopy()
			f(ds)
			if _, err := h.Write(cache.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Object: ds}); err != nil {
				t.Fatal(err)
			}
		}
		image := func(want string) {
			t.Helper()
			if got := h.DaemonSet("web").Spec.Template.Spec.Containers[0].Image; got != want {
				t.Errorf("the image is %s, not %s", got, want)
			}
		}
		file("a.yaml", "busybox:0")
		change(func(ds *appsv1.DaemonSet) { ds.Labels = map[string]string{"team": "x"} })
		file("a.yaml", "busybox:1")
		file("a.yaml", "busybox:2")
		h.LateFile("b.yaml", agenttest.WebOf("busybox:1", ""))
		image("busybox:2")
		if len(h.EventsOf("ManifestOutdated")) != 1 {
			t.Errorf("events: %v", h.EventsOf("ManifestOutdated"))
		}
		change(func(ds *appsv1.DaemonSet) { ds.Spec.Template.Spec.Containers[0].Image = "busybox:3" }) // kubectl set image
		file("c.yaml", "busybox:2")
		image("busybox:3")
		if h.DaemonSet("web").Labels["team"] != "x" {
			t.Error("somebody else's label is gone")
		}
		file("a.yaml", "busybox:1") // git revert: this host has had a later content
		image("busybox:1")
		if err := h.Delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		file("d.yaml", "busybox:1")
		if _, back := h.Loop.Cache.Get(objects.ResourceDaemonSets, "default", "web"); back {
			t.Error("a deleted DaemonSet came back with a new host")
		}
		file("d.yaml", "busybox:4")
		image("busybox:4")
	})
}

// A DaemonSet over which the planner panics is that DaemonSet's trouble.
func TestPlannerPanics(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.MayPanic = true
		h.Apply(agenttest.WebOf("busybox:1", ""))
		if err := h.Do(func() error {
			d := h.Loop.Specs.EntryOf(types.NamespacedName{Namespace: "default", Name: "web"})
			d.Revisions = append(d.Revisions, nil)
			d.MarkDirty()
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		if len(h.EventsOf("Panic")) != 1 {
			t.Errorf("events: %v", h.EventsOf("Panic"))
		}
		h.Apply(strings.ReplaceAll(agenttest.WebOf("busybox:1", ""), "name: web", "name: other"))
		if pods := h.Pods(); len(pods) != 2 {
			t.Errorf("pods: %s", agenttest.PodNames(pods))
		}
	})
}
