package agent

import (
	"context"
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/events"
	"github.com/picketd/picket/agent/internal/pods"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/runtime"
)

// adoptContainers takes over what runs when containerd first answers after the agent's start. Pods with a record get workers, which adopt the
// existing containers. Containers without a record are judged by their labels. It returns false if containerd did not list its
// containers.
func (l *loop) adoptContainers(ctx context.Context) bool {
	list, err := l.runtime.Containers(ctx)
	if err != nil {
		l.log.Error("cannot list the containers", "error", err)
		return false
	}
	byPod := map[types.UID][]runtime.ContainerStatus{}
	for _, c := range list {
		byPod[types.UID(c.PodUID)] = append(byPod[types.UID(c.PodUID)], c)
	}
	for uid, containers := range byPod {
		if _, recorded := l.pods.ByUID[uid]; !recorded && !l.adoptUnrecorded(ctx, uid, containers) {
			delete(byPod, uid)
		}
	}
	for uid, h := range l.pods.ByUID {
		l.pods.Recognise(h, byPod[uid])
	}
	l.assignPortsAtStart(byPod)
	for uid, h := range l.pods.ByUID {
		if h.Worker == nil {
			l.pods.Start(h, byPod[uid])
		}
		if h.Warm {
			l.adoptWarm(h)
			continue
		}
		l.stopIfRenamed(h)
		name := pods.Owner(h.Pod)
		if d := l.entryOf(name); !d.known && !pods.IsBare(h.Pod) {
			l.events.Record(events.ReferenceTo("v1", "Pod", h.Pod), corev1.EventTypeWarning, "UnknownDaemonSet",
				fmt.Sprintf("nothing is known of DaemonSet %s; the pod runs on until it is applied again, or picket delete pod ends it", name))
		}
	}
	l.removeOrphanedNetworks(ctx, byPod)
	go removeLeftovers(l.pods.Config, l.pods.Leftovers(byPod)) // in the background: there may be many files
	l.planAll()
	return true
}

// stopIfRenamed stops a pod that was created when the host had another name: its spec, environment and files name the old node. The
// DaemonSet creates a new pod if it is placed on the host under the new name.
func (l *loop) stopIfRenamed(h *pods.Pod) {
	was := h.Pod.Spec.NodeName
	if was == l.node.Name || h.Stop != nil {
		return
	}
	l.warn("NodeRenamed", fmt.Errorf("this host was %s and is %s: pod %s is replaced; labels and taints that were given to node %s with kubectl are not those of node %s",
		was, l.node.Name, h.Pod.Name, was, l.node.Name))
	if err := l.pods.Stop(h.Pod.UID, nil, "the host was renamed", l.now()); err != nil {
		l.warn("FailedDelete", err)
	}
}

// adoptUnrecorded judges the containers of a pod without a record by their labels. If any of them runs, they are kept for their
// DaemonSet to claim, even if it is not known yet. Otherwise they are removed, as are those of bare pods, which no DaemonSet can
// claim. It reports whether any container is left.
func (l *loop) adoptUnrecorded(ctx context.Context, uid types.UID, containers []runtime.ContainerStatus) (left bool) {
	running := slices.ContainsFunc(containers, func(c runtime.ContainerStatus) bool { return c.State.MayRun() })
	if name, podName := strayIdentity(containers); running && name.Name != "" {
		l.strays[uid] = containers
		if d, ok := l.entries[name]; !ok || d.object == nil {
			l.log.Warn("containers run that belong to nothing known; left alone", "pod", podName, "daemonset", name)
			l.events.Record(l.node.Reference(), corev1.EventTypeWarning, "UnknownPod",
				fmt.Sprintf("pod %s of DaemonSet %s runs here, but nothing else is known of it; it is left alone until that is applied again", podName, name))
		}
		return true
	}
	for _, c := range containers {
		if err := l.runtime.RemoveContainer(ctx, c.ID); err != nil {
			l.log.Warn("cannot remove a container that belongs to nothing", "container", c.ID, "error", err)
			left = true
		}
	}
	return left
}

// strayIdentity returns the DaemonSet and the name of a pod without a record, as its containers' labels give them.
func strayIdentity(containers []runtime.ContainerStatus) (daemonSet types.NamespacedName, podName string) {
	labels := containers[0].Labels
	return types.NamespacedName{Namespace: labels[pod.LabelPodNamespace], Name: labels[pod.LabelDaemonSet]}, labels[pod.LabelPodName]
}

