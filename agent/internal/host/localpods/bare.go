package localpods

import (
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/spec/podspec"
)

// This file serves kubectl debug: it manages bare pods, which belong to no DaemonSet, and ephemeral containers.
//
// The entry of bare pods in specs.Manager.Entries has no name and never becomes Known, so it is never planned: bare pods run until they
// exit or are deleted, and are not replaced. Other hosts cannot derive them from a template, so this host publishes them in its Report.

// WritePod executes a client's write of a pod on this host.
func (m *Manager) WritePod(w cache.Write, current cache.Object) (cache.Object, error) {
	var err error
	switch {
	case w.Object == nil:
		return m.deletePod(w, current)
	case w.Create:
		err = m.createBare(w)
	default:
		err = m.changePod(w, current.(*corev1.Pod))
	}
	if err != nil || w.DryRun {
		return w.Object, err
	}
	m.ReportPods() // before the worker asks other hosts for an image
	now, ok := m.Cache.Get(pods.Resource, w.Namespace, w.Name)
	if !ok {
		return nil, apierrors.NewInternalError(fmt.Errorf("pod %s was created but cannot be read back", w.Name))
	}
	return now, nil
}

func (m *Manager) createBare(w cache.Write) error {
	p := w.Object.DeepCopyObject().(*corev1.Pod)
	if m.RemovedReason != "" || m.hosts.Status.GoingDown {
		return apierrors.NewServiceUnavailable(m.Node.Name + " does not start pods: it is leaving the fleet or shutting down")
	}
	of := &appsv1.DaemonSet{Spec: appsv1.DaemonSetSpec{Template: corev1.PodTemplateSpec{Spec: p.Spec}}}
	if place := daemonset.Place(of, m.Node.Current); !place.ShouldContinue { // a pod with a nodeName runs even on a cordoned host
		return apierrors.NewInvalid(p.GroupVersionKind().GroupKind(), p.Name, field.ErrorList{field.Invalid(field.NewPath("spec", "nodeName"), p.Spec.NodeName, place.Reason)})
	}
	p.UID = types.UID(uuid.NewString())
	new(overrides.Set).CopyFromNode(&p.ObjectMeta, &m.Node.Current.ObjectMeta) // zone and region
	manifest.DefaultPod(p)
	pod.RequireRuntimeClass(p)
	if m.Pods.IsNameOrUIDInUse(p) {
		return apierrors.NewAlreadyExists(pods.Resource, p.Name)
	}
	if err := m.checkReportSize(append(m.Pods.ExtraPods(), p)); err != nil || w.DryRun {
		return err
	}
	p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionTrue, LastTransitionTime: metav1.NewTime(m.Now())}}
	if err := m.startPod(p, m.Now()); err != nil {
		return core.AsStatus(err)
	}
	m.Log.Info("Created pod", "pod", p.Namespace+"/"+p.Name, "by", w.Author)
	m.specs.EntryOf(pods.Owner(p)).MarkDirty()
	return nil
}

// contentsTimeout is how long a bare pod or debug container waits for its ConfigMaps and Secrets. Afterwards they count as missing.
const contentsTimeout = 10 * time.Second

// contentsDeadline returns the ContentsDeadline of a new pod. The doors send contents only for a pod that its host has published, and a
// container that started earlier would lack its optional variables.
func (m *Manager) contentsDeadline(p *corev1.Pod, now time.Time) time.Time {
	if !pods.IsBare(p) || len(m.missingContents(p.Namespace, &p.Spec)) == 0 {
		return time.Time{}
	}
	return now.Add(contentsTimeout)
}

// missingContents returns the ConfigMaps and Secrets of a pod that exist, but whose contents this host does not have.
func (m *Manager) missingContents(namespace string, spec *corev1.PodSpec) []manifest.Ref {
	return slices.DeleteFunc(manifest.PodRefs(namespace, spec), func(ref manifest.Ref) bool {
		o, stored := m.Store.Get(objects.Key(ref))
		_, cached := m.Cache.Get(objects.Resources[ref.Kind], ref.Namespace, ref.Name)
		return !stored || o.Deleted || cached
	})
}

