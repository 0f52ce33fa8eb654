package metrics

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/others"
)

// nodeLabelPrefix is the prefix of a host's labels in a target, as in Prometheus' own discovery of Kubernetes' nodes.
const nodeLabelPrefix = "__meta_kubernetes_node_label_"

// AnnotatedPods returns the DaemonSets' pods on all hosts that have an annotation or label, or an error if this host does not know them yet.
type AnnotatedPods func(ctx context.Context, annotation string) ([]others.Summary, error)

// daemonDiscovery serves the scrape targets of the DaemonSets' pods, and the reasons why annotated pods are not among them.
type daemonDiscovery struct {
	Content
	slots chan struct{} // one for each request in progress
}

// daemonTarget is a pod with its endpoint, or with the reason why it has none.
type daemonTarget struct {
	others.Summary
	node *corev1.Node
	endpoint
	err error
}

// handler calls write with the annotated pods that the query parameters namespace and daemonset select.
func (d daemonDiscovery) handler(write func(out *bufio.Writer, targets []daemonTarget, selects func(namespace, name string) bool)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case d.slots <- struct{}{}:
			defer func() { <-d.slots }()
		case <-r.Context().Done():
			return
		}
		query := r.URL.Query()
		selects := func(namespace, name string) bool {
			return cmp.Or(query.Get("namespace"), namespace) == namespace && cmp.Or(query.Get("daemonset"), name) == name
		}
		targets, err := d.targets(r, selects)
		if err != nil { // Prometheus keeps the list that it has
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		d.Withheld.record(targets, selects)

		w.Header().Set("Content-Type", "application/json")
		out := bufio.NewWriterSize(w, 32<<10)
		write(out, targets, selects)
		_ = out.Flush() // the client may be gone
	})
}

// targets returns the annotated pods, including those that are not ready and those of hosts that are down, so that their series up is 0.
func (d daemonDiscovery) targets(r *http.Request, selects func(namespace, name string) bool) ([]daemonTarget, error) {
	pods, err := d.Pods(r.Context(), annotationScrape)
	if err != nil {
		return nil, err
	}
	members, err := memberNodes(d.Members().Members, d.Node)
	if err != nil {
		return nil, err
	}
	byName := make(map[string]*corev1.Node, len(members))
	for _, n := range members {
		byName[n.Name] = n
	}
	slices.SortFunc(pods, func(a, b others.Summary) int {
		return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.DaemonSet, b.DaemonSet), strings.Compare(a.Host, b.Host))
	})

	hasLoggedIn := d.HasLoggedIn(r)
	var targets []daemonTarget
	for _, pod := range pods {
		if n := byName[pod.Host]; n != nil && pod.Value(annotationScrape) != "false" && selects(pod.Namespace, pod.DaemonSet) {
			e, err := endpointOf(pod, nodes.InternalIP(n.Status.Addresses))
			if err == nil && e.needsLogin() && !hasLoggedIn {
				err = errNeedsLogin
			}
			targets = append(targets, daemonTarget{pod, n, e, err})
		}
	}
	return targets, nil
}

// writeTargets encodes one target at a time: the list of a large fleet has megabytes.
func writeTargets(out *bufio.Writer, targets []daemonTarget, _ func(namespace, name string) bool) {
	encoder, separator := json.NewEncoder(out), ""
	labelNames := map[string]string{} // by the host's label
	_ = out.WriteByte('[')
	for _, t := range targets {
		if t.err != nil {
			continue
		}
		labels := hostLabels(t.node)
		labels["node"], labels["namespace"], labels["daemonset"], labels["pod"] = t.Host, t.Namespace, t.DaemonSet, t.Name
		maps.Copy(labels, t.labels)
		for _, name := range slices.Sorted(maps.Keys(t.node.Labels)) { // sorted, because two names may have the same form in Prometheus
			if labelNames[name] == "" {
				labelNames[name] = nodeLabelPrefix + notInLabel.ReplaceAllString(name, "_")
			}
			labels[labelNames[name]] = t.node.Labels[name]
		}
		_, _ = out.WriteString(separator)
		separator = ","
		if encoder.Encode(targetGroup{[]string{net.JoinHostPort(t.ip, fmt.Sprint(t.port))}, labels}) != nil {
			return // the client is gone
		}
	}
	_, _ = out.WriteString("]\n")
}

// skippedDaemon counts the pods of a DaemonSet that are left out for one reason.
type skippedDaemon struct {
	Namespace string `json:"namespace"`
	DaemonSet string `json:"daemonset"`
	Pods      int    `json:"pods"`
	Reason    string `json:"reason"`
}

func (d daemonDiscovery) writeSkipped(out *bufio.Writer, targets []daemonTarget, selects func(namespace, name string) bool) {
	list, index := []skippedDaemon{}, map[skippedDaemon]int{}
	for _, t := range targets {
		if t.err == nil {
			continue
		}
		key := skippedDaemon{Namespace: t.Namespace, DaemonSet: t.DaemonSet, Reason: t.err.Error()}
		if _, ok := index[key]; !ok {
			index[key], list = len(list), append(list, key)
		}
		list[index[key]].Pods++
	}
	for _, ds := range d.Kubernetes.DaemonSets() {
		onDaemonSet := cmp.Or(ds.Annotations[annotationScrape], ds.Labels[annotationScrape])
		onPod := cmp.Or(ds.Spec.Template.Annotations[annotationScrape], ds.Spec.Template.Labels[annotationScrape])
		if onDaemonSet == "true" && onPod == "" && selects(ds.Namespace, ds.Name) {
			const reason = annotationScrape + " is on the DaemonSet: move the annotations to spec.template.metadata.annotations"
			list = append(list, skippedDaemon{ds.Namespace, ds.Name, int(ds.Status.CurrentNumberScheduled), reason})
		}
	}
	encoder := json.NewEncoder(out)
	encoder.SetIndent("", "  ")
	_ = encoder.Encode(list) // the client may be gone
}
