package agent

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

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/runtime"
)

func TestManifestBecomesAPod(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply(webOf("busybox:1", ""))
		p := h.onlyPod()
		if !podReady(p) || p.Status.Phase != corev1.PodRunning || !strings.HasPrefix(p.Name, "web-") || p.Spec.NodeName != "host-01" {
			t.Errorf("pod %s: %+v", p.Name, p.Status)
		}
		s := h.daemonSet("web").Status
		if s.DesiredNumberScheduled != 1 || s.NumberAvailable != 1 || s.UpdatedNumberScheduled != 1 || s.ObservedGeneration != h.daemonSet("web").Generation {
			t.Errorf("status %+v", s)
		}
		if err := h.delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		if pods, containers := h.pods(), h.fake.List(); len(pods) != 0 || len(containers) != 0 {
			t.Errorf("left behind: pods %s, containers %v", names(pods), containers)
		}
		if entries, _ := os.ReadDir(h.cfg.data().podsDir()); len(entries) != 0 {
			t.Errorf("left behind in the pods' directory: %v", entries)
		}
		if len(h.entries()) != 0 {
			t.Errorf("the loop still knows %v", h.entries())
		}
	})
}

func TestUpdateReplacesThePod(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply(webOf("busybox:1", ""))
		first := h.onlyPod()
		h.apply(webOf("busybox:1", "") + "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: other}}\n")
		if p := h.onlyPod(); p.UID != first.UID {
			t.Error("an equal template replaced the pod")
		}
		h.apply(webOf("busybox:2", ""))
		h.after(pods.HandOverPause)
		second := h.onlyPod()
		if second.UID == first.UID || second.Spec.Containers[0].Image != "busybox:2" {
			t.Errorf("pod %s runs %s", second.Name, second.Spec.Containers[0].Image)
		}
		if list := core.ListCached[api.Object](h.loop.Env, objects.ResourceRevisions); len(list) != 2 {
			t.Errorf("%d revisions", len(list))
		}
		// Going back is the first revision again, under a new number.
		h.apply(webOf("busybox:1", ""))
		h.after(pods.HandOverPause)
		if list := core.ListCached[api.Object](h.loop.Env, objects.ResourceRevisions); len(list) != 2 {
			t.Errorf("%d revisions after going back", len(list))
		}
		if third := h.onlyPod(); third.Labels["controller-revision-hash"] != first.Labels["controller-revision-hash"] {
			t.Errorf("revision %s is not %s again", third.Labels["controller-revision-hash"], first.Labels["controller-revision-hash"])
		}
	})
}

// A DaemonSet follows the host's labels and taints at once.
// Manifests of some age select hosts by labels of other names, which Kubernetes' nodes still have.
func TestOldLabelsOfHosts(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply(webOf("busybox:1", "nodeSelector: {beta.kubernetes.io/os: linux, beta.kubernetes.io/arch: "+goruntime.GOARCH+"}"))
		h.onlyPod()
	})
}

func TestLabelsAndTaintsActAtOnce(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply(webOf("busybox:1", "nodeSelector: {rack: r1}"))
		if pods := h.pods(); len(pods) != 0 {
			t.Fatalf("pods run without the label: %s", names(pods))
		}
		if err := h.changeNode(func(n *corev1.Node) { n.Labels["rack"] = "r1" }); err != nil {
			t.Fatal(err)
		}
		first := h.onlyPod()
		noSchedule := corev1.Taint{Key: "dedicated", Value: "gpu", Effect: corev1.TaintEffectNoSchedule}
		if err := h.changeNode(func(n *corev1.Node) { n.Spec.Taints = append(n.Spec.Taints, noSchedule) }); err != nil {
			t.Fatal(err)
		}
		if p := h.onlyPod(); p.UID != first.UID || h.daemonSet("web").Status.NumberMisscheduled != 1 {
			t.Errorf("NoSchedule: pod %s, status %+v", p.Name, h.daemonSet("web").Status)
		}
		if err := h.changeNode(func(n *corev1.Node) { n.Spec.Taints[0].Effect = corev1.TaintEffectNoExecute }); err != nil {
			t.Fatal(err)
		}
		if pods := h.pods(); len(pods) != 0 {
			t.Errorf("NoExecute left %s", names(pods))
		}
		if err := h.changeNode(func(n *corev1.Node) { n.Spec.Taints = nil }); err != nil {
			t.Fatal(err)
		}
		h.onlyPod()
		if err := h.changeNode(func(n *corev1.Node) { delete(n.Labels, "rack") }); err != nil {
			t.Fatal(err)
		}
		if pods := h.pods(); len(pods) != 0 {
			t.Errorf("the label is gone, but not %s", names(pods))
		}
	})
}

