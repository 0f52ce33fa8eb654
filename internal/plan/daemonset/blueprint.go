package daemonset

import (
	"fmt"
	"maps"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/overrides"
)

// Blueprint creates the Pods of one revision that run on other hosts, from the statuses of those hosts. These Pods share containers,
// volumes, labels and other fields, so callers must not change them.
type Blueprint struct {
	daemonSet string
	pod       *corev1.Pod // the fields that all of them share
	set       *overrides.Set
	minReady  time.Duration
	grace     time.Duration
}

// NewBlueprint reads the template of rev with one of its overrides, or 0 for none. The result is valid until ds or rev changes. complete, if
// given, is called once with the shared Pod, to set the defaults that the host running it sets.
func NewBlueprint(ds *appsv1.DaemonSet, rev *appsv1.ControllerRevision, override int, complete ...func(*corev1.Pod)) (*Blueprint, error) {
	pod, err := NewPodFrom(ds, rev, "", Origin{Override: override}, 0)
	if err != nil {
		return nil, err
	}
	set := overrides.Of(&corev1.PodTemplateSpec{ObjectMeta: pod.ObjectMeta}) // only the keys of picket.io/from-node are left
	for _, c := range complete {
		c(pod)
	}
	grace := int64(corev1.DefaultTerminationGracePeriodSeconds)
	own := pod.Spec.TerminationGracePeriodSeconds
	if own != nil {
		grace = *own
	}
	return &Blueprint{daemonSet: ds.Name, pod: pod, set: set, minReady: toDuration(int64(ds.Spec.MinReadySeconds)), grace: toDuration(grace)}, nil
}

// Equal reports whether another blueprint creates equal pods.
func (b *Blueprint) Equal(other *Blueprint) bool {
	if other == nil {
		return false
	}
	return b.daemonSet == other.daemonSet && b.minReady == other.minReady && equality.Semantic.DeepEqual(b.pod, other.pod)
}

// Labels returns the labels of the pods. They must not be changed.
func (b *Blueprint) Labels() map[string]string { return b.pod.Labels }

// Annotations returns the annotations of the pods. They must not be changed.
func (b *Blueprint) Annotations() map[string]string { return b.pod.Annotations }

// Metadata returns the labels and annotations of the pod that has these copied values (see Origin). They must not be changed.
func (b *Blueprint) Metadata(copied string) (labels, annotations map[string]string) {
	if copied == "" {
		return b.pod.Labels, b.pod.Annotations
	}
	pod := metav1.ObjectMeta{Labels: maps.Clone(b.pod.Labels), Annotations: maps.Clone(b.pod.Annotations)}
	addCopied(&pod, b.set, copied)
	return pod.Labels, pod.Annotations
}

// Spec returns the spec of the pods, which is not bound to a host. It must not be changed.
func (b *Blueprint) Spec() *corev1.PodSpec { return &b.pod.Spec }

// OfPod returns the status reduced to the fields that Blueprint.Pod reads. The result is unchanged by acknowledgements and wait reasons.
func (s Status) OfPod() Status {
	// Clear the acknowledgment.
	s.View, s.Tag, s.Generation = Digest{}, [4]byte{}, 0

	// Clear the host's part in the update.
	s.Placed, s.Updating, s.Aside, s.Stuck = false, false, false, false

	// Clear the pod's relation to the current revision.
	s.Updated, s.Kept, s.Level12, s.LabelsChanged = false, false, false, false
	s.Verdict = verdictNone

	s.Job = JobStatus{ID: s.Job.ID, ExitCode: s.Job.ExitCode, Exited: s.Job.Exited}
	if s.Ready {
		s.Code, s.Detail = CodeNone, ""
	}
	return s
}

