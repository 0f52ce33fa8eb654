package localpods

import (
	"fmt"
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/priority"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// changePod applies what clients may change in an existing pod: its labels, annotations and deadline, and new ephemeral containers.
func (m *Manager) changePod(w cache.Write, current *corev1.Pod) error {
	h, ok := m.Pods.ByUID[current.UID]
	if !ok {
		return apierrors.NewServiceUnavailable(fmt.Sprintf("pod %s is on %s: only that host can change it", w.Name, current.Spec.NodeName))
	}
	wanted := w.Object.DeepCopyObject().(*corev1.Pod)
	joins := len(wanted.Spec.EphemeralContainers) > len(h.Pod.Spec.EphemeralContainers)
	if joins && (h.Worker == nil || h.StopRequest() != nil || pods.IsFinished(h.Pod)) {
		return apierrors.NewBadRequest(fmt.Sprintf("cannot add an ephemeral container: pod %s is not running", w.Name))
	}
	if err := m.checkOwnerLabels(h.Pod, wanted); err != nil {
		return err
	}
	if err := keepOwnAnnotations(h.Pod, wanted); err != nil {
		return err
	}
	labelled := !maps.Equal(wanted.Labels, h.Pod.Labels) || !maps.Equal(wanted.Annotations, h.Pod.Annotations)
	before := h.Record
	h.Vetted = h.Vetted || !h.Labelled
	h.Vetted13 = h.Vetted13 || !h.Labelled
	h.Labelled = h.Labelled || labelled
	h.Pod = withChanges(h.Pod, wanted)
	w.Object.SetGeneration(h.Pod.Generation) // for the response to a dry run
	err := m.checkReportSize(m.Pods.ExtraPods())
	if err == nil && !w.DryRun {
		if err = m.Pods.Records.Save(h.Record, true); err != nil {
			err = core.AsStatus(err)
		}
	}
	if err != nil || w.DryRun {
		h.Record = before
		return err
	}
	m.Pods.Publish(h)
	if h.Worker == nil {
		return nil // the worker will start from the record
	}
	if labelled {
		h.Worker.Label(h.Pod.Labels, h.Pod.Annotations)
	}
	m.addDebugContainers(h, before.Pod)
	h.Worker.Observe(h.Pod.Generation)
	return nil
}

// keepOwnAnnotations protects the annotations that determine what a pod runs. It rejects a new value of a visible annotation, and restores
// the annotations that the client has omitted or cannot see.
func keepOwnAnnotations(p, wanted *corev1.Pod) error {
	hidden := []string{daemonset.AnnotationConfig, daemonset.AnnotationCopied, revisionmeta.AnnotationContents}
	for _, key := range append(hidden, daemonset.AnnotationOverride, daemonset.AnnotationNotOnNode, pod.AnnotationClassRequired) {
		value, had := p.Annotations[key]
		if given, ok := wanted.Annotations[key]; ok && given != value && !slices.Contains(hidden, key) {
			return apierrors.NewInvalid(corev1.SchemeGroupVersion.WithKind("Pod").GroupKind(), p.Name, field.ErrorList{field.Forbidden(
				field.NewPath("metadata", "annotations").Key(key), "is set by picket when it creates a pod, and cannot be changed")})
		}
		delete(wanted.Annotations, key)
		if had {
			metav1.SetMetaDataAnnotation(&wanted.ObjectMeta, key, value)
		}
	}
	return nil
}

// withChanges returns a copy of p with the changeable fields of wanted. A change of the spec increases the generation.
func withChanges(p, wanted *corev1.Pod) *corev1.Pod {
	changed := p.DeepCopy()
	changed.Labels, changed.Annotations, changed.ManagedFields = wanted.Labels, wanted.Annotations, wanted.ManagedFields
	changed.Spec.EphemeralContainers, changed.Spec.ActiveDeadlineSeconds = wanted.Spec.EphemeralContainers, wanted.Spec.ActiveDeadlineSeconds
	if !equality.Semantic.DeepEqual(changed.Spec, p.Spec) {
		changed.Generation++
	}
	return changed
}

// checkOwnerLabels refuses labels that would detach a pod from its DaemonSet. Kubernetes orphans such a pod and creates another. Here the
// pod would be unmanaged, and a host runs only one pod of a DaemonSet.
func (m *Manager) checkOwnerLabels(p, wanted *corev1.Pod) error {
	d, ok := m.specs.Entries[pods.Owner(p)]
	if pods.IsBare(p) || !ok || d.Object == nil {
		return nil
	}
	refuse := func(because string) error {
		return apierrors.NewInvalid(corev1.SchemeGroupVersion.WithKind("Pod").GroupKind(), p.Name,
			field.ErrorList{field.Forbidden(field.NewPath("metadata", "labels"), because)})
	}
	if pod.IsOfJob(p) {
		if wanted.Labels[batchv1.ControllerUidLabel] != p.Labels[batchv1.ControllerUidLabel] {
			return refuse(batchv1.ControllerUidLabel + " identifies the pod's Job and cannot be changed")
		}
		return nil
	}
	const revision = appsv1.ControllerRevisionHashLabelKey
	if wanted.Labels[revision] != p.Labels[revision] {
		return refuse(revision + " identifies the pod's revision and cannot be changed")
	}
	selector, err := metav1.LabelSelectorAsSelector(d.Object.Spec.Selector)
	if err == nil && !selector.Matches(labels.Set(wanted.Labels)) {
		return refuse(fmt.Sprintf("DaemonSet %s selects its pods by %s, so this change would leave the pod unmanaged. To replace the pod, delete it", d.Object.Name, selector))
	}
	return nil
}

// deletePod serves `kubectl delete pod`: it stops the pod. A DaemonSet then replaces it.
func (m *Manager) deletePod(w cache.Write, current cache.Object) (cache.Object, error) {
	if on := current.(*corev1.Pod).Spec.NodeName; on != m.Node.Name {
		return nil, apierrors.NewServiceUnavailable(fmt.Sprintf("pod %s is on %s: only that host can delete it", w.Name, on))
	}
	if !w.DryRun {
		stop := m.Pods.Stop
		if m.isDrain(w) {
			stop = m.Pods.StopInOrder
		}
		if err := stop(current.GetUID(), w.GracePeriodSeconds, "deleted by "+w.Author, m.Now()); err != nil {
			return nil, core.AsStatus(err)
		}
		m.specs.EntryOf(pods.Owner(current.(*corev1.Pod))).MarkDirty()
	}
	if now, ok := m.Cache.Get(pods.Resource, w.Namespace, w.Name); ok {
		return now, nil
	}
	return current, nil
}

// isDrain reports whether the deletion of a pod may be a part of a drain, which cordons the host first. --now and --force do not wait.
func (m *Manager) isDrain(w cache.Write) bool {
	isImmediate := w.GracePeriodSeconds != nil && *w.GracePeriodSeconds <= 1
	return m.Node.Current.Spec.Unschedulable && !isImmediate
}

// EvictPod evicts a pod for the reason in message. Like a kubelet, it spares critical pods, unless critical is set. Even then it leaves a
// critical pod to a later call while an ordinary pod is stopping.
func (m *Manager) EvictPod(uid types.UID, message string, critical bool) error {
	h, ok := m.Pods.ByUID[uid]
	if !ok || h.Warm || h.Stop != nil || h.Evicted != nil || h.Retired || h.Worker == nil {
		return nil
	}
	about := events.ReferenceTo("v1", "Pod", h.Pod)
	if priority.IsCritical(&h.Pod.Spec) && !critical {
		m.Events.Record(about, corev1.EventTypeWarning, reasons.NotEvicted, message+"A critical pod is not evicted.")
		return nil
	}
	if priority.IsCritical(&h.Pod.Spec) && m.Pods.IsOrdinaryPodStopping(m.Now()) {
		return nil
	}
	if err := m.Pods.Evict(h, pods.Eviction{Message: message, At: m.Now()}); err != nil {
		m.ReportFailure(reasons.EvictionFailed, fmt.Errorf("cannot evict pod %s: %w", h.Pod.Name, err))
		return err
	}
	m.Log.Warn("evicting pod", "pod", h.Pod.Namespace+"/"+h.Pod.Name, "reason", message)
	m.Events.Record(about, corev1.EventTypeWarning, reasons.Evicted, message)
	m.specs.EntryOf(pods.Owner(h.Pod)).MarkDirty()
	return nil
}
