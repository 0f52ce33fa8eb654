package host

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// onPort is a DaemonSet whose pods ask for a port of the host: published, or with hostNetwork.
func onPort(name string, hostNetwork bool, port string) string {
	return fmt.Sprintf(`apiVersion: apps/v1
kind: DaemonSet
metadata: {name: %[1]s}
spec:
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      hostNetwork: %[2]t
      containers:
      - {name: %[1]s, image: "busybox:1", ports: [%[3]s]}
`, name, hostNetwork, port)
}

const (
	listens   = "{containerPort: 80}"
	publishes = "{containerPort: 8080, hostPort: 80}"
)

// podOf is the pod of a DaemonSet, or the newest one.
func podOf(h *agenttest.Host, name string) (newest *corev1.Pod) {
	h.T.Helper()
	for _, p := range h.Pods() {
		if pods.Owner(p).Name == name && (newest == nil || newest.CreationTimestamp.Before(&p.CreationTimestamp)) {
			newest = p
		}
	}
	if newest == nil {
		h.T.Fatalf("DaemonSet %s has no pod", name)
	}
	return newest
}

// hasPort checks that the pod of one DaemonSet runs, and that the other's waits for it.
func hasPort(h *agenttest.Host, has, waits string) {
	h.T.Helper()
	runs, pending := podOf(h, has), podOf(h, waits)
	if !agent.PodReady(runs) {
		h.T.Errorf("%s does not run: %+v", has, runs.Status)
	}
	want := "0/1 nodes are available: 1 node(s) didn't have free ports for the requested pod ports: host port 80/TCP is taken by pod default/" + runs.Name
	c := podCondition(pending, corev1.PodScheduled)
	if pending.Status.Phase != corev1.PodPending || c.Status != corev1.ConditionFalse || c.Reason != "Unschedulable" || c.Message != want {
		h.T.Errorf("%s is %s: %+v", waits, pending.Status.Phase, c)
	}
	if c := podCondition(pending, corev1.PodReady); c.Status != corev1.ConditionFalse {
		h.T.Errorf("%s is ready: %+v", waits, c)
	}
	if events := h.EventsOf("FailedScheduling"); len(events) == 0 || events[len(events)-1] != want {
		h.T.Errorf("events %q", events)
	}
	for _, c := range h.Running() {
		if c.PodUID == string(pending.UID) {
			h.T.Errorf("container %s of %s runs", c.ID, waits)
		}
	}
}

func podCondition(p *corev1.Pod, kind corev1.PodConditionType) corev1.PodCondition {
	for _, c := range p.Status.Conditions {
		if c.Type == kind {
			return c
		}
	}
	return corev1.PodCondition{}
}

// As in Kubernetes, a pod whose host port is taken is Pending until it is free.
func TestHostPortIsTaken(t *testing.T) {
	for name, c := range map[string]struct{ first, second bool }{
		"listens, publishes": {true, false}, "publishes, listens": {false, true}, "both publish": {false, false}, "both listen": {true, true},
	} {
		t.Run(name, func(t *testing.T) {
			ports := map[bool]string{true: listens, false: publishes}
			agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
				h.Apply(onPort("first", c.first, ports[c.first]))
				h.Apply(onPort("second", c.second, ports[c.second]))
				h.After(time.Minute)
				hasPort(h, "first", "second")
				if s := h.DaemonSet("second").Status; s.DesiredNumberScheduled != 1 || s.NumberReady != 0 {
					t.Errorf("status %+v", s)
				}
				if err := h.Delete(objects.ResourceDaemonSets, "default", "first"); err != nil {
					t.Fatal(err)
				}
				if p := podOf(h, "second"); !agent.PodReady(p) || podCondition(p, corev1.PodScheduled).Status != corev1.ConditionTrue {
					t.Errorf("the port is free: %+v", p.Status)
				}
			})
		})
	}
}