// Pod returns the pod that a host with the address hostIP reports; s.HasPod must be set. The pod of an unreachable host keeps the last
// known phase and container states.
func (b *Blueprint) Pod(node, hostIP string, s Status) *corev1.Pod {
	pod := *b.pod
	pod.Name, pod.UID = PodName(b.daemonSet, s.PodUID), s.PodUID
	pod.CreationTimestamp = metav1.NewTime(s.Created)
	if s.Terminating {
		pod.DeletionTimestamp = &metav1.Time{Time: s.Since.Add(b.grace)} // as in Kubernetes: the end of the grace period
		pod.DeletionGracePeriodSeconds = pod.Spec.TerminationGracePeriodSeconds
		pod.Generation++
	}
	pod.Spec.NodeName = node

	// bindTo changes the affinity, so this pod needs its own copy.
	affinity := *pod.Spec.Affinity
	nodeAffinity := *affinity.NodeAffinity
	affinity.NodeAffinity = &nodeAffinity
	pod.Spec.Affinity = &affinity
	bindTo(&pod.Spec, node)

	status := &pod.Status
	status.Phase = s.Phase
	status.StartTime = &pod.CreationTimestamp
	if hostIP != "" {
		status.HostIP, status.HostIPs = hostIP, []corev1.HostIP{{IP: hostIP}}
	}
	status.PodIPs = b.podIPs(hostIP, s)
	if len(status.PodIPs) > 0 {
		status.PodIP = status.PodIPs[0].IP
	}
	b.setContainerStatuses(s, status)
	status.Conditions = b.podConditions(s, status)
	return &pod
}

func (b *Blueprint) podIPs(hostIP string, s Status) []corev1.PodIP {
	if b.pod.Spec.HostNetwork && hostIP != "" {
		return []corev1.PodIP{{IP: hostIP}}
	}
	var list []corev1.PodIP
	for _, ip := range s.PodIPs {
		if ip.IsValid() {
			list = append(list, corev1.PodIP{IP: ip.String()})
		}
	}
	return list
}

// podConditions returns the pod's conditions. As in Kubernetes, a pod is not ready if its host is unreachable.
func (b *Blueprint) podConditions(s Status, status *corev1.PodStatus) []corev1.PodCondition {
	ready := corev1.PodCondition{Status: corev1.ConditionTrue, LastTransitionTime: metav1.NewTime(s.Since)}
	if s.Available { // Since is when it became available
		ready.LastTransitionTime = metav1.NewTime(s.Since.Add(-b.minReady))
	}
	switch {
	case s.Silent != "":
		ready.Status, ready.Reason, ready.Message = corev1.ConditionFalse, reasons.NodeNotReady, s.Silent
		if !s.SilentSince.IsZero() {
			ready.LastTransitionTime = metav1.NewTime(s.SilentSince)
		}
	case !s.Ready:
		ready.Status = corev1.ConditionFalse
		names := unreadyNames(b.longLived(status))
		if len(names) > 0 {
			ready.Reason, ready.Message = reasons.ContainersNotReady, fmt.Sprintf("containers with unready status: [%s]", strings.Join(names, " "))
		}
	}
	done := corev1.PodCondition{Status: corev1.ConditionTrue, LastTransitionTime: metav1.NewTime(s.Created)}
	initialized := done
	if !b.isInitialized(s) {
		incomplete := strings.Join(unreadyNames(status.InitContainerStatuses), " ")
		initialized.Status, initialized.Reason = corev1.ConditionFalse, reasons.ContainersNotInitialized
		initialized.Message = fmt.Sprintf("containers with incomplete status: [%s]", incomplete)
	}
	list := []corev1.PodCondition{initialized, ready, ready, done}
	for i, kind := range [...]corev1.PodConditionType{corev1.PodInitialized, corev1.PodReady, corev1.ContainersReady, corev1.PodScheduled} {
		list[i].Type = kind
	}
	return list
}

func unreadyNames(containers []corev1.ContainerStatus) []string {
	var names []string
	for i := range containers {
		if !containers[i].Ready {
			names = append(names, containers[i].Name)
		}
	}
	return names
}
