package agent

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/runtime"
)

func TestFleetRunsADaemonSet(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.hosts[1].apply(webOf("busybox", ""))
		took := f.within(10*time.Second, "web runs and is shown everywhere", func() bool {
			return f.everywhere(func(h *fleetHost) bool { return h.webReady(3, 3) })
		})
		t.Logf("shown as ready everywhere after %s", took)
		for _, h := range f.hosts {
			if n := len(h.running()); n != 1 {
				t.Errorf("%s runs %d containers", h.cfg.Node.Name, n)
			}
			uids := map[string]bool{}
			for _, p := range h.pods() {
				uids[p.Spec.NodeName] = true
				if p.Spec.NodeName != h.cfg.Node.Name {
					own := f.named(p.Spec.NodeName).ownPod()
					if own.Name != p.Name || own.UID != p.UID || own.Spec.Containers[0].Image != p.Spec.Containers[0].Image {
						t.Errorf("%s shows %s as %s (%s, %s)", h.cfg.Node.Name, own.Name, p.Name, own.UID, p.UID)
					}
				}
			}
			if len(uids) != 3 {
				t.Errorf("%s shows pods on %v", h.cfg.Node.Name, uids)
			}
		}
		// Any door deletes it.
		if err := f.hosts[2].delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		f.within(time.Minute, "nothing of it is left", func() bool {
			return f.everywhere(func(h *fleetHost) bool {
				return len(h.pods()) == 0 && len(h.running()) == 0 && len(h.entries()) == 0
			})
		})
	})
}

// A word of a DaemonSet that is deleted and forgotten comes late: when it is taken back, nothing of the DaemonSet is left.
func TestALateWordOfADeletedDaemonSet(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		f.runWeb(2)
		h := f.hosts[0]
		word, _ := h.loop.Fleet.Statuses.Get("host-02", "default/web")
		if err := h.delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		gone := func() bool { return len(h.entries()) == 0 }
		f.within(time.Minute, "it is gone", gone)
		statuses := h.loop.Fleet.Statuses
		statuses.Forget("host-02") // as if this host had just started, and heard a third one first
		if _, refused, err := statuses.Merge([]cluster.Status{word}); err != nil || refused != (cluster.StatusRefusals{}) {
			t.Fatal(refused, err)
		}
		h.quiet()
		if gone() {
			t.Error("it is not heard")
		}
		f.within(time.Minute, "it is gone again", gone)
	})
}

func TestAHostThatFails(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		one, two, three := f.hosts[0], f.hosts[1], f.hosts[2]
		one.apply(webOf("busybox", ""))
		f.within(10*time.Second, "web runs", func() bool { return f.everywhere(func(h *fleetHost) bool { return h.webReady(3, 3) }) })
		three.powerCut()
		took := f.within(10*time.Second, "it is NotReady everywhere", func() bool {
			return f.everywhere(func(h *fleetHost) bool { return h.nodeReady("host-03") == corev1.ConditionUnknown })
		})
		t.Logf("NotReady everywhere after %s", took)
		one.quiet()
		if !one.webReady(2, 3) || len(two.running()) != 1 {
			t.Errorf("the status is %+v", one.daemonSet("web").Status)
		}
		for _, c := range one.daemonSet("web").Status.Conditions {
			if c.Type == "Available" && !strings.Contains(c.Message, "host-03: unreachable since") {
				t.Errorf("Available says %q", c.Message)
			}
		}
		taints := func() (keys []string) {
			for _, t := range one.loop.NodeObject("host-03").Spec.Taints {
				keys = append(keys, t.Key)
			}
			return keys
		}
		if got := taints(); len(got) > 0 {
			t.Errorf("the lost host has the taints %v, which a door of an earlier release would store", got)
		}
		if _, err := one.raiseLevel(); err != nil {
			t.Fatal(err)
		}
		if got := taints(); !slices.Equal(got, []string{corev1.TaintNodeUnreachable}) {
			t.Errorf("the lost host has the taints %v", got)
		}
		// Cordoned, labelled and tainted while it is down: applied when it returns.
		if err := two.changeNodeOf("host-03", func(n *corev1.Node) {
			n.Labels["zone"] = "a"
			n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: "broken", Effect: corev1.TaintEffectNoExecute})
		}); err != nil {
			t.Fatal(err)
		}
		three.boot()
		f.within(30*time.Second, "it is back, and runs nothing", func() bool {
			return f.allReady() && len(three.running()) == 0 && f.everywhere(func(h *fleetHost) bool { return h.webReady(2, 2) })
		})
		if got := taints(); !slices.Equal(got, []string{"broken"}) {
			t.Errorf("when it is back, it has the taints %v", got)
		}
		if err := one.changeNodeOf("host-03", func(n *corev1.Node) { n.Spec.Taints = nil }); err != nil {
			t.Fatal(err)
		}
		f.within(30*time.Second, "it runs web again", func() bool { return f.everywhere(func(h *fleetHost) bool { return h.webReady(3, 3) }) })
		err := one.changeNodeOf("host-03", func(n *corev1.Node) { n.Labels["disktype"] = "hdd" })
		if err == nil || !strings.Contains(err.Error(), "/etc/picket/picketd.yaml on host-03") {
			t.Errorf("a label of another host's config file: %v", err)
		}
	})
}

