package agent_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/runtime"
)

func TestFleetRunsADaemonSet(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.Hosts[1].Apply(agenttest.WebOf("busybox", ""))
		took := f.Within(10*time.Second, "web runs and is shown everywhere", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(3, 3) })
		})
		t.Logf("shown as ready everywhere after %s", took)
		for _, h := range f.Hosts {
			if n := len(h.Running()); n != 1 {
				t.Errorf("%s runs %d containers", h.Config.Node.Name, n)
			}
			uids := map[string]bool{}
			for _, p := range h.Pods() {
				uids[p.Spec.NodeName] = true
				if p.Spec.NodeName != h.Config.Node.Name {
					own := f.Named(p.Spec.NodeName).OwnPod()
					if own.Name != p.Name || own.UID != p.UID || own.Spec.Containers[0].Image != p.Spec.Containers[0].Image {
						t.Errorf("%s shows %s as %s (%s, %s)", h.Config.Node.Name, own.Name, p.Name, own.UID, p.UID)
					}
				}
			}
			if len(uids) != 3 {
				t.Errorf("%s shows pods on %v", h.Config.Node.Name, uids)
			}
		}
		// Any door deletes it.
		if err := f.Hosts[2].Delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		f.Within(time.Minute, "nothing of it is left", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool {
				return len(h.Pods()) == 0 && len(h.Running()) == 0 && len(h.Entries()) == 0
			})
		})
	})
}

// A word of a DaemonSet that is deleted and forgotten comes late: when it is taken back, nothing of the DaemonSet is left.
func TestALateWordOfADeletedDaemonSet(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(2)
		h := f.Hosts[0]
		word, _ := h.Loop.Fleet.Statuses.Get("host-02", "default/web")
		if err := h.Delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		gone := func() bool { return len(h.Entries()) == 0 }
		f.Within(time.Minute, "it is gone", gone)
		statuses := h.Loop.Fleet.Statuses
		statuses.Forget("host-02") // as if this host had just started, and heard a third one first
		if _, refused, err := statuses.Merge([]cluster.Status{word}); err != nil || refused != (cluster.StatusRefusals{}) {
			t.Fatal(refused, err)
		}
		h.Quiet()
		if gone() {
			t.Error("it is not heard")
		}
		f.Within(time.Minute, "it is gone again", gone)
	})
}

func TestAHostThatFails(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		one, two, three := f.Hosts[0], f.Hosts[1], f.Hosts[2]
		one.Apply(agenttest.WebOf("busybox", ""))
		f.Within(10*time.Second, "web runs", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(3, 3) }) })
		three.PowerCut()
		took := f.Within(10*time.Second, "it is NotReady everywhere", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.NodeReady("host-03") == corev1.ConditionUnknown })
		})
		t.Logf("NotReady everywhere after %s", took)
		one.Quiet()
		if !one.WebReady(2, 3) || len(two.Running()) != 1 {
			t.Errorf("the status is %+v", one.DaemonSet("web").Status)
		}
		for _, c := range one.DaemonSet("web").Status.Conditions {
			if c.Type == "Available" && !strings.Contains(c.Message, "host-03: unreachable since") {
				t.Errorf("Available says %q", c.Message)
			}
		}
		taints := func() (keys []string) {
			for _, t := range one.Loop.NodeObject("host-03").Spec.Taints {
				keys = append(keys, t.Key)
			}
			return keys
		}
		if got := taints(); !slices.Equal(got, []string{corev1.TaintNodeUnreachable}) {
			t.Errorf("the lost host has the taints %v", got)
		}
		// Cordoned, labelled and tainted while it is down: applied when it returns.
		if err := two.ChangeNodeOf("host-03", func(n *corev1.Node) {
			n.Labels["zone"] = "a"
			n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: "broken", Effect: corev1.TaintEffectNoExecute})
		}); err != nil {
			t.Fatal(err)
		}
		three.Boot()
		f.Within(30*time.Second, "it is back, and runs nothing", func() bool {
			return f.AllReady() && len(three.Running()) == 0 && f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(2, 2) })
		})
		if got := taints(); !slices.Equal(got, []string{"broken"}) {
			t.Errorf("when it is back, it has the taints %v", got)
		}
		if err := one.ChangeNodeOf("host-03", func(n *corev1.Node) { n.Spec.Taints = nil }); err != nil {
			t.Fatal(err)
		}
		f.Within(30*time.Second, "it runs web again", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(3, 3) }) })
		err := one.ChangeNodeOf("host-03", func(n *corev1.Node) { n.Labels["disktype"] = "hdd" })
		if err == nil || !strings.Contains(err.Error(), "/etc/picket/picketd.yaml on host-03") {
			t.Errorf("a label of another host's config file: %v", err)
		}
	})
}

