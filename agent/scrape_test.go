package agent

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// scrape returns the lines that a host's metrics listener serves and that begin with prefix.
func (h *fleetHost) scrape(prefix string) string {
	h.t.Helper()
	var text strings.Builder
	for line := range strings.Lines(h.get("/metrics")) {
		if strings.HasPrefix(line, prefix) {
			text.WriteString(line)
		}
	}
	return text.String()
}

// has says whether a scrape has these lines.
func (h *fleetHost) has(lines ...string) bool {
	text := h.scrape("picket_")
	for _, line := range lines {
		if !strings.Contains(text, line+"\n") {
			return false
		}
	}
	return true
}

// TestEveryPodAndNodeIsToldByItsOwnHost: each has the whole fleet in its cache, and all are scraped.
func TestEveryPodAndNodeIsToldByItsOwnHost(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.hosts[1].apply(webOf("busybox", ""))
		f.within(time.Minute, "web runs and is shown everywhere", func() bool {
			return f.everywhere(func(h *fleetHost) bool { return h.webReady(3, 3) })
		})
		for _, h := range f.hosts {
			for _, metric := range []string{"kube_pod_info", "kube_node_info", "picket_container_restarts_total"} {
				told := h.scrape(metric)
				if strings.Count(told, "\n") != 1 || metric != "picket_container_restarts_total" && !strings.Contains(told, fmt.Sprintf("node=%q", h.cfg.Node.Name)) {
					t.Errorf("%s tells\n%s", h.cfg.Node.Name, told)
				}
			}
			if !h.has(`picket_pods{phase="Running"} 1`, `picket_objects{kind="Node"} 3`) {
				t.Errorf("%s tells\n%s", h.cfg.Node.Name, h.scrape("picket_"))
			}
			if images := h.scrape("picket_image_source_bytes"); strings.Count(images, "\n") != 2 || strings.Count(images, `image="busybox"`) != 2 {
				t.Errorf("images that containers use: %s", images)
			}
			if expiry := h.scrape("picket_certificate"); strings.Count(expiry, "\n") != 2 || strings.Contains(expiry, "} -") {
				t.Errorf("certificates: %s", expiry)
			}
		}
	})
}

func TestFleetMetricsShowAHostThatFailsAndOneThatIsDeleted(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		first, second, third := f.hosts[0], f.hosts[1], f.hosts[2]
		f.within(time.Minute, "everybody has everything", func() bool {
			return f.everywhere(func(h *fleetHost) bool {
				return h.has(`picket_cluster_members{state="alive"} 3`, `picket_cluster_members{state="failed"} 0`, "picket_cluster_roster_members 3",
					"picket_cluster_heard_members 3", `picket_replication_elements{set="statuses"} 3`, "picket_replication_behind_objects 0", "picket_gossip_health_score 0")
			})
		})
		third.kill()
		f.within(time.Minute, "it is missed", func() bool {
			return first.has(`picket_cluster_members{state="alive"} 2`, `picket_cluster_members{state="failed"} 1`, "picket_cluster_roster_members 3", "picket_cluster_heard_members 2")
		})
		if err := first.loop.Fleet.DeleteHost(third.cfg.Node.Name); err != nil {
			t.Fatal(err)
		}
		f.within(time.Minute, "it is missed no more", func() bool {
			return second.has(`picket_cluster_members{state="failed"} 0`, `picket_cluster_members{state="deleted"} 1`, "picket_cluster_roster_members 2")
		})
		if first.has("picket_replication_rounds_total 0") || first.has("picket_replication_sent_bytes_total 0") || first.has("picket_replication_pushes_total 0") ||
			first.has("picket_gossip_probe_duration_seconds_count 0") || !first.has("picket_gossip_unknown_figures_total 0") {
			t.Errorf("after a minute\n%s", first.scrape("picket_"))
		}
	})
}
