package daemonset

import (
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"
)

// WaveHosts is a wave with the hosts that it would have.
type WaveHosts struct {
	Wave
	Hosts []string
	// Doubt is why a wave with a selector has no hosts. It is empty if the wave has hosts or the DaemonSet is placed nowhere.
	Doubt string
}

// HostsByWave returns the waves of a DaemonSet with their hosts; nil if it has no waves.
func HostsByWave(ds *appsv1.DaemonSet, nodes []*corev1.Node) []WaveHosts {
	waves := WavesOf(ds)
	if waves == nil {
		return nil
	}
	all := make([]WaveHosts, len(waves))
	placed := false
	for i, w := range waves {
		all[i] = WaveHosts{Wave: w, Hosts: []string{}}
	}
	for _, node := range nodes {
		if Place(ds, node).ShouldRun {
			w := &all[WaveOf(waves, labels.Set(node.Labels))-1]
			w.Hosts = append(w.Hosts, node.Name)
			placed = true
		}
	}

	course := WaveProgress{Waves: waves, Empty: make([]bool, len(waves))}
	for i, w := range all {
		hasSelector := w.Selector != "" && w.share.Percent == 0
		course.Empty[i] = len(w.Hosts) == 0 && !hasSelector // as in the list of picket check
	}
	for i := range all[:len(all)-1] {
		w := &all[i]
		doorChoosesHosts := w.share.Hosts > 0
		isLaterPercentage := w.share.Percent > 0 && i > 0 // it has no hosts in a small fleet
		mayBeEmpty := doorChoosesHosts || isLaterPercentage
		if placed && len(w.Hosts) == 0 && !mayBeEmpty {
			w.Doubt = course.waveTitle(uint(i+1)) + " has no hosts: " + whyEmpty(ds, w.Wave, nodes)
			if i == 0 {
				w.Doubt += "; a new revision waits in this wave until you run picket rollout promote"
			}
		}
	}
	return all
}

// whyEmpty returns why no host belongs to the wave with a selector or a percentage.
func whyEmpty(ds *appsv1.DaemonSet, w Wave, nodes []*corev1.Node) string {
	if w.share.Percent > 0 {
		return `a percentage may be empty in a small fleet, so begin with "1 host"`
	}
	selector := w.selects
	matching := 0
	for _, node := range nodes {
		if selector.Matches(labels.Set(node.Labels)) {
			matching++
			if Place(ds, node).ShouldRun {
				return "all matching hosts belong to earlier waves"
			}
		}
	}
	if matching > 0 {
		return "the DaemonSet does not run on any matching host"
	}
	requirements, _ := selector.Requirements()
	for _, r := range requirements {
		matchesWithoutLabel := r.Operator() == selection.NotIn || r.Operator() == selection.NotEquals || r.Operator() == selection.DoesNotExist
		if !matchesWithoutLabel && !anyHas(nodes, r.Key()) {
			return fmt.Sprintf("no host has the label %s", r.Key())
		}
	}
	return "no host matches"
}

func anyHas(nodes []*corev1.Node, label string) bool {
	return slices.ContainsFunc(nodes, func(node *corev1.Node) bool { return labels.Set(node.Labels).Has(label) })
}
