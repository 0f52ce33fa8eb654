package agent_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
)

// TestEveryPodAndNodeIsToldByItsOwnHost: each has the whole fleet in its cache, and all are scraped.
func TestEveryPodAndNodeIsToldByItsOwnHost(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.Hosts[1].Apply(agenttest.WebOf("busybox", ""))
		f.Within(time.Minute, "web runs and is shown everywhere", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(3, 3) })
		})
		for _, h := range f.Hosts {
			for _, metric := range []string{"kube_pod_info", "kube_node_info", "picket_container_restarts_total"} {
				told := h.Scrape(metric)
				if strings.Count(told, "\n") != 1 || metric != "picket_container_restarts_total" && !strings.Contains(told, fmt.Sprintf("node=%q", h.Config.Node.Name)) {
					t.Errorf("%s tells\n%s", h.Config.Node.Name, told)
				}
			}
			if !h.Has(`picket_pods{phase="Running"} 1`, `picket_objects{kind="Node"} 3`) {
				t.Errorf("%s tells\n%s", h.Config.Node.Name, h.Scrape("picket_"))
			}
			if images := h.Scrape("picket_image_source_bytes"); strings.Count(images, "\n") != 2 || strings.Count(images, `image="busybox"`) != 2 {
				t.Errorf("images that containers use: %s", images)
			}
			if expiry := h.Scrape("picket_certificate"); strings.Count(expiry, "\n") != 2 || strings.Contains(expiry, "} -") {
				t.Errorf("certificates: %s", expiry)
			}
		}
	})
}

func TestFleetMetricsShowAHostThatFailsAndOneThatIsDeleted(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		first, second, third := f.Hosts[0], f.Hosts[1], f.Hosts[2]
		f.Within(time.Minute, "everybody has everything", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool {
				return h.Has(`picket_cluster_members{state="alive"} 3`, `picket_cluster_members{state="failed"} 0`, "picket_cluster_roster_members 3",
					"picket_cluster_heard_members 3", `picket_replication_elements{set="statuses"} 3`, "picket_replication_behind_objects 0", "picket_gossip_health_score 0")
			})
		})
		third.Kill()
		f.Within(time.Minute, "it is missed", func() bool {
			return first.Has(`picket_cluster_members{state="alive"} 2`, `picket_cluster_members{state="failed"} 1`, "picket_cluster_roster_members 3", "picket_cluster_heard_members 2")
		})
		if err := first.Loop.Fleet.DeleteHost(third.Config.Node.Name); err != nil {
			t.Fatal(err)
		}
		f.Within(time.Minute, "it is missed no more", func() bool {
			return second.Has(`picket_cluster_members{state="failed"} 0`, `picket_cluster_members{state="deleted"} 1`, "picket_cluster_roster_members 2")
		})
		if first.Has("picket_replication_rounds_total 0") || first.Has("picket_replication_sent_bytes_total 0") || first.Has("picket_replication_pushes_total 0") ||
			first.Has("picket_gossip_probe_duration_seconds_count 0") || !first.Has("picket_gossip_unknown_figures_total 0") {
			t.Errorf("after a minute\n%s", first.Scrape("picket_"))
		}
	})
}
