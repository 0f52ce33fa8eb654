package agent

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/internal/testkit/simtest"
)

func TestWarmPodIsReplacedWhenTheNetworkSettingsHaveChanged(t *testing.T) {
	for _, changed := range []bool{false, true} {
		for _, restarted := range []bool{false, true} {
			t.Run(fmt.Sprintf("changed=%v,restarted=%v", changed, restarted), func(t *testing.T) {
				simtest.RunHosts(t, func(t *testing.T) {
					h := newTestHost(t)
					h.cfg.Runtime.CNIConf = t.TempDir()
					h.boot()
					defer func() { h.stop() }()
					for _, image := range []string{"busybox:1", "busybox:2"} {
						h.apply(strings.Replace(pausedWeb(image), "hostNetwork: true", "hostNetwork: false", 1))
					}
					var revision string
					_ = h.do(func() error { revision = specs.CurrentRevision(h.loop.specs.Entries[webName].Revisions); return nil })
					h.act(daemonset.Action{Kind: daemonset.Prepare, Revision: revision})
					old, warm := h.onlyPod(), h.onlyWarm()
					if changed {
						if err := os.WriteFile(filepath.Join(h.cfg.Runtime.CNIConf, "10-new.conflist"), []byte("{}"), 0o644); err != nil {
							t.Fatal(err)
						}
					}
					if restarted {
						h.stop()
						h.boot()
					}
					h.after(time.Minute)
					h.act(daemonset.Action{Kind: daemonset.Delete, UID: string(old.UID)})
					h.after(time.Minute)
					if p := h.onlyPod(); !podReady(p) || p.UID == old.UID || (string(p.UID) != warm.UID) != changed || len(h.fake.List()) != 1 {
						t.Errorf("pod %s (old %s, warm %s), containers %+v", p.UID, old.UID, warm.UID, h.fake.List())
					}
				})
			})
		}
	}
}

func TestPodWhoseVolumeIsDeletedIsReplaced(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply(webOf("busybox:1", "priorityClassName: system-node-critical\n      volumes: [{name: cache, emptyDir: {}}]"))
		old := h.onlyPod()
		h.after(time.Minute)
		if h.onlyPod().UID != old.UID {
			t.Fatal("an intact pod was replaced")
		}
		if err := os.Remove(filepath.Join(h.cfg.data().podsDir(), string(old.UID), "volumes/cache")); err != nil {
			t.Fatal(err)
		}
		h.after(time.Minute)
		if p, events := h.onlyPod(), h.eventsOf("Evicted"); p.UID == old.UID || !podReady(p) || len(events) != 1 {
			t.Errorf("pod %s (before %s), events %q", p.UID, old.UID, events)
		}
	})
}
