package agent

import (
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/store/conflicts"
)

// edit changes the DaemonSet web as a client does that reads it before.
func (h *testHost) edit(change func(*appsv1.DaemonSet)) {
	h.t.Helper()
	ds := h.daemonSet("web").DeepCopy()
	change(ds)
	if _, err := h.write(api.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Object: ds, ResourceVersion: ds.ResourceVersion}); err != nil {
		h.t.Fatal(err)
	}
}

func setVariable(name, value string) func(*appsv1.DaemonSet) {
	return func(ds *appsv1.DaemonSet) {
		c := &ds.Spec.Template.Spec.Containers[0]
		for i := range c.Env {
			if c.Env[i].Name == name {
				c.Env[i].Value = value
				return
			}
		}
		c.Env = append(c.Env, corev1.EnvVar{Name: name, Value: value})
	}
}

func setAnnotation(name, value string) func(*appsv1.DaemonSet) {
	return func(ds *appsv1.DaemonSet) {
		if ds.Annotations == nil {
			ds.Annotations = map[string]string{}
		}
		ds.Annotations[name] = value
	}
}

func variables(ds *appsv1.DaemonSet) string {
	var list []string
	for _, v := range ds.Spec.Template.Spec.Containers[0].Env {
		list = append(list, v.Name+"="+v.Value)
	}
	return strings.Join(list, " ")
}

// Both sides of a partition change the same DaemonSet: all of it is in force after it, and only pods that lack something
// are replaced.
func TestAWriteOutlivesAPartition(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		one, three := f.hosts[0], f.hosts[2]
		one.apply(webOf("busybox", ""))
		f.within(10*time.Second, "web runs", func() bool { return f.everywhere(func(h *fleetHost) bool { return h.webReady(3, 3) }) })
		f.net.Partition([]string{"host-03"}, []string{"host-01", "host-02"})
		time.Sleep(30 * time.Second)
		one.edit(setVariable("A", "1"))
		three.edit(setAnnotation("x", "1"))
		three.edit(setAnnotation("y", "2"))
		time.Sleep(30 * time.Second)
		before := map[*fleetHost]string{}
		for _, h := range f.hosts {
			before[h] = h.running()[0].ID
		}
		f.net.Heal()
		f.within(20*time.Second, "all is in force everywhere", func() bool {
			return f.everywhere(func(h *fleetHost) bool {
				ds := h.daemonSet("web")
				return variables(ds) == "A=1" && ds.Annotations["x"] == "1" && ds.Annotations["y"] == "2" && h.webReady(3, 3) && ds.Status.UpdatedNumberScheduled == 3
			})
		})
		for _, h := range f.hosts {
			if restarted := h.running()[0].ID != before[h]; restarted != (h == three) {
				t.Errorf("%s had a container with the variable: %t; it has another one now: %t", h.cfg.Node.Name, h != three, restarted)
			}
			if told := h.eventsOf("Overwritten"); len(told) > 0 {
				t.Errorf("%s tells of a write that was not lost: %v", h.cfg.Node.Name, told)
			}
			f.within(10*time.Second, h.cfg.Node.Name+" has no lost write left", func() bool { return len(h.loop.Store.Lost()) == 0 })
		}
	})
}

// The door that took the lost write is gone: another one that has it places it after a moment, for which the pods wait.
func TestPodsWaitForALostWrite(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		one, two, three := f.hosts[0], f.hosts[1], f.hosts[2]
		one.apply(webUpdating("busybox", "2", ""))
		f.within(10*time.Second, "web runs", func() bool { return f.everywhere(func(h *fleetHost) bool { return h.webReady(3, 3) }) })
		f.net.Partition([]string{"host-03"}, []string{"host-01", "host-02"})
		time.Sleep(30 * time.Second)
		one.edit(setVariable("A", "1"))
		three.edit(setAnnotation("x", "1"))
		three.edit(setAnnotation("y", "2"))
		time.Sleep(30 * time.Second)
		one.kill()
		before := two.running()[0].ID
		f.net.Heal()
		f.within(20*time.Second, "all is in force", func() bool {
			ds := three.daemonSet("web")
			return variables(ds) == "A=1" && ds.Annotations["y"] == "2"
		})
		time.Sleep(10 * time.Second)
		if now := two.running()[0].ID; now != before {
			t.Error("host-02 gave its pod the variable, took it away and gave it again")
		}
		one.boot()
	})
}

// Versions that were replaced are kept only while a host may come with a write that was made on one of them.
func TestReplacedVersionsAreForgotten(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		kept := func() (n int) {
			_ = h.loop.Fleet.DB.View(func(tx *bbolt.Tx) error {
				n = tx.Bucket([]byte("objects-replaced")).Stats().KeyN
				return nil
			})
			return n
		}
		h.apply(webOf("busybox:1", ""))
		h.apply(webOf("busybox:2", ""))
		if n := kept(); n != 1 {
			t.Errorf("%d versions are kept", n)
		}
		h.after(2*conflicts.PruneAfter + time.Minute)
		if n := kept(); n != 0 {
			t.Errorf("%d versions are kept for good", n)
		}
	})
}
