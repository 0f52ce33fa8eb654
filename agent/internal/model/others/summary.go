package others

import (
	"bytes"
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Summary describes the pod of a DaemonSet. It is much cheaper than a Pod. Annotations and Spec are shared and must not be changed.
type Summary struct {
	Namespace, DaemonSet, Name, Host string
	Annotations                      map[string]string
	Spec                             *corev1.PodSpec
}

// Annotated returns the DaemonSets' pods that have an annotation: those of other hosts, and those among own. Each host has at most one pod
// of a DaemonSet in the result. It adds nothing to the cache, and reads only the statuses of DaemonSets that may have such pods.
func (p *Pods) Annotated(annotation string, own []*corev1.Pod) []Summary {
	list := summarize(own, annotation)
	p.mu.Lock()
	hosts, all := slices.Collect(maps.Values(p.hosts)), slices.Collect(maps.Values(p.daemonSets))
	annotated := slices.DeleteFunc(slices.Clone(all), func(d *daemonSet) bool {
		return !slices.ContainsFunc(d.revisions, func(r *appsv1.ControllerRevision) bool { return bytes.Contains(r.Data.Raw, []byte(annotation)) })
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
			if _, annotations := r.metadata(); annotations[annotation] != "" {
				list = append(list, Summary{d.Namespace, d.Name, r.name, h.Name, annotations, r.blueprint.Spec()})
			}
		}
		p.mu.Unlock()
	}
	return list
}

// summarize returns this host's annotated pods. Of two pods of one DaemonSet, it prefers one that is not terminating.
func summarize(own []*corev1.Pod, annotation string) (list []Summary) {
	for _, pod := range own {
		owner := metav1.GetControllerOfNoCopy(pod)
		if owner == nil || owner.Kind != "DaemonSet" || pod.Annotations[annotation] == "" {
			continue
		}
		s := Summary{pod.Namespace, owner.Name, pod.Name, pod.Spec.NodeName, pod.Annotations, &pod.Spec}
		if i := slices.IndexFunc(list, func(o Summary) bool { return o.Namespace == s.Namespace && o.DaemonSet == s.DaemonSet }); i < 0 {
			list = append(list, s)
		} else if pod.DeletionTimestamp == nil {
			list[i] = s
		}
	}
	return list
}
