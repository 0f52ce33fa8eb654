package workload

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/testkit/simtest"
)

func TestWarmPodIsReplacedWhenTheNetworkSettingsHaveChanged(t *testing.T) {
	for _, changed := range []bool{false, true} {
		for _, restarted := range []bool{false, true} {
			t.Run(fmt.Sprintf("changed=%v,restarted=%v", changed, restarted), func(t *testing.T) {
				simtest.RunHosts(t, func(t *testing.T) {
					h := agenttest.NewHost(t)
					h.Config.Runtime.CNIConf = t.TempDir()
					h.Boot()
					defer func() { h.Stop() }()
					for _, image := range []string{"busybox:1", "busybox:2"} {
						h.Apply(strings.Replace(agenttest.PausedWeb(image), "hostNetwork: true", "hostNetwork: false", 1))
					}
					var revision string
					_ = h.Do(func() error {
						revision = specs.CurrentRevision(h.Loop.Specs.Entries[agenttest.Web].Revisions)
						return nil
					})
					h.Act(daemonset.Action{Kind: daemonset.Prepare, Revision: revision})
					old, warm := h.OnlyPod(), h.OnlyWarm()
					if changed {
						if err := os.WriteFile(filepath.Join(h.Config.Runtime.CNIConf, "10-new.conflist"), []byte("{}"), 0o644); err != nil {
							t.Fatal(err)
						}
					}
					if restarted {
						h.Stop()
						h.Boot()
					}
					h.After(time.Minute)
					h.Act(daemonset.Action{Kind: daemonset.Delete, UID: string(old.UID)})
					h.After(time.Minute)
					if p := h.OnlyPod(); !agent.PodReady(p) || p.UID == old.UID || (string(p.UID) != warm.UID) != changed || len(h.Fake.List()) != 1 {
						t.Errorf("pod %s (old %s, warm %s), containers %+v", p.UID, old.UID, warm.UID, h.Fake.List())
					}
				})
			})
		}
	}
}

func TestPodWhoseVolumeIsDeletedIsReplaced(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", "priorityClassName: system-node-critical\n      volumes: [{name: cache, emptyDir: {}}]"))
		old := h.OnlyPod()
		h.After(time.Minute)
		if h.OnlyPod().UID != old.UID {
			t.Fatal("an intact pod was replaced")
		}
		if err := os.Remove(filepath.Join(agent.DataDir(h.Config.DataDir).PodsDir(), string(old.UID), "volumes/cache")); err != nil {
			t.Fatal(err)
		}
		h.After(time.Minute)
		if p, events := h.OnlyPod(), h.EventsOf("Evicted"); p.UID == old.UID || !agent.PodReady(p) || len(events) != 1 {
			t.Errorf("pod %s (before %s), events %q", p.UID, old.UID, events)
		}
	})
}