// tolerationSeconds: the pod goes when they are over, also when the agent was restarted meanwhile, and stays away.
func TestEvictionAfterTolerationSeconds(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply(webOf("busybox:1", `tolerations: [{key: broken, operator: Exists, effect: NoExecute, tolerationSeconds: 60}]`))
		if err := h.changeNode(func(n *corev1.Node) {
			n.Spec.Taints = []corev1.Taint{{Key: "broken", Effect: corev1.TaintEffectNoExecute}}
		}); err != nil {
			t.Fatal(err)
		}
		h.after(40 * time.Second)
		h.onlyPod()
		h.stop()
		h.boot()
		h.after(19 * time.Second)
		h.onlyPod()
		h.after(2 * time.Second)
		if pods := h.pods(); len(pods) != 0 {
			t.Fatalf("tolerated for longer than 60 s: %s", names(pods))
		}
		h.after(time.Hour)
		if pods := h.pods(); len(pods) != 0 {
			t.Errorf("came back although the taint stands: %s", names(pods))
		}
		if err := h.changeNode(func(n *corev1.Node) { n.Spec.Taints = nil }); err != nil {
			t.Fatal(err)
		}
		h.onlyPod()
	})
}

// The config file owns what it names; the API owns the rest.
func TestConfigFileOwnsItsLabels(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		for name, change := range map[string]func(*corev1.Node){
			"changed": func(n *corev1.Node) { n.Labels["disktype"] = "hdd" },
			"removed": func(n *corev1.Node) { delete(n.Labels, "disktype") },
			"own":     func(n *corev1.Node) { n.Labels[corev1.LabelHostname] = "other" },
		} {
			err := h.changeNode(change)
			if !apierrors.IsForbidden(err) {
				t.Errorf("%s: %v", name, err)
			}
			if name != "own" && !strings.Contains(err.Error(), h.cfg.File) {
				t.Errorf("%s: the error does not name the file: %v", name, err)
			}
		}
		if err := h.changeNode(func(n *corev1.Node) { n.Labels["rack"], n.Spec.Unschedulable = "r1", true }); err != nil {
			t.Fatal(err)
		}
		h.stop()
		h.cfg.Node.Labels = map[string]string{"rack": "r2"} // the file takes the label over and leaves the other
		h.boot()
		n := h.node()
		if n.Labels["rack"] != "r2" || n.Labels["disktype"] != "" || !n.Spec.Unschedulable {
			t.Errorf("labels %v, unschedulable %v", n.Labels, n.Spec.Unschedulable)
		}
	})
}

func TestPreconditions(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply(webOf("busybox:1", ""))
		ds := h.daemonSet("web")
		w := api.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Object: ds.DeepCopy()}
		check := func(what string, is func(error) bool, change func(*api.Write)) {
			t.Helper()
			w := w
			change(&w)
			if _, err := h.write(w); !is(err) {
				t.Errorf("%s: %v", what, err)
			}
		}
		check("created twice", apierrors.IsAlreadyExists, func(w *api.Write) { w.Create = true })
		check("old resourceVersion", apierrors.IsConflict, func(w *api.Write) { w.ResourceVersion = "1" })
		check("other uid", apierrors.IsConflict, func(w *api.Write) { w.UID = types.UID("x") })
		check("unknown", apierrors.IsNotFound, func(w *api.Write) { w.Name = "nothing"; w.Object = nil })
		check("dry run", func(err error) bool { return err == nil }, func(w *api.Write) { w.Object = nil; w.DryRun = true })
		if h.daemonSet("web").UID != ds.UID {
			t.Error("a dry run deleted it")
		}
	})
}

func TestNamespaceTakesItsObjectsAlong(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply("{apiVersion: v1, kind: Namespace, metadata: {name: logs}}\n---\n" + strings.Replace(webOf("busybox:1", ""), "name: web}", "name: web, namespace: logs}", 1))
		h.onlyPod()
		if err := h.delete(objects.Resources["Namespace"], "", "logs"); err != nil {
			t.Fatal(err)
		}
		if pods := h.pods(); len(pods) != 0 {
			t.Errorf("pods of the deleted namespace: %s", names(pods))
		}
		if err := h.delete(objects.Resources["Namespace"], "", "default"); !apierrors.IsForbidden(err) {
			t.Errorf("deleting default: %v", err)
		}
	})
}

