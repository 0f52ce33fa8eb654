package agent

import (
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/sys/hostport"
)

// listenOn replaces the TCP listeners of the host's other programs.
func (h *testHost) listenOn(addresses ...string) {
	var list []hostport.Listener
	for _, a := range addresses {
		list = append(list, hostport.Listener{Protocol: "tcp", Address: netip.MustParseAddrPort(a)})
	}
	h.listeners.Store(&list)
}

const usedByProgram = "host port 80/TCP is used by a program of the host or by a Docker container, which listens on 0.0.0.0:80"

// webOnPort applies the DaemonSet web with an image's tag and a port, and lets a minute pass.
func (h *testHost) webOnPort(tag, port string) {
	h.t.Helper()
	h.apply(strings.Replace(onPort("web", false, port), "busybox:1", "busybox:"+tag, 1))
	h.after(time.Minute)
}

// rebootCleanly stops the pods with the host, and boots it again.
func (h *testHost) rebootCleanly() {
	h.shutDown()
	h.after(time.Minute)
	h.stop()
	h.fake.Reboot()
	h.boot()
}

// restartFromRelease12 restarts the agent with the state that release 1.2.0 saves: the ports of web's pod, even if they were refused.
func (h *testHost) restartFromRelease12(meanwhile func()) {
	h.t.Helper()
	mustSucceed(h.t, h.do(func() error {
		memory := h.loop.specs.Entries[webName].Memory
		memory.Ports, memory.HeldPorts = []corev1.ContainerPort{{ContainerPort: 8080, HostPort: 80, Protocol: corev1.ProtocolTCP}}, nil
		return h.loop.State.SaveMemory(webName.String(), &memory)
	}))
	h.stop()
	meanwhile()
	h.boot()
}

func TestListenerOnLoopbackIsNoConflict(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.listenOn("127.0.0.53:80", "[::1]:80")
		h.webOnPort("1", publishes)
		if p, warnings := h.podOf("web"), h.eventsOf("HostPortConflict"); !podReady(p) || len(warnings) > 0 {
			t.Errorf("status %+v, warnings %q", p.Status, warnings)
		}
	})
}

// A claim that was refused does not become a right, whatever happens to the pod or the host.
func TestNewClaimWaitsForAListener(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.listenOn("0.0.0.0:80")
		for _, step := range []struct {
			name string
			do   func()
		}{
			{"the first pod", func() { h.webOnPort("1", publishes) }},
			{"an upgrade", func() { h.restartFromRelease12(func() {}) }},
			{"an update", func() { h.webOnPort("2", publishes) }},
			{"a reboot", h.rebootCleanly},
		} {
			step.do()
			h.after(time.Minute)
			if p := h.podOf("web"); len(h.running()) > 0 || !strings.HasPrefix(p.Status.Message, usedByProgram) {
				t.Fatalf("after %s: %+v", step.name, p.Status)
			}
		}
		h.listenOn()
		h.after(time.Minute)
		if p := h.podOf("web"); !podReady(p) {
			t.Errorf("the program has stopped: %+v", p.Status)
		}
	})
}

func TestDaemonSetKeepsItsPortBesideAListener(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.webOnPort("1", publishes)
		h.listenOn("0.0.0.0:80")
		for _, step := range []struct {
			name, tag string
			do        func()
		}{
			{"an upgrade and a power failure", "1", func() { h.restartFromRelease12(h.fake.Reboot) }},
			{"an update", "2", func() { h.webOnPort("2", publishes) }},
			{"a deleted pod", "2", func() { mustSucceed(t, h.delete(pods.Resource, "default", h.podOf("web").Name)) }},
			{"an upgrade before the pod has started", "2", func() {
				h.fake.SetFail("setup", errors.New("refused"))
				mustSucceed(t, h.delete(pods.Resource, "default", h.podOf("web").Name))
				h.after(time.Minute)
				h.restartFromRelease12(func() { h.fake.SetFail("setup", nil) })
			}},
			{"a reboot", "2", h.rebootCleanly},
			{"the return from another port", "2", func() {
				h.webOnPort("3", "{containerPort: 8080, hostPort: 81}")
				h.webOnPort("2", publishes)
			}},
		} {
			step.do()
			h.after(time.Minute)
			if p := h.podOf("web"); !podReady(p) || p.Spec.Containers[0].Image != "busybox:"+step.tag {
				t.Fatalf("after %s, the pod has %s: %+v", step.name, p.Spec.Containers[0].Image, p.Status)
			}
			isWarning := func(e *corev1.Event) bool {
				return e.InvolvedObject.UID == h.podOf("web").UID && e.Reason == "HostPortConflict" && strings.HasPrefix(e.Message, usedByProgram)
			}
			if !slices.ContainsFunc(core.ListCached[*corev1.Event](h.loop.Env, events.Resource), isWarning) {
				t.Errorf("after %s, the pod has no warning", step.name)
			}
		}

		mustSucceed(t, h.delete(objects.ResourceDaemonSets, "default", "web"))
		h.after(time.Minute)
		h.webOnPort("1", publishes)
		if len(h.running()) > 0 {
			t.Error("a new DaemonSet has got the port of a deleted DaemonSet")
		}
	})
}

func TestUpdateToThePortOfAListenerKeepsTheOldPod(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.listenOn("0.0.0.0:80")
		h.webOnPort("1", "{containerPort: 8080, hostPort: 81}")
		before := h.podOf("web")
		h.webOnPort("2", publishes)
		if p := h.podOf("web"); p.UID != before.UID || !podReady(p) {
			t.Errorf("%s has replaced %s: %+v", p.Name, before.Name, p.Status)
		}
		if why := h.entries()[webName].OwnStatus.Reason; !strings.Contains(why, usedByProgram) {
			t.Errorf("the reason is %q", why)
		}
		h.listenOn()
		h.after(time.Minute)
		if p := h.podOf("web"); p.UID == before.UID || !podReady(p) {
			t.Errorf("the program has stopped, but the pod is %s: %+v", p.Name, p.Status)
		}
	})
}
