package others

import (
	"bytes"
	"cmp"
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Summary describes the pod of a DaemonSet. It is much cheaper than a Pod. Its maps and Spec are shared and must not be changed.
type Summary struct {
	Namespace, DaemonSet, Name, Host string
	Labels, Annotations              map[string]string
	Spec                             *corev1.PodSpec
}

// Value returns the pod's annotation with a key, or else its label.
func (s Summary) Value(key string) string { return cmp.Or(s.Annotations[key], s.Labels[key]) }

// Annotated returns the DaemonSets' pods that have a Value for a key: those of other hosts, and those among own. Each host has at most one
// pod of a DaemonSet in the result. It adds nothing to the cache, and reads only the statuses of DaemonSets that may have such pods.
func (p *Pods) Annotated(key string, own []*corev1.Pod) []Summary {
	list := summarize(own, key)
	p.mu.Lock()
	hosts, all := slices.Collect(maps.Values(p.hosts)), slices.Collect(maps.Values(p.daemonSets))
	annotated := slices.DeleteFunc(slices.Clone(all), func(d *daemonSet) bool {
		return !slices.ContainsFunc(d.revisions, func(r *appsv1.ControllerRevision) bool { return bytes.Contains(r.Data.Raw, []byte(key)) })
	})
	p.mu.Unlock()
	for _, h := range hosts {
		p.mu.Lock() // for one host at a time, so that it does not block the loop for long
		candidates := annotated
		if len(h.Reported) > 0 { // a user may have annotated a single pod
			candidates = all
		}
		for _, d := range candidates {
			r := p.recipeFor(h.Host, d)
			if r == nil {
				continue
			}
			labels, annotations := r.metadata()
			s := Summary{d.Namespace, d.Name, r.name, h.Name, labels, annotations, r.blueprint.Spec()}
			if s.Value(key) != "" {
				list = append(list, s)
			}
		}
		p.mu.Unlock()
	}
	return list
}

// summarize returns this host's annotated pods. Of two pods of one DaemonSet, it prefers one that is not terminating.
func summarize(own []*corev1.Pod, key string) (list []Summary) {
	for _, pod := range own {
		owner := metav1.GetControllerOfNoCopy(pod)
		if owner == nil || owner.Kind != "DaemonSet" {
			continue
		}
		s := Summary{pod.Namespace, owner.Name, pod.Name, pod.Spec.NodeName, pod.Labels, pod.Annotations, &pod.Spec}
		if s.Value(key) == "" {
			continue
		}
		if i := slices.IndexFunc(list, func(o Summary) bool { return o.Namespace == s.Namespace && o.DaemonSet == s.DaemonSet }); i < 0 {
			list = append(list, s)
		} else if pod.DeletionTimestamp == nil {
			list[i] = s
		}
	}
	return list
}
