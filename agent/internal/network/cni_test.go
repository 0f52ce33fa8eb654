package network

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// withCNIHost runs a test on a host with runtime.cniConf.
func withCNIHost(t *testing.T, test func(t *testing.T, h *agenttest.Host)) {
	t.Helper()
	simtest.RunHosts(t, func(t *testing.T) {
		h := agenttest.NewHost(t)
		h.Config.Runtime.CNIConf = t.TempDir()
		h.Boot()
		test(t, h)
	})
}

func onPodNetwork(manifest string) string {
	return strings.Replace(manifest, "hostNetwork: true", "hostNetwork: false", 1)
}

func TestPodWaitsForTheCNI(t *testing.T) {
	withCNIHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Fake.SetFail("network", errors.New("net.d is empty"))
		h.Apply(onPodNetwork(agenttest.PausedWeb("busybox:1")))
		h.After(5*time.Minute + 7*time.Second)
		if p := h.OnlyPod(); p.Status.Phase != corev1.PodPending || !strings.Contains(p.Status.Message, "network is not ready: net.d is empty") {
			t.Errorf("%+v", p.Status)
		}
		if shown := h.ComplaintOf(condition.PodNetworkNotReady.Type); !strings.HasSuffix(shown, "net.d is empty") {
			t.Errorf("the condition is %q", shown)
		}
		h.Fake.SetFail("network", nil)
		h.After(3 * time.Second)
		if p, shown := h.OnlyPod(), h.ComplaintOf(condition.PodNetworkNotReady.Type); !agent.PodReady(p) || shown != "" {
			t.Errorf("the condition is %q, the pod %+v", shown, p.Status)
		}
	})
}

// An update stops the old pod only when the warm pod is prepared, so the warm pod must not stay prepared with an outdated network.
func TestUpdateKeepsThePodWithoutTheCNI(t *testing.T) {
	withCNIHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(onPodNetwork(agenttest.PausedWeb("busybox:1")))
		h.Apply(onPodNetwork(agenttest.PausedWeb("busybox:2")))
		revision := agenttest.InLoop(h, func() string { return specs.CurrentRevision(h.Loop.Specs.Entries[agenttest.Web].Revisions) })
		h.Act(daemonset.Action{Kind: daemonset.Prepare, Revision: revision})
		old := h.OnlyPod()
		if warm := h.OnlyWarm(); !warm.Prepared {
			t.Fatalf("the warm pod is %+v", warm)
		}
		h.Fake.SetFail("network", errors.New("net.d is empty"))
		h.After(2 * agent.CNIInterval)
		h.Apply(onPodNetwork(agenttest.WebOf("busybox:2", "")))
		h.After(10 * time.Second)
		if p, warm := h.OnlyPod(), h.OnlyWarm(); p.UID != old.UID || !agent.PodReady(p) || !strings.Contains(warm.Trouble, "net.d is empty") {
			t.Errorf("the pod is %+v, the warm pod %+v", p.Status, warm)
		}
	})
}

func TestWarmPodIsDiscardedWithThePodRange(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[0]
		h.Apply(onPodNetwork(agenttest.PausedWeb("busybox:1")))
		h.Apply(onPodNetwork(agenttest.PausedWeb("busybox:2")))
		revision := agenttest.InLoop(h.Host, func() string { return specs.CurrentRevision(h.Loop.Specs.Entries[agenttest.Web].Revisions) })
		for _, cidr := range []string{"10.244.1.0/24", "10.244.2.0/24"} {
			h.Act(daemonset.Action{Kind: daemonset.Prepare, Revision: revision})
			before := h.OnlyWarm().UID
			agenttest.ExpectErrorText(t, setPodRange(h, "host-01", cidr), "")
			if h.After(time.Second); slices.ContainsFunc(h.Observed().Warm, func(w daemonset.Warm) bool { return w.UID == before }) {
				t.Fatalf("the warm pod remains with the range %s", cidr)
			}
		}
	})
}