func TestDeleteAndAdmitANode(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		one, three := f.hosts[0], f.hosts[2]
		one.apply(webOf("busybox", ""))
		f.within(10*time.Second, "web runs", func() bool { return f.everywhere(func(h *fleetHost) bool { return h.webReady(3, 3) }) })
		if err := one.delete(nodes.Resource, "", "host-01"); err == nil {
			t.Error("a host deleted itself")
		}
		if err := one.delete(nodes.Resource, "", "host-03"); err != nil {
			t.Fatal(err)
		}
		rest := f.hosts[:2]
		f.within(time.Minute, "its pods stop, and nobody shows it", func() bool {
			return len(three.running()) == 0 && !slices.ContainsFunc(rest, func(h *fleetHost) bool {
				return h.nodeReady("host-03") != "none" || !h.webReady(2, 2)
			})
		})
		if err := three.delete(objects.ResourceDaemonSets, "default", "web"); err == nil || !strings.Contains(err.Error(), "the host was deleted from the fleet") {
			t.Errorf("a deleted host deletes a DaemonSet: %v", err)
		}
		if is := three.nodeReady("host-03"); is != "False" {
			t.Errorf("the deleted host shows itself with Ready %s", is)
		}
		if _, _, err := one.loop.Fleet.Peer(three.loop.Fleet.Identity().Certificate.Leaf); err == nil {
			t.Error("the deleted host's certificate is taken")
		}
		if err := one.loop.Fleet.Admit(context.Background(), "host-03"); err != nil {
			t.Fatal(err)
		}
		f.within(time.Minute, "it is back and runs web", func() bool {
			return f.allReady() && f.everywhere(func(h *fleetHost) bool { return h.webReady(3, 3) })
		})
		// Deleted once more; a new certificate takes it back.
		if err := one.delete(nodes.Resource, "", "host-03"); err != nil {
			t.Fatal(err)
		}
		f.within(time.Minute, "its pods stop", func() bool { return len(three.running()) == 0 })
		time.Sleep(time.Minute)
		three.kill()
		three.certify(true)
		three.boot()
		f.within(time.Minute, "it is back with a new certificate", func() bool {
			return f.allReady() && f.everywhere(func(h *fleetHost) bool { return h.webReady(3, 3) })
		})
	})
}

