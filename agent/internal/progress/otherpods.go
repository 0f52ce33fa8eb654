package progress

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/others"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// PublishHost republishes a host's Node and pods after its reachability, its membership or its Report has changed.
func (m *Manager) PublishHost(n *nodes.Node) {
	m.hosts.PublishNode(n)
	if n == m.Node {
		return
	}
	m.publishBarePods(n)
	if !m.hosts.InFleet(n.Name) {
		m.OtherPods.RemoveHost(n.Name)
		return
	}
	host := &others.Host{Name: n.Name, Address: n.Address(), Reported: n.Report.Pods, Copied: n.Report.Copied}
	if member := m.hosts.Members[n.Name]; !member.Alive {
		host.Unreachable, host.Since = hosts.UnreachableSince(member), member.Since
		host.MayServe = m.hosts.EverAlive[n.Name] && !n.IsRebooting()
	}
	m.OtherPods.SetHost(host)
}

// publishBarePods publishes the bare pods of another host. It ignores a pod whose name is taken by a pod of a third host.
func (m *Manager) publishBarePods(n *nodes.Node) {
	before := n.Bare
	n.Bare = map[types.NamespacedName]bool{}
	for _, reported := range n.Report.Pods {
		name := types.NamespacedName{Namespace: reported.Namespace, Name: reported.Name}
		if !pods.IsBare(reported) || name.Name == "" || !m.hosts.InFleet(n.Name) {
			continue
		}
		if other, ok := m.Cache.Get(pods.Resource, name.Namespace, name.Name); ok && other.(*corev1.Pod).Spec.NodeName != n.Name {
			continue
		}
		p := reported.DeepCopy()
		p.Spec.NodeName = n.Name
		pod.AddResourceStatuses(p)
		if member := m.hosts.Members[n.Name]; !member.Alive {
			markNotReady(p, hosts.UnreachableSince(member), member.Since)
		}
		if o, ok := m.Store.Get(objects.Key(manifest.Ref{Kind: manifest.KindNamespace, Name: name.Namespace})); !ok || !o.Deleted {
			m.specs.EnsureNamespace(name.Namespace) // a deleted namespace disappears with its pods and must not be recreated
		}
		m.Cache.Set(pods.Resource, p)
		n.Bare[name] = true
	}
	for name := range before {
		if !n.Bare[name] {
			m.removeBarePod(name)
		}
	}
}

// removeBarePod removes a bare pod of another host. Watches see it terminating first, even if that report was overtaken by the next one.
func (m *Manager) removeBarePod(name types.NamespacedName) {
	if last, ok := m.Cache.Get(pods.Resource, name.Namespace, name.Name); ok && last.GetDeletionTimestamp() == nil {
		p := last.(*corev1.Pod).DeepCopy()
		p.DeletionTimestamp, p.DeletionGracePeriodSeconds = new(metav1.NewTime(m.Now())), new(int64(0))
		m.Cache.Set(pods.Resource, p)
	}
	m.Cache.Delete(pods.Resource, name.Namespace, name.Name)
}

// markNotReady marks a pod as not ready, as Kubernetes does when its node does not respond.
func markNotReady(p *corev1.Pod, why string, since time.Time) {
	for i := range p.Status.Conditions {
		if c := &p.Status.Conditions[i]; c.Status == corev1.ConditionTrue && (c.Type == corev1.PodReady || c.Type == corev1.ContainersReady) {
			c.Status, c.Reason, c.Message, c.LastTransitionTime = corev1.ConditionFalse, reasons.NodeNotReady, why, metav1.NewTime(since)
		}
	}
}
