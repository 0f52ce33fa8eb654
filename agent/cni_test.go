package agent

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// withCNIHost runs a test on a host with runtime.cniConf.
func withCNIHost(t *testing.T, test func(t *testing.T, h *testHost)) {
	t.Helper()
	simtest.RunHosts(t, func(t *testing.T) {
		h := newTestHost(t)
		h.cfg.Runtime.CNIConf = t.TempDir()
		h.boot()
		test(t, h)
	})
}

func onPodNetwork(manifest string) string {
	return strings.Replace(manifest, "hostNetwork: true", "hostNetwork: false", 1)
}

func TestPodWaitsForTheCNI(t *testing.T) {
	withCNIHost(t, func(t *testing.T, h *testHost) {
		h.fake.SetFail("network", errors.New("net.d is empty"))
		h.apply(onPodNetwork(pausedWeb("busybox:1")))
		h.after(5*time.Minute + 7*time.Second)
		if p := h.onlyPod(); p.Status.Phase != corev1.PodPending || !strings.Contains(p.Status.Message, "network is not ready: net.d is empty") {
			t.Errorf("%+v", p.Status)
		}
		if shown := h.complaintOf(condition.PodNetworkNotReady.Type); !strings.HasSuffix(shown, "net.d is empty") {
			t.Errorf("the condition is %q", shown)
		}
		h.fake.SetFail("network", nil)
		h.after(3 * time.Second)
		if p, shown := h.onlyPod(), h.complaintOf(condition.PodNetworkNotReady.Type); !podReady(p) || shown != "" {
			t.Errorf("the condition is %q, the pod %+v", shown, p.Status)
		}
	})
}

// An update stops the old pod only when the warm pod is prepared, so the warm pod must not stay prepared with an outdated network.
func TestUpdateKeepsThePodWithoutTheCNI(t *testing.T) {
	withCNIHost(t, func(t *testing.T, h *testHost) {
		h.apply(onPodNetwork(pausedWeb("busybox:1")))
		h.apply(onPodNetwork(pausedWeb("busybox:2")))
		revision := inLoop(h, func() string { return specs.CurrentRevision(h.loop.specs.Entries[webName].Revisions) })
		h.act(daemonset.Action{Kind: daemonset.Prepare, Revision: revision})
		old := h.onlyPod()
		if warm := h.onlyWarm(); !warm.Prepared {
			t.Fatalf("the warm pod is %+v", warm)
		}
		h.fake.SetFail("network", errors.New("net.d is empty"))
		h.after(2 * cniInterval)
		h.apply(onPodNetwork(webOf("busybox:2", "")))
		h.after(10 * time.Second)
		if p, warm := h.onlyPod(), h.onlyWarm(); p.UID != old.UID || !podReady(p) || !strings.Contains(warm.Trouble, "net.d is empty") {
			t.Errorf("the pod is %+v, the warm pod %+v", p.Status, warm)
		}
	})
}

func TestWarmPodIsDiscardedWithThePodRange(t *testing.T) {
	withFleet(t, 1, func(t *testing.T, f *testFleet) {
		h := f.hosts[0]
		f.guard()
		h.apply(onPodNetwork(pausedWeb("busybox:1")))
		h.apply(onPodNetwork(pausedWeb("busybox:2")))
		revision := inLoop(h.testHost, func() string { return specs.CurrentRevision(h.loop.specs.Entries[webName].Revisions) })
		for _, cidr := range []string{"10.244.1.0/24", "10.244.2.0/24"} {
			h.act(daemonset.Action{Kind: daemonset.Prepare, Revision: revision})
			before := h.onlyWarm().UID
			expectErrorText(t, h.setPodRange("host-01", cidr), "")
			if h.after(time.Second); slices.ContainsFunc(h.observed().Warm, func(w daemonset.Warm) bool { return w.UID == before }) {
				t.Fatalf("the warm pod remains with the range %s", cidr)
			}
		}
	})
}
