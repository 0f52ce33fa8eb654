package agent

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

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
func (h *testHost) podOf(name string) (newest *corev1.Pod) {
	h.t.Helper()
	for _, p := range h.pods() {
		if pods.Owner(p).Name == name && (newest == nil || newest.CreationTimestamp.Before(&p.CreationTimestamp)) {
			newest = p
		}
	}
	if newest == nil {
		h.t.Fatalf("DaemonSet %s has no pod", name)
	}
	return newest
}

// hasPort checks that the pod of one DaemonSet runs, and that the other's waits for it.
func (h *testHost) hasPort(has, waits string) {
	h.t.Helper()
	runs, pending := h.podOf(has), h.podOf(waits)
	if !podReady(runs) {
		h.t.Errorf("%s does not run: %+v", has, runs.Status)
	}
	want := "0/1 nodes are available: 1 node(s) didn't have free ports for the requested pod ports: host port 80/TCP is taken by pod default/" + runs.Name
	c := podCondition(pending, corev1.PodScheduled)
	if pending.Status.Phase != corev1.PodPending || c.Status != corev1.ConditionFalse || c.Reason != "Unschedulable" || c.Message != want {
		h.t.Errorf("%s is %s: %+v", waits, pending.Status.Phase, c)
	}
	if c := podCondition(pending, corev1.PodReady); c.Status != corev1.ConditionFalse {
		h.t.Errorf("%s is ready: %+v", waits, c)
	}
	if events := h.eventsOf("FailedScheduling"); len(events) == 0 || events[len(events)-1] != want {
		h.t.Errorf("events %q", events)
	}
	for _, c := range h.running() {
		if c.PodUID == string(pending.UID) {
			h.t.Errorf("container %s of %s runs", c.ID, waits)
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
			withHost(t, func(t *testing.T, h *testHost) {
				h.apply(onPort("first", c.first, ports[c.first]))
				h.apply(onPort("second", c.second, ports[c.second]))
				h.after(time.Minute)
				h.hasPort("first", "second")
				if s := h.daemonSet("second").Status; s.DesiredNumberScheduled != 1 || s.NumberReady != 0 {
					t.Errorf("status %+v", s)
				}
				if err := h.delete(objects.ResourceDaemonSets, "default", "first"); err != nil {
					t.Fatal(err)
				}
				if p := h.podOf("second"); !podReady(p) || podCondition(p, corev1.PodScheduled).Status != corev1.ConditionTrue {
					t.Errorf("the port is free: %+v", p.Status)
				}
			})
		})
	}
}

// The DaemonSet that has a port keeps it, whatever happens to its pod or to the host.
func TestHostPortIsKept(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for name, happens := range map[string]func(h *testHost){
		"a new template": func(h *testHost) {
			h.apply(strings.Replace(onPort("first", true, listens), "busybox:1", "busybox:2", 1))
		},
		"its pod is deleted": func(h *testHost) {
			if err := h.delete(pods.Resource, "default", h.podOf("first").Name); err != nil {
				h.t.Fatal(err)
			}
		},
		"its pod is evicted": func(h *testHost) {
			if err := h.do(func() error { return h.loop.localPods.EvictPod(h.podOf("first").UID, "it took too much", false) }); err != nil {
				h.t.Fatal(err)
			}
		},
		"its container crashes": func(h *testHost) { h.fake.Exit(h.running()[0].ID, 1) },
		"picketd restarts":      func(h *testHost) { h.stop(); h.boot() },
		"the power is cut":      func(h *testHost) { h.stop(); h.fake.Reboot(); h.boot() },
		"the host reboots": func(h *testHost) {
			done := h.shutDown()
			h.after(time.Minute)
			if !ended(done) {
				h.t.Error("it does not go down")
			}
			h.stop()
			h.fake.Reboot()
			h.boot()
		},
	} {
		t.Run(name, func(t *testing.T) {
			withHost(t, func(t *testing.T, h *testHost) {
				h.apply(onPort("first", true, listens))
				h.after(time.Second)
				h.apply(onPort("second", false, publishes))
				h.after(time.Minute)
				for range 3 {
					happens(h)
					h.after(time.Minute)
					h.hasPort("first", "second")
				}
			})
		})
	}
}

