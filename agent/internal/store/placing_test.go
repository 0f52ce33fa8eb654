package store

import (
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/store/conflicts"
)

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
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		one, three := f.Hosts[0], f.Hosts[2]
		one.Apply(agenttest.WebOf("busybox", ""))
		f.Within(10*time.Second, "web runs", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(3, 3) }) })
		f.Net.Partition([]string{"host-03"}, []string{"host-01", "host-02"})
		time.Sleep(30 * time.Second)
		one.Edit(setVariable("A", "1"))
		three.Edit(setAnnotation("x", "1"))
		three.Edit(setAnnotation("y", "2"))
		time.Sleep(30 * time.Second)
		before := map[*agenttest.FleetHost]string{}
		for _, h := range f.Hosts {
			before[h] = h.Running()[0].ID
		}
		f.Net.Heal()
		f.Within(20*time.Second, "all is in force everywhere", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool {
				ds := h.DaemonSet("web")
				return variables(ds) == "A=1" && ds.Annotations["x"] == "1" && ds.Annotations["y"] == "2" && h.WebReady(3, 3) && ds.Status.UpdatedNumberScheduled == 3
			})
		})
		for _, h := range f.Hosts {
			if restarted := h.Running()[0].ID != before[h]; restarted != (h == three) {
				t.Errorf("%s had a container with the variable: %t; it has another one now: %t", h.Config.Node.Name, h != three, restarted)
			}
			if told := h.EventsOf("Overwritten"); len(told) > 0 {
				t.Errorf("%s tells of a write that was not lost: %v", h.Config.Node.Name, told)
			}
			f.Within(10*time.Second, h.Config.Node.Name+" has no lost write left", func() bool { return len(h.Loop.Store.Lost()) == 0 })
		}
	})
}

// The door that took the lost write is gone: another one that has it places it after a moment, for which the pods wait.
func TestPodsWaitForALostWrite(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		one, two, three := f.Hosts[0], f.Hosts[1], f.Hosts[2]
		one.Apply(agenttest.WebUpdating("busybox", "2", ""))
		f.Within(10*time.Second, "web runs", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(3, 3) }) })
		f.Net.Partition([]string{"host-03"}, []string{"host-01", "host-02"})
		time.Sleep(30 * time.Second)
		one.Edit(setVariable("A", "1"))
		three.Edit(setAnnotation("x", "1"))
		three.Edit(setAnnotation("y", "2"))
		time.Sleep(30 * time.Second)
		one.Kill()
		before := two.Running()[0].ID
		f.Net.Heal()
		f.Within(20*time.Second, "all is in force", func() bool {
			ds := three.DaemonSet("web")
			return variables(ds) == "A=1" && ds.Annotations["y"] == "2"
		})
		time.Sleep(10 * time.Second)
		if now := two.Running()[0].ID; now != before {
			t.Error("host-02 gave its pod the variable, took it away and gave it again")
		}
		one.Boot()
	})
}

// Versions that were replaced are kept only while a host may come with a write that was made on one of them.
func TestReplacedVersionsAreForgotten(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		kept := func() (n int) {
			_ = h.Loop.Fleet.DB.View(func(tx *bbolt.Tx) error {
				n = tx.Bucket([]byte("objects-replaced")).Stats().KeyN
				return nil
			})
			return n
		}
		h.Apply(agenttest.WebOf("busybox:1", ""))
		h.Apply(agenttest.WebOf("busybox:2", ""))
		if n := kept(); n != 1 {
			t.Errorf("%d versions are kept", n)
		}
		h.After(2*conflicts.PruneAfter + time.Minute)
		if n := kept(); n != 0 {
			t.Errorf("%d versions are kept for good", n)
		}
	})
}