func TestDeleteAndAdmitANode(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		one, three := f.Hosts[0], f.Hosts[2]
		one.Apply(agenttest.WebOf("busybox", ""))
		f.Within(10*time.Second, "web runs", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(3, 3) }) })
		if err := one.Delete(nodes.Resource, "", "host-01"); err == nil {
			t.Error("a host deleted itself")
		}
		if err := one.Delete(nodes.Resource, "", "host-03"); err != nil {
			t.Fatal(err)
		}
		rest := f.Hosts[:2]
		f.Within(time.Minute, "its pods stop, and nobody shows it", func() bool {
			return len(three.Running()) == 0 && !slices.ContainsFunc(rest, func(h *agenttest.FleetHost) bool {
				return h.NodeReady("host-03") != "none" || !h.WebReady(2, 2)
			})
		})
		if err := three.Delete(objects.ResourceDaemonSets, "default", "web"); err == nil || !strings.Contains(err.Error(), "the host was deleted from the fleet") {
			t.Errorf("a deleted host deletes a DaemonSet: %v", err)
		}
		if is := three.NodeReady("host-03"); is != "False" {
			t.Errorf("the deleted host shows itself with Ready %s", is)
		}
		if _, _, err := one.Loop.Fleet.Peer(three.Loop.Fleet.Identity().Certificate.Leaf); err == nil {
			t.Error("the deleted host's certificate is taken")
		}
		if err := one.Loop.Fleet.Admit(context.Background(), "host-03"); err != nil {
			t.Fatal(err)
		}
		f.Within(time.Minute, "it is back and runs web", func() bool {
			return f.AllReady() && f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(3, 3) })
		})
		// Deleted once more; a new certificate takes it back.
		if err := one.Delete(nodes.Resource, "", "host-03"); err != nil {
			t.Fatal(err)
		}
		f.Within(time.Minute, "its pods stop", func() bool { return len(three.Running()) == 0 })
		time.Sleep(time.Minute)
		three.Kill()
		three.Certify(true)
		three.Boot()
		f.Within(time.Minute, "it is back with a new certificate", func() bool {
			return f.AllReady() && f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(3, 3) })
		})
	})
}

