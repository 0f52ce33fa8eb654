package host

import (
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/sys/hostport"
)

// listenOn replaces the TCP listeners of the host's other programs.
func listenOn(h *agenttest.Host, addresses ...string) {
	var list []hostport.Listener
	for _, a := range addresses {
		list = append(list, hostport.Listener{Protocol: "tcp", Address: netip.MustParseAddrPort(a)})
	}
	h.Listeners.Store(&list)
}

const usedByProgram = "host port 80/TCP is used by a program of the host or by a Docker container, which listens on 0.0.0.0:80"

// webOnPort applies the DaemonSet web with an image's tag and a port, and lets a minute pass.
func webOnPort(h *agenttest.Host, tag, port string) {
	h.T.Helper()
	h.Apply(strings.Replace(onPort("web", false, port), "busybox:1", "busybox:"+tag, 1))
	h.After(time.Minute)
}

// restartFromRelease12 restarts the agent with the state that release 1.2.0 saves: the ports of web's pod, even if they were refused.
func restartFromRelease12(h *agenttest.Host, meanwhile func()) {
	h.T.Helper()
	agenttest.MustSucceed(h.T, h.Do(func() error {
		memory := h.Loop.Specs.Entries[agenttest.Web].Memory
		memory.Ports, memory.HeldPorts = []corev1.ContainerPort{{ContainerPort: 8080, HostPort: 80, Protocol: corev1.ProtocolTCP}}, nil
		return h.Loop.State.SaveMemory(agenttest.Web.String(), &memory)
	}))
	h.Stop()
	meanwhile()
	h.Boot()
}

func TestListenerOnLoopbackIsNoConflict(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		listenOn(h, "127.0.0.53:80", "[::1]:80")
		webOnPort(h, "1", publishes)
		if p, warnings := podOf(h, "web"), h.EventsOf("HostPortConflict"); !agent.PodReady(p) || len(warnings) > 0 {
			t.Errorf("status %+v, warnings %q", p.Status, warnings)
		}
	})
}

// A claim that was refused does not become a right, whatever happens to the pod or the host.
func TestNewClaimWaitsForAListener(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		listenOn(h, "0.0.0.0:80")
		for _, step := range []struct {
			name string
			do   func()
		}{
			{"the first pod", func() { webOnPort(h, "1", publishes) }},
			{"an upgrade", func() { restartFromRelease12(h, func() {}) }},
			{"an update", func() { webOnPort(h, "2", publishes) }},
			{"a reboot", h.RebootCleanly},
		} {
			step.do()
			h.After(time.Minute)
			if p := podOf(h, "web"); len(h.Running()) > 0 || !strings.HasPrefix(p.Status.Message, usedByProgram) {
				t.Fatalf("after %s: %+v", step.name, p.Status)
			}
		}
		listenOn(h)
		h.After(time.Minute)
		if p := podOf(h, "web"); !agent.PodReady(p) {
			t.Errorf("the program has stopped: %+v", p.Status)
		}
	})
}

func TestDaemonSetKeepsItsPortBesideAListener(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		webOnPort(h, "1", publishes)
		listenOn(h, "0.0.0.0:80")
		for _, step := range []struct {
			name, tag string
			do        func()
		}{
			{"an upgrade and a power failure", "1", func() { restartFromRelease12(h, h.Fake.Reboot) }},
			{"an update", "2", func() { webOnPort(h, "2", publishes) }},
			{"a deleted pod", "2", func() { agenttest.MustSucceed(t, h.Delete(pods.Resource, "default", podOf(h, "web").Name)) }},
			{"an upgrade before the pod has started", "2", func() {
				h.Fake.SetFail("setup", errors.New("refused"))
				agenttest.MustSucceed(t, h.Delete(pods.Resource, "default", podOf(h, "web").Name))
				h.After(time.Minute)
				restartFromRelease12(h, func() { h.Fake.SetFail("setup", nil) })
			}},
			{"a reboot", "2", h.RebootCleanly},
			{"the return from another port", "2", func() {
				webOnPort(h, "3", "{containerPort: 8080, hostPort: 81}")
				webOnPort(h, "2", publishes)
			}},
		} {
			step.do()
			h.After(time.Minute)
			if p := podOf(h, "web"); !agent.PodReady(p) || p.Spec.Containers[0].Image != "busybox:"+step.tag {
				t.Fatalf("after %s, the pod has %s: %+v", step.name, p.Spec.Containers[0].Image, p.Status)
			}
			isWarning := func(e *corev1.Event) bool {
				return e.InvolvedObject.UID == podOf(h, "web").UID && e.Reason == "HostPortConflict" && strings.HasPrefix(e.Message, usedByProgram)
			}
			if !slices.ContainsFunc(core.ListCached[*corev1.Event](h.Loop.Env, events.Resource), isWarning) {
				t.Errorf("after %s, the pod has no warning", step.name)
			}
		}

		agenttest.MustSucceed(t, h.Delete(objects.ResourceDaemonSets, "default", "web"))
		h.After(time.Minute)
		webOnPort(h, "1", publishes)
		if len(h.Running()) > 0 {
			t.Error("a new DaemonSet has got the port of a deleted DaemonSet")
		}
	})
}

func TestUpdateToThePortOfAListenerKeepsTheOldPod(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		listenOn(h, "0.0.0.0:80")
		webOnPort(h, "1", "{containerPort: 8080, hostPort: 81}")
		before := podOf(h, "web")
		webOnPort(h, "2", publishes)
		if p := podOf(h, "web"); p.UID != before.UID || !agent.PodReady(p) {
			t.Errorf("%s has replaced %s: %+v", p.Name, before.Name, p.Status)
		}
		if why := h.Entries()[agenttest.Web].OwnStatus.Reason; !strings.Contains(why, usedByProgram) {
			t.Errorf("the reason is %q", why)
		}
		listenOn(h)
		h.After(time.Minute)
		if p := podOf(h, "web"); p.UID == before.UID || !agent.PodReady(p) {
			t.Errorf("the program has stopped, but the pod is %s: %+v", p.Name, p.Status)
		}
	})
}
