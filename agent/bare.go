package agent

import (
	"fmt"
	"time"

	"github.com/google/uuid"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/nodes"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/internal/pods"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
)

// This file serves kubectl debug: it manages bare pods, which belong to no DaemonSet, and ephemeral containers in pods that do.
//
// The loop keeps bare pods like all others. Their entry in loop.entries has no name and never becomes known, so nothing is planned
// for it: bare pods run until they end or are deleted, and are not replaced. Other hosts cannot derive them from a template, so this
// host publishes them in its Report.

// writePod executes a client's write of a pod on this host.
func (l *loop) writePod(w api.Write, current api.Object) (api.Object, error) {
	var err error
	switch {
	case w.Object == nil:
		return l.deletePod(w, current)
	case w.Create:
		err = l.createBare(w)
	default:
		err = l.changePod(w, current.(*corev1.Pod))
	}
	if err != nil || w.DryRun {
		return w.Object, err
	}
	now, ok := l.cache.Get(pods.Resource, w.Namespace, w.Name)
	if !ok {
		return nil, apierrors.NewInternalError(fmt.Errorf("pod %s was made but is not shown", w.Name))
	}
	return now, nil
}

// createBare creates a bare pod on this host.
func (l *loop) createBare(w api.Write) error {
	p := w.Object.DeepCopyObject().(*corev1.Pod)
	if l.removedReason != "" || l.status.GoingDown {
		return apierrors.NewServiceUnavailable(l.node.Name + " starts no pods: it leaves the fleet or shuts down")
	}
	of := &appsv1.DaemonSet{Spec: appsv1.DaemonSetSpec{Template: corev1.PodTemplateSpec{Spec: p.Spec}}}
	if place := daemonset.Place(of, l.node.Current); !place.ShouldContinue { // a pod that names its host runs there even if it is cordoned
		return apierrors.NewInvalid(p.GroupVersionKind().GroupKind(), p.Name, field.ErrorList{field.Invalid(field.NewPath("spec", "nodeName"), p.Spec.NodeName, place.Reason)})
	}
	p.UID = types.UID(uuid.NewString())
	manifest.DefaultPod(p)
	if l.pods.Taken(p) {
		return apierrors.NewAlreadyExists(pods.Resource, p.Name)
	}
	if err := l.checkReportSize(append(l.pods.Untold(), p)); err != nil || w.DryRun {
		return err
	}
	if err := l.startPod(p, l.now()); err != nil {
		return asStatus(err)
	}
	l.log.Info("Created pod", "pod", p.Namespace+"/"+p.Name, "by", w.Author)
	l.entryOf(pods.Owner(p)).dirty = true
	return nil
}

// checkReportSize returns an error if the pods are too large to be published to other hosts.
func (l *loop) checkReportSize(pods []*corev1.Pod) error {
	host := l.node.Report
	host.Pods = pods
	if told, err := host.Write(l.node.Name); err != nil || len(told.Body) > cluster.MaxBody/2 { // leaves room for their status
		return apierrors.NewRequestEntityTooLargeError("the pods on this host that belong to no DaemonSet, and what was added to others, are too large to tell other hosts of")
	}
	return nil
}

// stopBarePods stops the bare pods of a deleted namespace. Pods of DaemonSets stop when their DaemonSet is deleted.
func (l *loop) stopBarePods(namespace string) {
	for _, h := range l.pods.Of(types.NamespacedName{Namespace: namespace}) {
		if err := l.pods.Stop(h.Pod.UID, nil, "its namespace was deleted", l.now()); err != nil {
			l.warn("FailedDelete", err)
		}
	}
}

// reportPods publishes the pods of Untold when they have changed, and the unstable pods that no DaemonSet's status reports.
func (l *loop) reportPods() {
	l.setProblem(daemonset.NodePodsUnstable, "RepeatedFailures", daemonset.UnstablePodsMessage(l.pods.UnstableOnNode()))
	if !equality.Semantic.DeepEqual(l.pods.Untold(), l.node.Report.Pods) {
		l.saveReport()
	}
}

// publishBarePods publishes the bare pods of another host. It ignores a pod whose name is taken by a pod of a third host.
func (l *loop) publishBarePods(n *nodes.Node) {
	before := n.Bare
	n.Bare = map[types.NamespacedName]bool{}
	for _, told := range n.Report.Pods {
		name := types.NamespacedName{Namespace: told.Namespace, Name: told.Name}
		if !pods.IsBare(told) || name.Name == "" || !l.inFleet(n.Name) {
			continue
		}
		if other, ok := l.cache.Get(pods.Resource, name.Namespace, name.Name); ok && other.(*corev1.Pod).Spec.NodeName != n.Name {
			continue
		}
		p := told.DeepCopy()
		p.Spec.NodeName = n.Name
		if m := l.members[n.Name]; !m.Alive {
			markNotReady(p, unreachableSince(m), m.Since)
		}
		if o, ok := l.store.Get(objects.Key(manifest.Ref{Kind: manifest.KindNamespace, Name: name.Namespace})); !ok || !o.Deleted {
			l.ensureNamespace(name.Namespace) // a deleted namespace ends with its pods and must not come back
		}
		l.cache.Set(pods.Resource, p)
		n.Bare[name] = true
	}
	for name := range before {
		if !n.Bare[name] {
			l.cache.Delete(pods.Resource, name.Namespace, name.Name)
		}
	}
}

// markNotReady marks a pod as not ready, as Kubernetes does when its node does not respond.
func markNotReady(p *corev1.Pod, why string, since time.Time) {
	for i := range p.Status.Conditions {
		if c := &p.Status.Conditions[i]; c.Status == corev1.ConditionTrue && (c.Type == corev1.PodReady || c.Type == corev1.ContainersReady) {
			c.Status, c.Reason, c.Message, c.LastTransitionTime = corev1.ConditionFalse, "NodeNotReady", why, metav1.NewTime(since)
		}
	}
}