// A host that left, is down or was given up is kept out by a deletion when it comes back, until it is admitted.
func TestDeleteANodeThatIsNotThere(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for name, end := range map[string]func(t *testing.T, one, three *agenttest.FleetHost){
		"left": func(t *testing.T, _, three *agenttest.FleetHost) {
			three.Leave()
		},
		"down": func(_ *testing.T, _, three *agenttest.FleetHost) { three.Kill() },
		"reaped": func(t *testing.T, one, three *agenttest.FleetHost) {
			three.Kill()
			time.Sleep(time.Minute)
			if _, err := one.Loop.Fleet.Roster.Say("host-03", cluster.RosterReaped); err != nil {
				t.Fatal(err)
			}
			if err := one.Do(func() error { one.Loop.Hosts.RefreshMembers(); return nil }); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
				one, three := f.Hosts[0], f.Hosts[2]
				one.Apply(agenttest.WebOf("busybox", ""))
				f.Within(10*time.Second, "web runs", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(3, 3) }) })
				end(t, one, three)
				time.Sleep(time.Minute)
				if err := one.Delete(nodes.Resource, "", "host-04"); !apierrors.IsNotFound(err) {
					t.Errorf("a host that never was: %v", err)
				}
				if err := one.Delete(nodes.Resource, "", "host-03"); err != nil {
					t.Fatal(err)
				}
				if err := one.Delete(nodes.Resource, "", "host-03"); !apierrors.IsNotFound(err) {
					t.Errorf("deleted twice: %v", err)
				}
				three.Boot()
				time.Sleep(2 * time.Minute)
				if one.NodeReady("host-03") != "none" || len(three.Running()) != 0 || !one.WebReady(2, 2) {
					t.Errorf("it is back: %d containers run\n%s", len(three.Running()), f.Report())
				}
				if err := one.Loop.Fleet.Admit(t.Context(), "host-03"); err != nil {
					t.Fatal(err)
				}
				f.Within(time.Minute, "it is back and runs web", func() bool {
					return f.AllReady() && f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(3, 3) })
				})
			})
		})
	}
}

func TestAPlainHostIsNoDoor(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		plain := f.Add("plain", false)
		f.Within(time.Minute, "all are ready", f.AllReady)
		f.Hosts[0].Apply(agenttest.WebOf("busybox", ""))
		f.Within(10*time.Second, "web runs", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(3, 3) }) })
		err := plain.Delete(objects.ResourceDaemonSets, "default", "web")
		if err == nil || !strings.Contains(err.Error(), "plain is a plain host") {
			t.Errorf("a plain host deletes: %v", err)
		}
		if err := plain.Delete(nodes.Resource, "", "host-01"); err == nil {
			t.Error("a plain host deletes a node")
		}
		if err := plain.Loop.Fleet.DeleteHost("host-01"); err == nil {
			t.Error("a plain host's deletion is signed")
		}
		time.Sleep(time.Minute)
		if !f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(3, 3) }) {
			t.Error(f.Report())
		}
	})
}

func TestBothSidesOfACutGoOn(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		one, two := f.Hosts[0], f.Hosts[1]
		one.Apply(agenttest.WebOf("busybox", ""))
		f.Within(10*time.Second, "web runs", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(3, 3) }) })
		before := map[string]string{}
		for _, h := range f.Hosts {
			before[h.Config.Node.Name] = h.Running()[0].ID
		}
		f.Net.Partition([]string{"host-01"}, []string{"host-02", "host-03"})
		time.Sleep(30 * time.Second)
		one.Apply(strings.ReplaceAll(agenttest.WebOf("busybox", ""), "name: web}\nspec", "name: alone}\nspec"))
		two.Apply(strings.ReplaceAll(agenttest.WebOf("busybox", ""), "name: web}\nspec", "name: pair}\nspec"))
		// Both sides also change the same object.
		one.Apply("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\ndata: {side: one}\n")
		two.Apply("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\ndata: {side: two}\n")
		time.Sleep(30 * time.Second)
		for _, h := range f.Hosts {
			if n := len(h.Running()); n != 2 {
				t.Errorf("%s runs %d containers during the cut", h.Config.Node.Name, n)
			}
			if !slices.ContainsFunc(h.Running(), func(c runtime.ContainerStatus) bool { return c.ID == before[h.Config.Node.Name] }) {
				t.Errorf("%s: the container that ran before the cut does not run", h.Config.Node.Name)
			}
		}
		f.Net.Heal()
		took := f.Within(10*time.Second, "all agree", func() bool {
			return f.AllReady() && f.Everywhere(func(h *agenttest.FleetHost) bool { return len(h.Running()) == 3 && len(h.Pods()) == 9 })
		})
		t.Logf("all agree %s after the heal", took)
		f.Within(10*time.Second, "picket status names both writers, whichever host it asks", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool {
				return slices.ContainsFunc(core.ListCached[*corev1.Node](h.Loop.Env, nodes.Resource), func(n *corev1.Node) bool {
					text := agenttest.ConditionOf(n, condition.WriteOverwritten.Type).Message
					return strings.Contains(text, "tester on host-01") && strings.Contains(text, "tester on host-02")
				})
			})
		})
		told := 0
		for _, h := range f.Hosts {
			for _, text := range h.EventsOf("Overwritten") {
				if !strings.Contains(text, "tester on host-01") || !strings.Contains(text, "tester on host-02") {
					t.Errorf("an event names not both writers: %s", text)
				}
				told++
			}
		}
		if told == 0 {
			t.Error("nobody tells that a write was lost")
		}
	})
}