// A host that left, is down or was given up is kept out by a deletion when it comes back, until it is admitted.
func TestDeleteANodeThatIsNotThere(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for name, end := range map[string]func(t *testing.T, one, three *fleetHost){
		"left": func(t *testing.T, _, three *fleetHost) {
			three.leave()
		},
		"down": func(_ *testing.T, _, three *fleetHost) { three.kill() },
		"reaped": func(t *testing.T, one, three *fleetHost) {
			three.kill()
			time.Sleep(time.Minute)
			if _, err := one.loop.Fleet.Roster.Say("host-03", cluster.RosterReaped); err != nil {
				t.Fatal(err)
			}
			if err := one.do(func() error { one.loop.hosts.RefreshMembers(); return nil }); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, 3, func(t *testing.T, f *testFleet) {
				one, three := f.hosts[0], f.hosts[2]
				one.apply(webOf("busybox", ""))
				f.within(10*time.Second, "web runs", func() bool { return f.everywhere(func(h *fleetHost) bool { return h.webReady(3, 3) }) })
				end(t, one, three)
				time.Sleep(time.Minute)
				if err := one.delete(nodes.Resource, "", "host-04"); !apierrors.IsNotFound(err) {
					t.Errorf("a host that never was: %v", err)
				}
				if err := one.delete(nodes.Resource, "", "host-03"); err != nil {
					t.Fatal(err)
				}
				if err := one.delete(nodes.Resource, "", "host-03"); !apierrors.IsNotFound(err) {
					t.Errorf("deleted twice: %v", err)
				}
				three.boot()
				time.Sleep(2 * time.Minute)
				if one.nodeReady("host-03") != "none" || len(three.running()) != 0 || !one.webReady(2, 2) {
					t.Errorf("it is back: %d containers run\n%s", len(three.running()), f.report())
				}
				if err := one.loop.Fleet.Admit(t.Context(), "host-03"); err != nil {
					t.Fatal(err)
				}
				f.within(time.Minute, "it is back and runs web", func() bool {
					return f.allReady() && f.everywhere(func(h *fleetHost) bool { return h.webReady(3, 3) })
				})
			})
		})
	}
}

func TestAPlainHostIsNoDoor(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		plain := f.add("plain", false)
		f.within(time.Minute, "all are ready", f.allReady)
		f.hosts[0].apply(webOf("busybox", ""))
		f.within(10*time.Second, "web runs", func() bool { return f.everywhere(func(h *fleetHost) bool { return h.webReady(3, 3) }) })
		err := plain.delete(objects.ResourceDaemonSets, "default", "web")
		if err == nil || !strings.Contains(err.Error(), "plain is a plain host") {
			t.Errorf("a plain host deletes: %v", err)
		}
		if err := plain.delete(nodes.Resource, "", "host-01"); err == nil {
			t.Error("a plain host deletes a node")
		}
		if err := plain.loop.Fleet.DeleteHost("host-01"); err == nil {
			t.Error("a plain host's deletion is signed")
		}
		time.Sleep(time.Minute)
		if !f.everywhere(func(h *fleetHost) bool { return h.webReady(3, 3) }) {
			t.Error(f.report())
		}
	})
}

