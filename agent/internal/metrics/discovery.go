package metrics

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"strconv"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/cluster"
)

// targetGroup is an entry of the list that Prometheus reads with http_sd_configs and file_sd_configs.
type targetGroup struct {
	Targets []string          `json:"targets"`
	Labels  map[string]string `json:"labels"` // few and stable: every series of the host has them, so a change creates new series
}

type nodeByName = func(name string) *corev1.Node

// newDiscoveryHandler serves the list of hosts to scrape. After an error, Prometheus keeps the list that it has.
func newDiscoveryHandler(members func() cluster.Snapshot, node nodeByName, targets func([]cluster.Member, nodeByName) ([]targetGroup, error)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		list, err := targets(members().Members, node)
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(list) // the client may be gone
	})
}

// memberNodes returns the Nodes of the fleet's hosts, including hosts that are down.
func memberNodes(members []cluster.Member, node nodeByName) (list []*corev1.Node, err error) {
	for _, m := range members {
		switch memberState(m) {
		case "alive", "failed", "reaped":
		default:
			continue
		}
		n := node(m.Node)
		if n == nil {
			return nil, fmt.Errorf("this agent has just started and has not loaded its data about %s yet", m.Node)
		}
		list = append(list, n)
	}
	return list, nil
}

// scrapeTargets returns the metrics endpoint of every host that exposes one, including hosts that are down.
func scrapeTargets(members []cluster.Member, node nodeByName) ([]targetGroup, error) {
	hosts, err := memberNodes(members, node)
	if err != nil {
		return nil, err
	}
	list := []targetGroup{}
	for _, n := range hosts {
		port := n.Status.DaemonEndpoints.KubeletEndpoint.Port
		if address := nodes.InternalIP(n.Status.Addresses); address != "" && port != 0 {
			list = append(list, targetGroup{[]string{net.JoinHostPort(address, strconv.Itoa(int(port)))}, hostLabels(n)})
		}
	}
	return list, nil
}

// hostLabels returns the labels of every target on a host.
func hostLabels(n *corev1.Node) map[string]string {
	labels := map[string]string{"instance": n.Name} // as with Prometheus' own discovery of Kubernetes' nodes
	if zone := n.Labels[corev1.LabelTopologyZone]; zone != "" {
		labels["zone"] = zone
	}
	return labels
}

// kubernetesTargets returns each host as the exporters of a Kubernetes cluster, with the job names that Kubernetes alerts and dashboards
// expect. Fleet-wide metrics are scraped from the first alive host that runs the same release as this host.
func kubernetesTargets(members []cluster.Member, node nodeByName, self string) ([]targetGroup, error) {
	hosts, err := scrapeTargets(members, node)
	own := node(self)
	if err != nil || own == nil {
		return nil, cmp.Or(err, errors.New("this agent has just started and has not loaded its own Node yet"))
	}
	alive := map[string]bool{}
	for _, m := range members {
		alive[m.Node] = m.Alive
	}
	list, told := []targetGroup{}, false
	for _, host := range hosts {
		name := host.Labels["instance"]
		if !told && alive[name] && node(name).Status.NodeInfo.KubeletVersion == own.Status.NodeInfo.KubeletVersion {
			list, told = append(list, host.withJob("kube-state-metrics", "/metrics/fleet", map[string]string{"instance": "fleet"})), true
		}
		list = append(list, host.withJob("kube-state-metrics", "/metrics/state", host.Labels), host.withJob("cadvisor", "/metrics/cadvisor", host.Labels),
			host.withJob("kubelet", "/metrics/resource", host.Labels))
	}
	return list, nil
}

// withJob returns the same targets at another path, with the label job.
func (g targetGroup) withJob(job, path string, labels map[string]string) targetGroup {
	labels = maps.Clone(labels)
	labels["job"], labels["__metrics_path__"], labels["metrics_path"] = job, path, path
	return targetGroup{g.Targets, labels}
}