// The DaemonSet that has a port keeps it, whatever happens to its pod or to the host.
func TestHostPortIsKept(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for name, happens := range map[string]func(h *agenttest.Host){
		"a new template": func(h *agenttest.Host) {
			h.Apply(strings.Replace(onPort("first", true, listens), "busybox:1", "busybox:2", 1))
		},
		"its pod is deleted": func(h *agenttest.Host) {
			if err := h.Delete(pods.Resource, "default", podOf(h, "first").Name); err != nil {
				h.T.Fatal(err)
			}
		},
		"its pod is evicted": func(h *agenttest.Host) {
			if err := h.Do(func() error { return h.Loop.LocalPods.EvictPod(podOf(h, "first").UID, "it took too much", false) }); err != nil {
				h.T.Fatal(err)
			}
		},
		"its container crashes": func(h *agenttest.Host) { h.Fake.Exit(h.Running()[0].ID, 1) },
		"picketd restarts":      func(h *agenttest.Host) { h.Stop(); h.Boot() },
		"the power is cut":      func(h *agenttest.Host) { h.Stop(); h.Fake.Reboot(); h.Boot() },
		"the host reboots": func(h *agenttest.Host) {
			done := h.ShutDown()
			h.After(time.Minute)
			if !ended(done) {
				h.T.Error("it does not go down")
			}
			h.Stop()
			h.Fake.Reboot()
			h.Boot()
		},
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
				h.Apply(onPort("first", true, listens))
				h.After(time.Second)
				h.Apply(onPort("second", false, publishes))
				h.After(time.Minute)
				for range 3 {
					happens(h)
					h.After(time.Minute)
					hasPort(h, "first", "second")
				}
			})
		})
	}
}

// A pod that waits goes with its DaemonSet's template, and has the port when the other DaemonSet is not placed here any more.
func TestWaitingForAHostPortEnds(t *testing.T) {
	rack := func(h *agenttest.Host, name string) {
		if err := h.ChangeNode(func(n *corev1.Node) { n.Labels["rack"] = name }); err != nil {
			h.T.Fatal(err)
		}
	}
	for name, ends := range map[string]func(h *agenttest.Host){
		"another port":     func(h *agenttest.Host) { h.Apply(onPort("second", true, "{containerPort: 81}")) },
		"another protocol": func(h *agenttest.Host) { h.Apply(onPort("second", true, "{containerPort: 80, protocol: UDP}")) },
		"another host":     func(h *agenttest.Host) { rack(h, "r2") },
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
				rack(h, "r1")
				h.Apply(strings.Replace(onPort("first", true, listens), "hostNetwork", "nodeSelector: {rack: r1}\n      hostNetwork", 1))
				h.Apply(onPort("second", true, listens))
				hasPort(h, "first", "second")
				ends(h)
				h.After(time.Minute)
				if p := podOf(h, "second"); !agent.PodReady(p) {
					t.Errorf("%+v", p.Status)
				}
			})
		})
	}
}

// Pods that an older release let run on one port go on; the next one that is made waits.
func TestPodsThatShareAPortRunOn(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(onPort("first", true, listens))
		h.Apply(onPort("second", true, listens))
		_ = h.Do(func() error { // what an older release did
			p := h.Loop.LocalPods.Pods.ByUID[podOf(h, "second").UID]
			p.PortWait = pods.PortWait{}
			p.Worker.Release()
			return nil
		})
		ran := h.Running()
		h.Stop()
		h.Fake.Take()
		h.Boot()
		h.After(time.Minute)
		for _, call := range h.Fake.Take() {
			if strings.HasPrefix(call, "signal") || strings.HasPrefix(call, "start") || strings.HasPrefix(call, "create") {
				t.Errorf("the restarted agent did: %s", call)
			}
		}
		if told := h.EventsOf("HostPortConflict"); len(told) != 1 || !strings.Contains(told[0], "host port 80/TCP is taken by pod default/") {
			t.Errorf("told is %q", told)
		}
		if len(ran) != 2 || len(h.Running()) != 2 || !agent.PodReady(podOf(h, "first")) || !agent.PodReady(podOf(h, "second")) {
			t.Errorf("%v run, before %v", h.Running(), ran)
		}
		if err := h.Delete(pods.Resource, "default", podOf(h, "second").Name); err != nil {
			t.Fatal(err)
		}
		h.After(time.Minute)
		hasPort(h, "first", "second")
	})
}

