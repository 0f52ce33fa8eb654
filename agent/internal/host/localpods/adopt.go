package localpods

import (
	"context"
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/wellknown"
	"github.com/picketd/picket/runtime"
)

// adoptContainers adopts the existing containers when containerd first connects. Pods with a record get workers, which adopt their
// containers. Containers without a record are identified by their labels. It returns false if containerd did not list its containers.
func (m *Manager) adoptContainers(ctx context.Context) bool {
	list, err := m.Runtime.Containers(ctx)
	if err != nil {
		m.Log.Error("cannot list the containers", "error", err)
		return false
	}
	byPod := map[types.UID][]runtime.ContainerStatus{}
	for _, c := range list {
		byPod[types.UID(c.PodUID)] = append(byPod[types.UID(c.PodUID)], c)
	}
	for uid, containers := range byPod {
		if _, recorded := m.Pods.ByUID[uid]; !recorded && !m.adoptUnrecorded(ctx, uid, containers) {
			delete(byPod, uid)
		}
	}
	for uid, h := range m.Pods.ByUID {
		m.Pods.ActivateIfRunning(h, byPod[uid])
	}
	m.deriveHeldPorts(byPod)
	m.assignPortsAtStart(byPod)
	for uid, h := range m.Pods.ByUID {
		if h.Worker == nil {
			m.vetAnnotations(h)
			if m.Pods.Config.HasPermits(h.Pod) {
				h.Held = m.Now()
			}
			m.Pods.Start(h, byPod[uid])
		}
		if h.Warm {
			m.adoptWarm(h)
			continue
		}
		m.stopIfRenamed(h)
		name := pods.Owner(h.Pod)
		if d := m.specs.EntryOf(name); !d.Known && pods.IsDaemon(h.Pod) {
			m.Events.Record(events.ReferenceTo("v1", "Pod", h.Pod), corev1.EventTypeWarning, reasons.UnknownDaemonSet,
				fmt.Sprintf("DaemonSet %s is unknown on this host. The pod keeps running until you apply the DaemonSet again or run picket delete pod", name))
		}
	}
	m.removeOrphanedNetworks(ctx, byPod)
	m.Pods.RemoveUnusedLayers(ctx, func(name types.NamespacedName) bool {
		d, ok := m.specs.Entries[name]
		return ok && d.Object != nil
	})
	go removeLeftovers(m.Pods.Config, m.Pods.Records.Leftovers(m.Pods.ByUID, byPod)) // in the background: there may be many files
	m.specs.PlanAll()
	return true
}

// stopIfRenamed stops a pod that was created when the host had another name: its spec, environment and files refer to the old node. The
// DaemonSet creates a new pod if it is scheduled on the host under the new name.
func (m *Manager) stopIfRenamed(h *pods.Pod) {
	was := h.Pod.Spec.NodeName
	if was == m.Node.Name || h.Stop != nil {
		return
	}
	m.Warn(reasons.NodeRenamed, fmt.Errorf("this host was renamed from %s to %s, so pod %s is replaced. Labels and taints that were set on node %s with "+
		"picket or kubectl do not carry over to node %s",
		was, m.Node.Name, h.Pod.Name, was, m.Node.Name))
	if err := m.Pods.StopInOrder(h.Pod.UID, nil, "the host was renamed", m.Now()); err != nil {
		m.Warn(reasons.FailedDelete, err)
	}
}

// adoptUnrecorded handles the containers of a pod without a record. If any container runs, all are kept for their DaemonSet to claim, even
// if that is not known yet. Otherwise they are removed, as are the containers of bare pods. It reports whether any container is left.
func (m *Manager) adoptUnrecorded(ctx context.Context, uid types.UID, containers []runtime.ContainerStatus) (left bool) {
	running := slices.ContainsFunc(containers, func(c runtime.ContainerStatus) bool { return c.State.MayRun() })
	if name, podName := StrayIdentity(containers); running && name.Name != "" {
		m.Strays[uid] = containers
		if d, ok := m.specs.Entries[name]; !ok || d.Object == nil {
			m.Log.Warn("found running containers of an unknown DaemonSet; leaving them running", "pod", podName, "daemonset", name)
			m.Events.Record(m.Node.Reference(), corev1.EventTypeWarning, reasons.UnknownPod,
				fmt.Sprintf("pod %s is running, but its DaemonSet %s is unknown on this host. The pod is not managed until you apply the DaemonSet again", podName, name))
		}
		return true
	}
	for _, c := range containers {
		if err := m.Runtime.RemoveContainer(ctx, c.ID); err != nil {
			m.Log.Warn("cannot remove an orphaned container", "container", c.ID, "error", err)
			left = true
		}
	}
	return left
}

// StrayIdentity returns the DaemonSet and the name of a pod without a record, from the labels of its containers.
func StrayIdentity(containers []runtime.ContainerStatus) (daemonSet types.NamespacedName, podName string) {
	labels := containers[0].Labels
	return types.NamespacedName{Namespace: labels[wellknown.LabelPodNamespace], Name: labels[pod.LabelDaemonSet]}, labels[wellknown.LabelPodName]
}