func TestBothSidesOfACutGoOn(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		one, two := f.hosts[0], f.hosts[1]
		one.apply(webOf("busybox", ""))
		f.within(10*time.Second, "web runs", func() bool { return f.everywhere(func(h *fleetHost) bool { return h.webReady(3, 3) }) })
		before := map[string]string{}
		for _, h := range f.hosts {
			before[h.cfg.Node.Name] = h.running()[0].ID
		}
		f.net.Partition([]string{"host-01"}, []string{"host-02", "host-03"})
		time.Sleep(30 * time.Second)
		one.apply(strings.ReplaceAll(webOf("busybox", ""), "name: web}\nspec", "name: alone}\nspec"))
		two.apply(strings.ReplaceAll(webOf("busybox", ""), "name: web}\nspec", "name: pair}\nspec"))
		// Both sides also change the same object.
		one.apply("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\ndata: {side: one}\n")
		two.apply("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\ndata: {side: two}\n")
		time.Sleep(30 * time.Second)
		for _, h := range f.hosts {
			if n := len(h.running()); n != 2 {
				t.Errorf("%s runs %d containers during the cut", h.cfg.Node.Name, n)
			}
			if !slices.ContainsFunc(h.running(), func(c runtime.ContainerStatus) bool { return c.ID == before[h.cfg.Node.Name] }) {
				t.Errorf("%s: the container that ran before the cut does not run", h.cfg.Node.Name)
			}
		}
		f.net.Heal()
		took := f.within(10*time.Second, "all agree", func() bool {
			return f.allReady() && f.everywhere(func(h *fleetHost) bool { return len(h.running()) == 3 && len(h.pods()) == 9 })
		})
		t.Logf("all agree %s after the heal", took)
		f.within(10*time.Second, "picket status names both writers, whichever host it asks", func() bool {
			return f.everywhere(func(h *fleetHost) bool {
				return slices.ContainsFunc(core.ListCached[*corev1.Node](h.loop.Env, nodes.Resource), func(n *corev1.Node) bool {
					text := conditionOf(n, condition.WriteOverwritten.Type).Message
					return strings.Contains(text, "tester on host-01") && strings.Contains(text, "tester on host-02")
				})
			})
		})
		told := 0
		for _, h := range f.hosts {
			for _, text := range h.eventsOf("Overwritten") {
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
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		three := f.hosts[2]
		f.hosts[0].apply(webOf("busybox", ""))
		f.within(10*time.Second, "web runs", func() bool { return f.everywhere(func(h *fleetHost) bool { return h.webReady(3, 3) }) })
		f.net.Partition([]string{"host-03"}, []string{"host-01", "host-02"})
		time.Sleep(time.Hour)
		three.powerCut()
		three.boot()
		f.within(10*time.Second, "web runs on it", func() bool { return len(three.running()) == 1 })
		three.apply("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\ndata: {side: three}\n")
		time.Sleep(time.Hour)
		f.net.Heal()
		f.within(10*time.Second, "all agree", func() bool {
			return f.allReady() && f.everywhere(func(h *fleetHost) bool {
				_, ok := h.loop.Cache.Get(objects.ResourceConfigMaps, "default", "c")
				return ok && h.webReady(3, 3)
			})
		})
	})
}

func TestALateHostRunsAll(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		f.hosts[0].apply(webOf("busybox", ""))
		f.within(10*time.Second, "web runs", func() bool { return f.everywhere(func(h *fleetHost) bool { return h.webReady(2, 2) }) })
		late := f.add("late", true)
		took := f.within(2*time.Second, "it runs web", func() bool { return len(late.running()) == 1 })
		t.Logf("it runs all %s after its start", took)
		f.within(10*time.Second, "all see it", func() bool { return f.everywhere(func(h *fleetHost) bool { return h.webReady(3, 3) }) })
	})
}

// Fifty whole agents on a network that loses packets: an apply runs everywhere within three seconds, and is shown so.
func TestFiftyWholeAgents(t *testing.T) {
	longtest.SkipUnlessSoak(t)
	const hosts = 50
	withFleet(t, 1, func(t *testing.T, f *testFleet) {
		joined := f.growTo(hosts)
		f.hosts[17].apply(webOf("busybox", ""))
		ran := f.within(3*time.Second, "it runs everywhere", func() bool {
			return f.everywhere(func(h *fleetHost) bool { return len(h.running()) == 1 })
		})
		shown := f.within(30*time.Second, "every host shows that it does", func() bool {
			return f.everywhere(func(h *fleetHost) bool { return h.webReady(hosts, hosts) })
		})
		t.Logf("%d hosts: ready everywhere %s after the last start; a DaemonSet runs everywhere after %s, every host shows it so %s later", hosts, joined, ran, shown)
		f.net.Partition(namesOf(f.hosts[:20]), namesOf(f.hosts[20:]))
		time.Sleep(time.Minute)
		f.hosts[3].apply(webOf("busybox", "priorityClassName: system-node-critical"))
		f.hosts[30].changeNodeOf("host-02", func(n *corev1.Node) { n.Labels["zone"] = "a" })
		time.Sleep(time.Minute)
		f.net.Heal()
		agreed := f.within(time.Minute, "all agree", func() bool {
			return f.allReady() && f.everywhere(func(h *fleetHost) bool {
				n, ok := h.loop.Cache.Get(nodes.Resource, "", "host-02")
				return ok && n.GetLabels()["zone"] == "a" && h.daemonSet("web").Spec.Template.Spec.PriorityClassName != ""
			})
		})
		t.Logf("all agree %s after two minutes of a cut", agreed)
	})
}