// A host reboots while it is cut off: it runs what it ran, and takes orders.
func TestAHostLeftAlone(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		three := f.Hosts[2]
		f.Hosts[0].Apply(agenttest.WebOf("busybox", ""))
		f.Within(10*time.Second, "web runs", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(3, 3) }) })
		f.Net.Partition([]string{"host-03"}, []string{"host-01", "host-02"})
		time.Sleep(time.Hour)
		three.PowerCut()
		three.Boot()
		f.Within(10*time.Second, "web runs on it", func() bool { return len(three.Running()) == 1 })
		three.Apply("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\ndata: {side: three}\n")
		time.Sleep(time.Hour)
		f.Net.Heal()
		f.Within(10*time.Second, "all agree", func() bool {
			return f.AllReady() && f.Everywhere(func(h *agenttest.FleetHost) bool {
				_, ok := h.Loop.Cache.Get(objects.ResourceConfigMaps, "default", "c")
				return ok && h.WebReady(3, 3)
			})
		})
	})
}

func TestALateHostRunsAll(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		f.Hosts[0].Apply(agenttest.WebOf("busybox", ""))
		f.Within(10*time.Second, "web runs", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(2, 2) }) })
		late := f.Add("late", true)
		took := f.Within(2*time.Second, "it runs web", func() bool { return len(late.Running()) == 1 })
		t.Logf("it runs all %s after its start", took)
		f.Within(10*time.Second, "all see it", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(3, 3) }) })
	})
}

// Fifty whole agents on a network that loses packets: an apply runs everywhere within three seconds, and is shown so.
func TestFiftyWholeAgents(t *testing.T) {
	longtest.SkipUnlessSoak(t)
	const hosts = 50
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		joined := f.GrowTo(hosts)
		f.Hosts[17].Apply(agenttest.WebOf("busybox", ""))
		ran := f.Within(3*time.Second, "it runs everywhere", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return len(h.Running()) == 1 })
		})
		shown := f.Within(30*time.Second, "every host shows that it does", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(hosts, hosts) })
		})
		t.Logf("%d hosts: ready everywhere %s after the last start; a DaemonSet runs everywhere after %s, every host shows it so %s later", hosts, joined, ran, shown)
		f.Net.Partition(agenttest.NamesOf(f.Hosts[:20]), agenttest.NamesOf(f.Hosts[20:]))
		time.Sleep(time.Minute)
		f.Hosts[3].Apply(agenttest.WebOf("busybox", "priorityClassName: system-node-critical"))
		f.Hosts[30].ChangeNodeOf("host-02", func(n *corev1.Node) { n.Labels["zone"] = "a" })
		time.Sleep(time.Minute)
		f.Net.Heal()
		agreed := f.Within(time.Minute, "all agree", func() bool {
			return f.AllReady() && f.Everywhere(func(h *agenttest.FleetHost) bool {
				n, ok := h.Loop.Cache.Get(nodes.Resource, "", "host-02")
				return ok && n.GetLabels()["zone"] == "a" && h.DaemonSet("web").Spec.Template.Spec.PriorityClassName != ""
			})
		})
		t.Logf("all agree %s after two minutes of a cut", agreed)
	})
}