// A pod that waits goes with its DaemonSet's template, and has the port when the other DaemonSet is not placed here any more.
func TestWaitingForAHostPortEnds(t *testing.T) {
	rack := func(h *testHost, name string) {
		if err := h.changeNode(func(n *corev1.Node) { n.Labels["rack"] = name }); err != nil {
			h.t.Fatal(err)
		}
	}
	for name, ends := range map[string]func(h *testHost){
		"another port":     func(h *testHost) { h.apply(onPort("second", true, "{containerPort: 81}")) },
		"another protocol": func(h *testHost) { h.apply(onPort("second", true, "{containerPort: 80, protocol: UDP}")) },
		"another host":     func(h *testHost) { rack(h, "r2") },
	} {
		t.Run(name, func(t *testing.T) {
			withHost(t, func(t *testing.T, h *testHost) {
				rack(h, "r1")
				h.apply(strings.Replace(onPort("first", true, listens), "hostNetwork", "nodeSelector: {rack: r1}\n      hostNetwork", 1))
				h.apply(onPort("second", true, listens))
				h.hasPort("first", "second")
				ends(h)
				h.after(time.Minute)
				if p := h.podOf("second"); !podReady(p) {
					t.Errorf("%+v", p.Status)
				}
			})
		})
	}
}

// Pods that an older release let run on one port go on; the next one that is made waits.
func TestPodsThatShareAPortRunOn(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply(onPort("first", true, listens))
		h.apply(onPort("second", true, listens))
		_ = h.do(func() error { // what an older release did
			p := h.loop.localPods.Pods.ByUID[h.podOf("second").UID]
			p.PortWait = pods.PortWait{}
			p.Worker.Release()
			return nil
		})
		ran := h.running()
		h.stop()
		h.fake.Take()
		h.boot()
		h.after(time.Minute)
		for _, call := range h.fake.Take() {
			if strings.HasPrefix(call, "signal") || strings.HasPrefix(call, "start") || strings.HasPrefix(call, "create") {
				t.Errorf("the restarted agent did: %s", call)
			}
		}
		if told := h.eventsOf("HostPortConflict"); len(told) != 1 || !strings.Contains(told[0], "host port 80/TCP is taken by pod default/") {
			t.Errorf("told is %q", told)
		}
		if len(ran) != 2 || len(h.running()) != 2 || !podReady(h.podOf("first")) || !podReady(h.podOf("second")) {
			t.Errorf("%v run, before %v", h.running(), ran)
		}
		if err := h.delete(pods.Resource, "default", h.podOf("second").Name); err != nil {
			t.Fatal(err)
		}
		h.after(time.Minute)
		h.hasPort("first", "second")
	})
}

// An update to a port that another DaemonSet has does not take the old pod down, nor does it when the loop always has a slow plan to make.
func TestUpdateToATakenPort(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for name, busy := range map[string]bool{"idle": false, "busy": true} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, 1, func(t *testing.T, f *testFleet) { updateToATakenPort(t, f, busy) })
		})
	}
}

func updateToATakenPort(t *testing.T, f *testFleet, busy bool) {
	h := f.hosts[0]
	h.apply(onPort("first", true, listens))
	h.apply(onPort("web", false, "{containerPort: 8080, hostPort: 81}"))
	f.within(time.Minute, "it runs", func() bool { return podReady(h.podOf("web")) })
	before := h.podOf("web")
	planned := h.loop.rollout.ObservePlan
	if busy {
		if err := h.do(func() error {
			h.loop.rollout.ObservePlan = func(time.Duration) { time.Sleep(2 * core.MaxRound); h.loop.specs.PlanAll() }
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	h.apply(onPort("web", false, publishes))
	h.after(time.Minute)
	if p := h.podOf("web"); p.UID != before.UID || !podReady(p) {
		t.Errorf("%s took the place of %s: %+v", p.Name, before.Name, p.Status)
	}
	if why := h.entries()[webName].OwnStatus.Reason; !strings.Contains(why, "host port 80/TCP is taken by pod default/first-") {
		t.Errorf("it says %q", why)
	}
	if err := h.do(func() error { h.loop.rollout.ObservePlan = planned; return nil }); err != nil {
		t.Fatal(err)
	}
	h.after(time.Hour)
	if err := h.delete(objects.ResourceDaemonSets, "default", "first"); err != nil {
		t.Fatal(err)
	}
	f.within(time.Minute, "its next pod has the port", func() bool { p := h.podOf("web"); return p.UID != before.UID && podReady(p) })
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