// addDebugContainers starts the debug containers that the pod did not have before, as soon as their ConfigMaps and Secrets are here.
func (m *Manager) addDebugContainers(h *pods.Pod, before *corev1.Pod) {
	if h.DebugDeadlines == nil {
		h.DebugDeadlines = map[string]time.Time{}
	}
	for _, c := range h.Pod.Spec.EphemeralContainers {
		if !slices.ContainsFunc(before.Spec.EphemeralContainers, func(old corev1.EphemeralContainer) bool { return old.Name == c.Name }) {
			h.DebugDeadlines[c.Name] = m.Now().Add(contentsTimeout)
		}
	}
	m.releaseDebugContainers(h, m.Now())
}

func (m *Manager) releaseDebugContainers(h *pods.Pod, now time.Time) {
	for _, c := range h.Pod.Spec.EphemeralContainers {
		deadline, waits := h.DebugDeadlines[c.Name]
		if !waits || h.Worker == nil {
			continue
		}
		if missing := m.missingContents(h.Pod.Namespace, podspec.Debug(c)); len(missing) > 0 {
			if now.Before(deadline) {
				continue
			}
			m.Events.Record(events.ReferenceTo("v1", "Pod", h.Pod), corev1.EventTypeWarning, reasons.ContentNotReceived, fmt.Sprintf(
				"%s has not received %s for the container %s: run picket debug through a door", m.Node.Name, missing[0], c.Name))
		}
		delete(h.DebugDeadlines, c.Name)
		h.Worker.Join(*c.DeepCopy())
	}
}

// ReleaseWaitingPods starts the bare pods and debug containers whose ConfigMaps and Secrets have arrived, or whose deadline has passed.
func (m *Manager) ReleaseWaitingPods(now time.Time) {
	for _, h := range m.Pods.ByUID {
		m.releaseDebugContainers(h, now)
		if h.ContentsDeadline.IsZero() || (now.Before(h.ContentsDeadline) && len(m.missingContents(h.Pod.Namespace, &h.Pod.Spec)) > 0) {
			continue
		}
		h.ContentsDeadline = time.Time{}
		if h.PortWait.Taken == "" && h.Worker != nil {
			h.Worker.Release()
		}
	}
}

// checkReportSize returns an error if the pods are too large to be published to other hosts.
func (m *Manager) checkReportSize(pods []*corev1.Pod) error {
	host := m.Node.Report
	host.Pods = pods
	if reported, err := host.Write(m.Node.Name); err != nil || len(reported.Body) > cluster.MaxBody/2 { // leaves room for their status
		return apierrors.NewRequestEntityTooLargeError("the standalone pods on this host and the changes to its DaemonSet pods are too large to " +
			"publish to other hosts")
	}
	return nil
}

// StopBarePods stops the bare pods of a deleted namespace. Pods of DaemonSets stop when their DaemonSet is deleted.
func (m *Manager) StopBarePods(namespace string) {
	for _, h := range m.Pods.ByOwner.Of(types.NamespacedName{Namespace: namespace}) {
		if err := m.Pods.StopInOrder(h.Pod.UID, nil, "its namespace was deleted", m.Now()); err != nil {
			m.Warn(reasons.FailedDelete, err)
		}
	}
}

// ReportPods publishes changes of pods.Set.ExtraPods and of copied values, and the unstable pods that no DaemonSet's status reports.
func (m *Manager) ReportPods() {
	var f finding.Finding
	if unstable := m.Pods.UnstableOnNode(); len(unstable) > 0 {
		f = finding.Finding{Namespace: unstable[0].Namespace, Pod: unstable[0].Name, Message: daemonset.UnstablePodsMessage(unstable)}
	}
	m.hosts.SetProblem(condition.PodsUnstable, reasons.RepeatedFailures, f.Message, f)
	if m.UpdateCopied() || !equality.Semantic.DeepEqual(m.Pods.ExtraPods(), m.Node.Report.Pods) {
		m.hosts.SaveReport()
	}
}
