// Package placement selects the host for a pod without spec.nodeName.
//
// The pod's namespace and name define a pseudo-random order of the hosts (rendezvous hashing), and the pod goes to the first host that
// fits. This spreads pods evenly, usually examines only one host, and gives the same result on every door.
package placement

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/resource"
	corev1helpers "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"

	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/spec/statusof"
	"github.com/picketd/picket/internal/text/shortlist"
)

// Fleet gives access to the hosts. Select calls its functions only for the hosts that it examines.
type Fleet struct {
	// Node returns the Node of a host; nil if there is none.
	Node func(host string) *corev1.Node
	// Pods returns the pods that use the resources and ports of a host, with their defaults.
	Pods func(*corev1.Node) []*corev1.Pod
}

// Order returns the hosts in the order in which they are considered for a pod.
func Order(pod *corev1.Pod, hosts []string) []string {
	scores := make(map[string]uint64, len(hosts))
	for _, host := range hosts {
		sum := sha256.Sum256([]byte(pod.Namespace + "/" + pod.Name + "/" + host))
		scores[host] = binary.BigEndian.Uint64(sum[:])
	}
	return slices.SortedFunc(slices.Values(hosts), func(a, b string) int { return cmp.Or(cmp.Compare(scores[a], scores[b]), cmp.Compare(a, b)) })
}

// reasonSelector is, like most other reasons, the text of the Kubernetes scheduler.
const reasonSelector = "node(s) didn't match Pod's node affinity/selector"

// Select returns the first host that fits a pod, which must have its defaults. A host with an untolerated PreferNoSchedule taint is the
// last resort. skipped lists the hosts before it that match the pod's selectors, and so may have fit an earlier attempt.
func (f Fleet) Select(pod *corev1.Pod, ordered []string) (host string, skipped []string, err error) {
	wanted, reasons := demandOf(pod), map[string]int{}
	for _, name := range ordered {
		node := f.Node(name)
		if node == nil {
			continue
		}
		reason := f.misfit(wanted, node)
		if reason != "" {
			reasons[reason]++
		} else if _, avoid := untolerated(pod, node, corev1.TaintEffectPreferNoSchedule); avoid {
			host = cmp.Or(host, name)
		} else {
			return name, skipped, nil
		}
		if reason != reasonSelector {
			skipped = append(skipped, name)
		}
	}
	if host == "" {
		err = fmt.Errorf("0/%d nodes are available: %s", len(ordered), summarize(reasons))
	}
	return host, skipped, err
}

// maxReasons bounds the message: every host may have a taint of its own.
const maxReasons = 10

// summarize lists the reasons with their numbers of hosts, the most frequent first.
func summarize(reasons map[string]int) string {
	list := slices.SortedFunc(maps.Keys(reasons), func(a, b string) int { return cmp.Or(reasons[b]-reasons[a], cmp.Compare(a, b)) })
	for i, reason := range list {
		list[i] = fmt.Sprint(reasons[reason], " ", reason)
	}
	return shortlist.Commas.WithSuffix("reasons").Join(list, maxReasons)
}

// demand is what a pod needs from a host.
type demand struct {
	pod      *corev1.Pod
	affinity nodeaffinity.RequiredNodeAffinity
	requests corev1.ResourceList
	ports    []corev1.ContainerPort
}

func demandOf(pod *corev1.Pod) demand {
	return demand{pod, nodeaffinity.GetRequiredNodeAffinity(pod), resource.PodRequests(pod, resource.PodResourcesOptions{}), hostPorts(pod)}
}

// misfit returns why a host does not fit; "" if it does.
func (f Fleet) misfit(d demand, node *corev1.Node) string {
	if matches, _ := d.affinity.Match(node); !matches { // validation has rejected invalid terms
		return reasonSelector
	}
	if os, label := d.pod.Spec.OS, node.Labels[corev1.LabelOSStable]; os != nil && label != "" && string(os.Name) != label {
		return "node(s) didn't match Pod's operating system"
	}
	if statusof.Node(node, corev1.NodeReady).Status != corev1.ConditionTrue {
		return "node(s) were not ready"
	}
	switch taint, found := untolerated(d.pod, node, corev1.TaintEffectNoSchedule, corev1.TaintEffectNoExecute); {
	case found && taint.Key == corev1.TaintNodeUnschedulable:
		return "node(s) were unschedulable"
	case found:
		return fmt.Sprintf("node(s) had untolerated taint {%s: %s}", taint.Key, taint.Value)
	case len(d.requests) == 0 && len(d.ports) == 0:
		return ""
	}
	return d.shortage(node, f.Pods(node))
}

func untolerated(pod *corev1.Pod, node *corev1.Node, effects ...corev1.TaintEffect) (corev1.Taint, bool) {
	hasEffect := func(t *corev1.Taint) bool { return slices.Contains(effects, t.Effect) }
	return corev1helpers.FindMatchingUntoleratedTaint(klog.Logger{}, node.Spec.Taints, pod.Spec.Tolerations, hasEffect, true)
}

// shortage returns what the other pods of a host leave too little of; "" if nothing. Resources that the host does not report are ignored.
func (d demand) shortage(node *corev1.Node, others []*corev1.Pod) string {
	total := d.requests.DeepCopy()
	for _, other := range others {
		if slices.ContainsFunc(hostPorts(other), d.needsPort) {
			return "node(s) didn't have free ports for the requested pod ports"
		}
		for name, amount := range resource.PodRequests(other, resource.PodResourcesOptions{}) {
			if sum, wanted := total[name]; wanted && !sum.IsZero() {
				sum.Add(amount)
				total[name] = sum
			}
		}
	}
	var short []string
	for name, sum := range total {
		if limit, known := node.Status.Allocatable[name]; known && sum.Cmp(limit) > 0 {
			short = append(short, string(name))
		}
	}
	if len(short) == 0 {
		return ""
	}
	slices.Sort(short)
	return "Insufficient " + strings.Join(short, " and ")
}

func (d demand) needsPort(taken corev1.ContainerPort) bool {
	isAny := func(ip string) bool { return ip == "" || ip == "0.0.0.0" || ip == "::" }
	return slices.ContainsFunc(d.ports, func(p corev1.ContainerPort) bool {
		return p.HostPort == taken.HostPort && p.Protocol == taken.Protocol && (p.HostIP == taken.HostIP || isAny(p.HostIP) || isAny(taken.HostIP))
	})
}

// hostPorts returns the host ports of a pod's containers and sidecars.
func hostPorts(pod *corev1.Pod) (ports []corev1.ContainerPort) {
	for _, c := range pod.Spec.InitContainers {
		if podspec.IsSidecar(&c) {
			ports = append(ports, c.Ports...)
		}
	}
	for _, c := range pod.Spec.Containers {
		ports = append(ports, c.Ports...)
	}
	return slices.DeleteFunc(ports, func(p corev1.ContainerPort) bool { return p.HostPort == 0 })
}