// claimStrays writes the lost records of a DaemonSet's running pods. Without them the planner would create a second pod.
func (l *loop) claimStrays(name types.NamespacedName, d *entry, now time.Time) error {
	for uid, containers := range l.strays {
		if owner, _ := strayIdentity(containers); owner != name {
			continue
		}
		h, err := l.rebuildRecord(d, uid, containers, now)
		if err != nil {
			return fmt.Errorf("cannot rebuild the record of a running pod: %w", err)
		}
		delete(l.strays, uid)
		l.pods.Start(h, containers)
		h.Worker.Event(runtime.Event{Kind: runtime.EventConnected}) // the containers may have changed since they were listed
	}
	return nil
}

// rebuildRecord makes a pod's record from its containers' labels and the DaemonSet's history. If the history lacks the pod's revision, its
// template is unknown, and the pod is stopped as in an update.
func (l *loop) rebuildRecord(d *entry, uid types.UID, containers []runtime.ContainerStatus, now time.Time) (*pods.Pod, error) {
	hash, marked := containers[0].Labels[pod.LabelRevision]
	if !marked { // an older release created the container without this label
		hash = currentRevision(d.revisions)
	}
	revision, unknown := revisionNamed(d.revisions, hash)
	if unknown != nil {
		revision = d.revisions[len(d.revisions)-1]
	}
	p, err := daemonset.NewPod(d.object, revision, l.node.Current, 0)
	if err != nil {
		return nil, err
	}
	_, p.Name = strayIdentity(containers)
	p.UID, p.Labels[appsv1.ControllerRevisionHashLabelKey] = uid, hash
	oldest := slices.MinFunc(containers, func(a, b runtime.ContainerStatus) int { return a.CreatedAt.Compare(b.CreatedAt) })
	p.CreationTimestamp.Time = oldest.CreatedAt
	if unknown != nil {
		p.Spec.Containers = containersNamed(containers)
	}
	manifest.DefaultPod(p)
	h := &pods.Pod{Record: pods.Record{Pod: p}}
	if err := l.pods.Save(h.Record, false); err != nil {
		return nil, err
	}
	l.pods.ByUID[uid] = h
	l.pods.Publish(h)
	if unknown != nil {
		return h, l.pods.Stop(uid, nil, unknown.Error(), now)
	}
	return h, nil
}

// containersNamed returns containers that have only their names, for a pod of which nothing else is known. That is enough to stop
// them.
func containersNamed(list []runtime.ContainerStatus) []corev1.Container {
	var named []corev1.Container
	for _, c := range list {
		if !slices.ContainsFunc(named, func(o corev1.Container) bool { return o.Name == c.Name }) {
			named = append(named, corev1.Container{Name: c.Name})
		}
	}
	return named
}

// removeOrphanedNetworks removes the namespaces and networks of pods that no longer exist.
func (l *loop) removeOrphanedNetworks(ctx context.Context, byPod map[types.UID][]runtime.ContainerStatus) {
	uids, err := l.runtime.PodUIDs(ctx)
	if err != nil {
		l.log.Warn("cannot list the pods' namespaces", "error", err)
		return
	}
	for _, uid := range uids {
		_, recorded := l.pods.ByUID[types.UID(uid)]
		if _, used := byPod[types.UID(uid)]; recorded || used {
			continue
		}
		if err := l.runtime.TearDownPod(ctx, runtime.PodConfig{UID: uid}); err != nil {
			l.log.Warn("cannot remove what is left of a pod", "pod", uid, "error", err)
		}
	}
}

// removeLeftovers removes the directories and logs of pods that have neither a record nor containers.
func removeLeftovers(c *pod.Config, uids []string) {
	for _, uid := range uids {
		c.Log.Warn("a pod's files are left, but nothing is known of it and none of its containers is there; removed", "pod", uid)
		if err := c.RemoveLeftovers(uid); err != nil {
			c.Log.Warn("cannot remove what is left of a pod", "pod", uid, "error", err)
		}
	}
}

// revisionNamed finds a revision by the hash that its pods carry.
func revisionNamed(list []*appsv1.ControllerRevision, hash string) (*appsv1.ControllerRevision, error) {
	for _, r := range list {
		if r.Labels[appsv1.ControllerRevisionHashLabelKey] == hash {
			return r, nil
		}
	}
	return nil, fmt.Errorf("revision %q is not in the history", hash)
}