// A bug in one request is that request's error.
func TestPanicIsAnError(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.mayPanic = true
		h.apply(webOf("busybox:1", ""))
		if err := h.do(func() error { panic("no reason") }); err == nil || !strings.Contains(err.Error(), "no reason") {
			t.Errorf("%v", err)
		}
		h.apply(webOf("busybox:2", ""))
		h.after(pods.HandOverPause)
		if p := h.onlyPod(); p.Spec.Containers[0].Image != "busybox:2" {
			t.Error("the loop does not go on")
		}
	})
}

// A missing image takes nothing down but what depends on it, and is tried again.
func TestMissingImage(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.fake.SetFail("image nothing", errors.New("not found in the registry"))
		h.apply(webOf("nothing", ""))
		h.after(time.Second)
		p := h.onlyPod()
		if w := p.Status.ContainerStatuses[0].State.Waiting; w == nil || w.Reason != "ErrImagePull" && w.Reason != "ImagePullBackOff" {
			t.Errorf("%+v", p.Status.ContainerStatuses[0].State)
		}
		if c := h.daemonSet("web").Status.Conditions[0]; !strings.Contains(c.Message, "not found in the registry") {
			t.Errorf("the DaemonSet does not say why: %+v", c)
		}
		h.fake.SetFail("image nothing", nil)
		h.after(5 * time.Minute)
		if !podReady(h.onlyPod()) {
			t.Error("not tried again")
		}
	})
}

// Hundreds of pods come and go, with PICKET_SOAK a thousand; nothing of them stays.
func TestNothingGrows(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply(webOf("busybox:1", ""))
		cycle := func(n int) {
			for range n {
				if err := h.delete(pods.Resource, "default", h.onlyPod().Name); err != nil {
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
		h.onlyPod()
		if n := goruntime.NumGoroutine(); n > goroutines {
			t.Errorf("%d goroutines have become %d", goroutines, n)
		}
		if n := openFiles(t); n > files {
			t.Errorf("%d open files have become %d", files, n)
		}
		if n := len(h.fake.List()); n != 1 {
			t.Errorf("%d containers", n)
		}
		if entries, _ := os.ReadDir(h.cfg.data().podsDir()); len(entries) != 2 {
			t.Errorf("%d entries in the pods' directory", len(entries))
		}
		if n := len(core.ListCached[api.Object](h.loop.Env, events.Resource)); n > events.EventsLimit {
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
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply(webOf("busybox:1", ""))
		h.fake.Emit(runtime.Event{Kind: runtime.EventExit, ContainerID: "other-0", PodUID: "other", ExitCode: 1})
		h.fake.Emit(runtime.Event{Kind: runtime.EventExit, ContainerID: string(h.onlyPod().UID) + "-web-7", PodUID: string(h.onlyPod().UID)})
		h.fake.Emit(runtime.Event{Kind: runtime.EventConnected})
		h.after(time.Second)
		if p := h.onlyPod(); !podReady(p) || p.Status.ContainerStatuses[0].RestartCount != 0 {
			t.Errorf("%+v", p.Status)
		}
	})
}

// What could not be carried out (here: no record can be written) is tried again, although nothing else happens.
func TestFailedActionsAreTriedAgain(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		inTheWay := func() {
			if err := errors.Join(os.Rename(h.cfg.data().podsDir(), h.cfg.data().podsDir()+".away"), os.WriteFile(h.cfg.data().podsDir(), nil, 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		outOfTheWay := func() {
			if err := errors.Join(os.Remove(h.cfg.data().podsDir()), os.Rename(h.cfg.data().podsDir()+".away", h.cfg.data().podsDir())); err != nil {
				t.Fatal(err)
			}
		}
		inTheWay()
		h.apply(webOf("busybox:1", ""))
		if pods := h.pods(); len(pods) != 0 || h.eventsOf("FailedCreate") == nil {
			t.Errorf("pods %s, events %q", names(pods), h.eventsOf("FailedCreate"))
		}
		h.after(time.Hour / 2)
		if list := h.eventsOf("FailedCreate"); len(list) != 1 {
			t.Errorf("%d events say the same: %q", len(list), list)
		}
		outOfTheWay()
		h.after(2 * core.Tick)
		h.onlyPod()
		inTheWay()
		if err := h.delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		if len(h.running()) != 1 || h.eventsOf("FailedDelete") == nil {
			t.Error("the pod was stopped without a record of it")
		}
		outOfTheWay()
		h.after(2 * core.Tick)
		if pods := h.pods(); len(pods) != 0 {
			t.Error("the deletion is not tried again")
		}
	})
}

// Every plan is measured.
func TestPlansAreMeasured(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		n := 0
		if err := h.do(func() error { h.loop.rollout.ObservePlan = func(time.Duration) { n++ }; return nil }); err != nil {
			t.Fatal(err)
		}
		h.apply(webOf("busybox:1", ""))
		if err := h.do(func() error { return nil }); err != nil || n == 0 {
			t.Errorf("%d plans: %v", n, err)
		}
	})
}

// Each late plan wakes an idle host, and a host may have a hundred DaemonSets.
func TestAnAvailableDaemonSetIsNotPlannedAgain(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply(webOf("busybox:1", ""))
		h.after(time.Second)
		if status := h.daemonSet("web").Status; status.NumberAvailable != 1 {
			t.Fatalf("the pod is not available: %+v", status)
		}
		plans := 0
		if err := h.do(func() error { h.loop.rollout.ObservePlan = func(time.Duration) { plans++ }; return nil }); err != nil {
			t.Fatal(err)
		}
		h.after(time.Minute)
		if err := h.do(func() error { return nil }); err != nil || plans > 0 {
			t.Errorf("%d plans in an idle minute: %v", plans, err)
		}
	})
}

