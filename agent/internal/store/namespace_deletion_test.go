package store

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
)

// namespacePhase is how a host shows a namespace; "" when it does not.
func namespacePhase(h *agenttest.Host, name string) corev1.NamespacePhase {
	o, ok := h.Loop.Cache.Get(objects.Resources[manifest.KindNamespace], "", name)
	if !ok {
		return ""
	}
	return o.(*corev1.Namespace).Status.Phase
}

// A namespace that is deleted ends everywhere with its last pod, whose last word does not bring it back.
func TestDeletedNamespaceEndsWithItsPods(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		one, two := f.Hosts[0], f.Hosts[1]
		shown := func(phase corev1.NamespacePhase) func() bool {
			return func() bool {
				return f.Everywhere(func(h *agenttest.FleetHost) bool { return namespacePhase(h.Host, "lab") == phase })
			}
		}
		one.Apply("apiVersion: v1\nkind: Namespace\nmetadata: {name: lab}")
		f.Within(10*time.Second, "it is there", shown(corev1.NamespaceActive))
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "look", Namespace: "lab"}}
		p.Spec.NodeName, p.Spec.Containers = two.Loop.Node.Name, []corev1.Container{{Name: "look", Image: "busybox:1"}}
		if _, err := two.Write(cache.Write{Resource: pods.Resource, Namespace: "lab", Name: "look", Object: p, Create: true}); err != nil {
			t.Fatal(err)
		}
		f.Within(10*time.Second, "the other host shows its pod", func() bool {
			o, ok := one.Loop.Cache.Get(pods.Resource, "lab", "look")
			return ok && agent.PodReady(o.(*corev1.Pod))
		})
		two.Fake.SetDeaf("look-0") // it takes its grace period
		if err := one.Delete(objects.Resources[manifest.KindNamespace], "", "lab"); err != nil {
			t.Fatal(err)
		}
		f.Within(2*time.Second, "it ends", shown(corev1.NamespaceTerminating))
		time.Sleep(20 * time.Second)
		if !shown(corev1.NamespaceTerminating)() {
			t.Errorf("while its pod has yet to end: %q, %q", namespacePhase(one.Host, "lab"), namespacePhase(two.Host, "lab"))
		}
		f.Within(time.Minute, "it has ended", shown(""))
		if time.Sleep(5 * time.Minute); !shown("")() {
			t.Errorf("long after its end: %q, %q", namespacePhase(one.Host, "lab"), namespacePhase(two.Host, "lab"))
		}
	})
}

// A namespace that is there because something is in it goes on every host, and is back with something new in it.
func TestNamespaceThatNobodyWrote(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		one, two := f.Hosts[0], f.Hosts[1]
		everywhere := func(phase corev1.NamespacePhase) func() bool {
			return func() bool {
				return f.Everywhere(func(h *agenttest.FleetHost) bool { return namespacePhase(h.Host, "lab") == phase })
			}
		}
		const settings = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: settings, namespace: lab}"
		for range 2 {
			one.Apply(settings)
			f.Within(2*time.Second, "it is there", everywhere(corev1.NamespaceActive))
			if err := two.Delete(objects.Resources[manifest.KindNamespace], "", "lab"); err != nil {
				t.Fatal(err)
			}
			f.Within(2*time.Second, "it is gone", everywhere(""))
		}
		one.Apply(settings)
		f.Within(2*time.Second, "it is back", everywhere(corev1.NamespaceActive))
		two.Kill()
		two.Boot()
		if phase := namespacePhase(two.Host, "lab"); phase != corev1.NamespaceActive {
			t.Errorf("after a restart: %q", phase)
		}
	})
}

