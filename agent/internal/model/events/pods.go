package events

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// daemonLimit bounds the events of one daemon, so that it displaces only its own.
const daemonLimit = 100

// DaemonOf returns the writer that a pod counts as: the namespace and name of its DaemonSet, or its own.
func DaemonOf(pod *corev1.Pod) string {
	if owner := metav1.GetControllerOfNoCopy(pod); owner != nil {
		if owner.Kind == "Job" {
			return pod.Namespace + "/" + daemonset.NameForJob(owner.Name)
		}
		return pod.Namespace + "/" + owner.Name
	}
	return pod.Namespace + "/" + pod.Name
}

// RecordFromPod is RecordFromClient for a pod of this host. The event must be about that pod or this host's Node.
func (r *Recorder) RecordFromPod(event *corev1.Event, pod *corev1.Pod, dryRun bool) (cache.Object, error) {
	switch about := &event.InvolvedObject; { // kubectl describe selects events by the UID, which some daemons omit
	case about.Kind == "Node" && about.Name == r.node:
		about.UID = cmp.Or(about.UID, types.UID(r.node))
	case about.Kind == "Pod" && about.Namespace == pod.Namespace && about.Name == pod.Name:
		about.UID = cmp.Or(about.UID, pod.UID)
	default:
		return nil, apierrors.NewForbidden(Resource, event.Name,
			fmt.Errorf("a pod may write events only about itself and its own Node, not about %s %q", about.Kind, about.Name))
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	daemon := DaemonOf(pod)
	if old, known := r.fromClients[event.Namespace+"/"+event.Name]; known && old.daemon != daemon {
		return nil, apierrors.NewForbidden(Resource, event.Name, errors.New("a pod may change only the events of its own daemon"))
	}
	if dryRun {
		return event, nil
	}
	written, err := r.storeLocked(event, daemon)
	var own []string
	for key, e := range r.fromClients {
		if e.daemon == daemon {
			own = append(own, key)
		}
	}
	if len(own) > daemonLimit {
		oldest := slices.MinFunc(own, func(a, b string) int { return r.fromClients[a].at.Compare(r.fromClients[b].at) })
		r.cache.Delete(Resource, r.fromClients[oldest].Namespace, r.fromClients[oldest].Name)
		delete(r.fromClients, oldest)
	}
	return written, err
}