// A host that has had no file of an object must not bring back what the fleet has left behind, whatever
// others have changed in the object meanwhile; the content that was applied last does nothing, and changes nothing back.
func TestNewPathWithOldContent(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		file := func(path, image string) {
			t.Helper()
			h.file(path, webOf(image, ""))
		}
		change := func(f func(*appsv1.DaemonSet)) {
			t.Helper()
			ds := h.daemonSet("web").DeepCopy()
			f(ds)
			if _, err := h.write(api.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Object: ds}); err != nil {
				t.Fatal(err)
			}
		}
		image := func(want string) {
			t.Helper()
			if got := h.daemonSet("web").Spec.Template.Spec.Containers[0].Image; got != want {
				t.Errorf("the image is %s, not %s", got, want)
			}
		}
		file("a.yaml", "busybox:0")
		change(func(ds *appsv1.DaemonSet) { ds.Labels = map[string]string{"team": "x"} })
		file("a.yaml", "busybox:1")
		file("a.yaml", "busybox:2")
		h.lateFile("b.yaml", webOf("busybox:1", ""))
		image("busybox:2")
		if len(h.eventsOf("ManifestOutdated")) != 1 {
			t.Errorf("events: %v", h.eventsOf("ManifestOutdated"))
		}
		change(func(ds *appsv1.DaemonSet) { ds.Spec.Template.Spec.Containers[0].Image = "busybox:3" }) // kubectl set image
		file("c.yaml", "busybox:2")
		image("busybox:3")
		if h.daemonSet("web").Labels["team"] != "x" {
			t.Error("somebody else's label is gone")
		}
		file("a.yaml", "busybox:1") // git revert: this host has had a later content
		image("busybox:1")
		if err := h.delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		file("d.yaml", "busybox:1")
		if _, back := h.loop.Cache.Get(objects.ResourceDaemonSets, "default", "web"); back {
			t.Error("a deleted DaemonSet came back with a new host")
		}
		file("d.yaml", "busybox:4")
		image("busybox:4")
	})
}

// A DaemonSet over which the planner panics is that DaemonSet's trouble.
func TestPlannerPanics(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.mayPanic = true
		h.apply(webOf("busybox:1", ""))
		if err := h.do(func() error {
			d := h.loop.specs.EntryOf(types.NamespacedName{Namespace: "default", Name: "web"})
			d.Revisions = append(d.Revisions, nil)
			d.MarkDirty()
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		if len(h.eventsOf("Panic")) != 1 {
			t.Errorf("events: %v", h.eventsOf("Panic"))
		}
		h.apply(strings.ReplaceAll(webOf("busybox:1", ""), "name: web", "name: other"))
		if pods := h.pods(); len(pods) != 2 {
			t.Errorf("pods: %s", names(pods))
		}
	})
}