// A namespace that was deleted and is used again stays, with a pod that belongs to no DaemonSet, when an agent starts and when the deletion
// is signed anew.
func TestNamespaceThatIsUsedAgain(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		one, two := f.Hosts[0], f.Hosts[1]
		const settings = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: settings, namespace: lab}"
		one.Apply(settings)
		if err := one.Delete(objects.Resources[manifest.KindNamespace], "", "lab"); err != nil {
			t.Fatal(err)
		}
		one.Apply(settings)
		time.Sleep(10 * time.Second)
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "look", Namespace: "lab"}}
		p.Spec.NodeName, p.Spec.Containers = two.Loop.Node.Name, []corev1.Container{{Name: "look", Image: "busybox:1"}}
		if _, err := two.Write(cache.Write{Resource: pods.Resource, Namespace: "lab", Name: "look", Object: p, Create: true}); err != nil {
			t.Fatal(err)
		}
		isUsed := func() bool {
			return len(two.Running()) == 1 && f.Everywhere(func(h *agenttest.FleetHost) bool { return namespacePhase(h.Host, "lab") == corev1.NamespaceActive })
		}
		f.Within(10*time.Second, "its pod runs", isUsed)
		two.Kill()
		two.Boot()
		if time.Sleep(time.Minute); !isUsed() {
			t.Errorf("after a restart: %q, %d pods", namespacePhase(two.Host, "lab"), len(two.Running()))
		}
		deletion := cluster.Write{Key: "Namespace//lab", Deleted: true}
		if err := one.Do(func() error { return one.Loop.Commit([]cluster.Write{deletion}) }); err != nil {
			t.Fatal(err)
		}
		if time.Sleep(time.Minute); !isUsed() {
			t.Errorf("signed anew: %q, %d pods", namespacePhase(two.Host, "lab"), len(two.Running()))
		}
		// The deletion of its contents may arrive after its own.
		for _, w := range []cluster.Write{deletion, {Key: "ConfigMap/lab/settings", Deleted: true}} {
			if err := one.Do(func() error { return one.Loop.Commit([]cluster.Write{w}) }); err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Second)
		}
		f.Within(time.Minute, "it ends", func() bool { return len(two.Running()) == 0 && namespacePhase(two.Host, "lab") == "" })
	})
}

// Who deletes a DaemonSet in the foreground sees it until its last pod has gone. A host that is down holds nothing up.
func TestDeleteInTheForeground(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		one, two, three := f.Hosts[0], f.Hosts[1], f.Hosts[2]
		one.Apply(agenttest.WebOf("busybox:1", ""))
		f.Within(10*time.Second, "web runs everywhere", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(3, 3) })
		})
		three.Kill()
		f.Within(time.Minute, "a host is missed", func() bool { return one.NodeReady("host-03") == corev1.ConditionUnknown })
		two.Fake.SetDeaf("web-0")
		if _, err := one.Write(cache.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Foreground: true}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(20 * time.Second)
		if ds := one.DaemonSet("web"); ds.DeletionTimestamp == nil || len(ds.Finalizers) != 1 || ds.Finalizers[0] != metav1.FinalizerDeleteDependents {
			t.Errorf("while a pod has yet to end: %+v", ds.ObjectMeta)
		}
		again := one.DaemonSet("web").DeepCopy()
		if _, err := one.Write(cache.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Object: again}); !apierrors.IsConflict(err) {
			t.Errorf("a change of what is deleted: %v", err)
		}
		f.Within(time.Minute, "it is gone with its pods", func() bool {
			return len(core.ListCached[*appsv1.DaemonSet](one.Loop.Env, objects.ResourceDaemonSets)) == 0
		})
		if len(two.Running()) != 0 {
			t.Error("it went before its pods")
		}
		one.Apply(agenttest.WebOf("busybox:1", ""))
		if err := one.Delete(objects.ResourceDaemonSets, "default", "web"); err != nil || len(core.ListCached[*appsv1.DaemonSet](one.Loop.Env, objects.ResourceDaemonSets)) != 0 {
			t.Errorf("in the background it goes at once: %v", err)
		}
	})
}