// An update to a port that another DaemonSet has does not take the old pod down, nor does it when the loop always has a slow plan to make.
func TestUpdateToATakenPort(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for name, busy := range map[string]bool{"idle": false, "busy": true} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) { updateToATakenPort(t, f, busy) })
		})
	}
}

func updateToATakenPort(t *testing.T, f *agenttest.Fleet, busy bool) {
	h := f.Hosts[0]
	h.Apply(onPort("first", true, listens))
	h.Apply(onPort("web", false, "{containerPort: 8080, hostPort: 81}"))
	f.Within(time.Minute, "it runs", func() bool { return agent.PodReady(podOf(h.Host, "web")) })
	before := podOf(h.Host, "web")
	planned := h.Loop.Rollout.ObservePlan
	if busy {
		if err := h.Do(func() error {
			h.Loop.Rollout.ObservePlan = func(time.Duration) { time.Sleep(2 * core.MaxRound); h.Loop.Specs.PlanAll() }
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	h.Apply(onPort("web", false, publishes))
	h.After(time.Minute)
	if p := podOf(h.Host, "web"); p.UID != before.UID || !agent.PodReady(p) {
		t.Errorf("%s took the place of %s: %+v", p.Name, before.Name, p.Status)
	}
	if why := h.Entries()[agenttest.Web].OwnStatus.Reason; !strings.Contains(why, "host port 80/TCP is taken by pod default/first-") {
		t.Errorf("it says %q", why)
	}
	if err := h.Do(func() error { h.Loop.Rollout.ObservePlan = planned; return nil }); err != nil {
		t.Fatal(err)
	}
	h.After(time.Hour)
	if err := h.Delete(objects.ResourceDaemonSets, "default", "first"); err != nil {
		t.Fatal(err)
	}
	f.Within(time.Minute, "its next pod has the port", func() bool { p := podOf(h.Host, "web"); return p.UID != before.UID && agent.PodReady(p) })
}

func TestCommonPort(t *testing.T) {
	port := func(number int32, protocol corev1.Protocol, address string) []corev1.ContainerPort {
		return []corev1.ContainerPort{{HostPort: number, Protocol: protocol, HostIP: address}}
	}
	tcp := port(80, corev1.ProtocolTCP, "")
	for _, c := range []struct {
		a, b []corev1.ContainerPort
		want string
	}{
		{tcp, tcp, "host port 80/TCP"},
		{tcp, port(80, "", ""), "host port 80/TCP"},
		{tcp, []corev1.ContainerPort{{HostPort: 80, Protocol: corev1.ProtocolUDP}}, ""},
		{tcp, []corev1.ContainerPort{{HostPort: 81}}, ""},
		{port(80, "", "10.0.0.1"), tcp, "host port 80/TCP"},
		{port(80, "", "10.0.0.1"), port(80, "", "0.0.0.0"), "host port 80/TCP"},
		{port(80, "", "10.0.0.1"), port(80, "", "::"), "host port 80/TCP"},
		{port(80, "", "10.0.0.1"), port(80, "", "10.0.0.1"), "host port 80/TCP"},
		{port(80, "", "fd00::1"), port(80, "", "fd00:0::1"), "host port 80/TCP"},
		{port(80, "", "10.0.0.1"), port(80, "", "127.0.0.1"), ""},
		{port(80, "", "10.0.0.1"), port(80, "", "::1"), ""},
	} {
		if got, back := pods.CommonPort(c.a, c.b), pods.CommonPort(c.b, c.a); got != c.want || back != c.want {
			t.Errorf("%+v and %+v: %q, %q", c.a, c.b, got, back)
		}
	}
}