// ClaimStrays writes the lost records of a DaemonSet's running pods. Without them the planner would create a second pod.
func (m *Manager) ClaimStrays(name types.NamespacedName, d *specs.Entry, now time.Time) error {
	for uid, containers := range m.Strays {
		if owner, _ := StrayIdentity(containers); owner != name {
			continue
		}
		h, err := m.rebuildRecord(d, uid, containers, now)
		if err != nil {
			return fmt.Errorf("cannot rebuild the record of a running pod: %w", err)
		}
		delete(m.Strays, uid)
		m.Pods.Start(h, containers)
		h.Worker.Event(runtime.Event{Kind: runtime.EventConnected}) // the containers may have changed since they were listed
	}
	return nil
}

// rebuildRecord rebuilds a pod's record from its containers' labels and the DaemonSet's history. If the history lacks the pod's revision,
// its template is unknown, and the pod is stopped as in an update.
func (m *Manager) rebuildRecord(d *specs.Entry, uid types.UID, containers []runtime.ContainerStatus, now time.Time) (*pods.Pod, error) {
	// Only the current containers of a relabeled pod have its revision.
	current := max(0, slices.IndexFunc(containers, func(c runtime.ContainerStatus) bool { return c.State.MayRun() }))
	labels := containers[current].Labels
	hash, marked := labels[pod.LabelRevision]
	if !marked { // an older release created the container without this label
		hash = specs.CurrentRevision(d.Revisions)
	}
	revision, unknown := specs.RevisionNamed(d.Revisions, hash)
	origin := daemonset.Origin{Override: daemonset.ParseOverride(labels[pod.LabelOverride]), Copied: pod.CopiedOf(labels)}
	if unknown != nil {
		revision, origin.Override = d.Revisions[len(d.Revisions)-1], 0
	}
	p, err := daemonset.NewPodFrom(d.Object, revision, m.Node.Name, origin, 0)
	if err != nil {
		return nil, err
	}
	_, p.Name = StrayIdentity(containers)
	p.UID, p.Labels[appsv1.ControllerRevisionHashLabelKey] = uid, hash
	oldest := slices.MinFunc(containers, func(a, b runtime.ContainerStatus) int { return a.CreatedAt.Compare(b.CreatedAt) })
	p.CreationTimestamp.Time = oldest.CreatedAt
	if unknown != nil {
		p.Spec.Containers = containersNamed(containers)
	}
	manifest.DefaultPod(p)
	h := &pods.Pod{Record: pods.Record{Pod: p}}
	if err := m.Pods.Records.Save(h.Record, false); err != nil {
		return nil, err
	}
	m.Pods.Add(h)
	m.Pods.Publish(h)
	if unknown != nil {
		return h, m.Pods.Stop(uid, nil, unknown.Error(), now)
	}
	return h, nil
}

// containersNamed returns container specs with only a name, which is enough to stop a pod whose template is unknown.
func containersNamed(list []runtime.ContainerStatus) []corev1.Container {
	var named []corev1.Container
	for _, c := range list {
		if !slices.ContainsFunc(named, func(o corev1.Container) bool { return o.Name == c.Name }) {
			named = append(named, corev1.Container{Name: c.Name})
		}
	}
	return named
}

func (m *Manager) removeOrphanedNetworks(ctx context.Context, byPod map[types.UID][]runtime.ContainerStatus) {
	uids, err := m.Runtime.PodUIDs(ctx)
	if err != nil {
		m.Log.Warn("cannot list the pods' namespaces", "error", err)
		return
	}
	for _, uid := range uids {
		_, recorded := m.Pods.ByUID[types.UID(uid)]
		if _, used := byPod[types.UID(uid)]; recorded || used {
			continue
		}
		if err := m.Runtime.TearDownPod(ctx, runtime.PodConfig{UID: uid}); err != nil {
			m.Log.Warn("cannot clean up an orphaned pod", "pod", uid, "error", err)
		}
	}
}

// removeLeftovers removes the directories and logs of pods that have neither a record nor containers.
func removeLeftovers(c *pod.Config, uids []string) {
	for _, uid := range uids {
		c.Log.Warn("removing the files of an orphaned pod that has no containers", "pod", uid)
		if err := c.RemoveLeftovers(uid); err != nil {
			c.Log.Warn("cannot clean up an orphaned pod", "pod", uid, "error", err)
		}
	}
}

// AdoptNow cancels the pause before the next attempt to adopt the running containers.
func (m *Manager) AdoptNow() { m.nextAdoption = time.Time{} }

// EnsureAdopted adopts the running containers. It retries until it has succeeded once, with a pause of one tick between attempts:
// containerd may accept the call and never respond, and the loop has other work to do.
func (m *Manager) EnsureAdopted(ctx context.Context) {
	if !m.ContainerdUp.Load() || m.Adopted || m.Now().Before(m.nextAdoption) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, core.RuntimeTimeout)
	defer cancel()
	m.Adopted = m.adoptContainers(ctx)
	if m.Adopted {
		close(m.AdoptionDone)
	}
	m.nextAdoption = m.Now().Add(core.Tick)
}
