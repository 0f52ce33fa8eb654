package table

import (
	"fmt"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/spec/statusof"
)

// Pods prints Pods.
var Pods = Printer{
	Columns: []metav1.TableColumnDefinition{
		nameColumn,
		stringColumn("Ready", "Number of ready containers, and total number of containers."),
		stringColumn("Status", "Status of the pod, or the reason why it is not running."),
		stringColumn("Restarts", "Number of container restarts, and time since the last restart."),
		ageColumn,
		wide(stringColumn("IP", "Address of the pod.")),
		wide(stringColumn("Node", "Host that runs the pod.")),
		wide(stringColumn("Nominated Node", "Not used: pods of DaemonSets are bound to their host.")),
		wide(stringColumn("Readiness Gates", "Additional conditions for the readiness of the pod.")),
	},
	Cells: func(obj manifest.Object, now time.Time) []any {
		pod := obj.(*corev1.Pod)
		s := summarizePod(pod)
		restarts := strconv.Itoa(s.restarts)
		if s.restarts > 0 && !s.lastRestart.IsZero() {
			restarts += fmt.Sprintf(" (%s ago)", duration.HumanDuration(now.Sub(s.lastRestart)))
		}
		return []any{
			pod.Name, fmt.Sprintf("%d/%d", s.ready, s.containers), s.status, restarts, age(pod.CreationTimestamp, now),
			orNone(pod.Status.PodIP), orNone(pod.Spec.NodeName), orNone(pod.Status.NominatedNodeName), readinessGates(pod),
		}
	},
}

// podSummary is a pod's row in a table.
type podSummary struct {
	status      string
	ready       int
	containers  int
	restarts    int
	lastRestart time.Time
}

// summarizePod computes the Status column with its counts, as Kubernetes' printer does.
func summarizePod(pod *corev1.Pod) podSummary {
	s := podSummary{status: string(pod.Status.Phase), containers: len(pod.Spec.Containers)}
	if pod.Status.Reason != "" {
		s.status = pod.Status.Reason
	}
	sidecars := map[string]bool{}
	for _, c := range pod.Spec.InitContainers {
		if podspec.IsSidecar(&c) {
			sidecars[c.Name] = true
			s.containers++
		}
	}
	initializing := s.addInit(pod, sidecars)
	if !initializing || isConditionTrue(pod, corev1.PodInitialized) {
		s.addMain(pod, sidecars)
	}
	switch {
	case pod.DeletionTimestamp == nil:
	case pod.Status.Reason == nodeLost:
		s.status = "Unknown"
	case pod.Status.Phase != corev1.PodSucceeded && pod.Status.Phase != corev1.PodFailed:
		s.status = "Terminating"
	}
	return s
}

// addInit counts the init containers and reports whether one of them blocks the pod. That container determines the status.
func (s *podSummary) addInit(pod *corev1.Pod, sidecars map[string]bool) (initializing bool) {
	for i := range pod.Status.InitContainerStatuses {
		c := &pod.Status.InitContainerStatuses[i]
		s.addRestarts(c)
		done := c.State.Terminated != nil && c.State.Terminated.ExitCode == 0
		started := sidecars[c.Name] && c.Started != nil && *c.Started
		if started && c.Ready {
			s.ready++
		}
		if done || started {
			continue
		}
		switch {
		case c.State.Terminated != nil:
			s.status = "Init:" + terminatedReason(c.State.Terminated)
		case c.State.Waiting != nil && c.State.Waiting.Reason != "" && c.State.Waiting.Reason != reasons.PodInitializing:
			s.status = "Init:" + c.State.Waiting.Reason
		default:
			s.status = fmt.Sprintf("Init:%d/%d", i, len(pod.Spec.InitContainers))
		}
		return true
	}
	return false
}

// addMain counts the main containers. The first waiting or terminated container determines the status. Restarts of init containers other
// than sidecars no longer count.
func (s *podSummary) addMain(pod *corev1.Pod, sidecars map[string]bool) {
	s.restarts, s.lastRestart = 0, time.Time{}
	for i := range pod.Status.InitContainerStatuses {
		if c := &pod.Status.InitContainerStatuses[i]; sidecars[c.Name] {
			s.addRestarts(c)
		}
	}
	running, failed := false, ""
	for i := len(pod.Status.ContainerStatuses) - 1; i >= 0; i-- {
		c := &pod.Status.ContainerStatuses[i]
		s.addRestarts(c)
		switch {
		case c.State.Waiting != nil && c.State.Waiting.Reason != "":
			s.status = c.State.Waiting.Reason
		case c.State.Terminated != nil:
			s.status = terminatedReason(c.State.Terminated)
			if c.State.Terminated.ExitCode != 0 {
				failed = s.status
			}
		case c.Ready && c.State.Running != nil:
			running = true
			s.ready++
		}
	}
	switch { // "Completed" applies to one container only; check the others
	case s.status != reasons.Completed:
	case running && isConditionTrue(pod, corev1.PodReady):
		s.status = "Running"
	case failed != "":
		s.status = failed
	case running:
		s.status = "NotReady"
	}
}

func (s *podSummary) addRestarts(c *corev1.ContainerStatus) {
	s.restarts += int(c.RestartCount)
	if last := c.LastTerminationState.Terminated; last != nil && last.FinishedAt.After(s.lastRestart) {
		s.lastRestart = last.FinishedAt.Time
	}
}

func terminatedReason(t *corev1.ContainerStateTerminated) string {
	switch {
	case t.Reason != "":
		return t.Reason
	case t.Signal != 0:
		return fmt.Sprintf("Signal:%d", t.Signal)
	default:
		return fmt.Sprintf("ExitCode:%d", t.ExitCode)
	}
}

func isConditionTrue(pod *corev1.Pod, kind corev1.PodConditionType) bool {
	return statusof.Pod(pod, kind).Status == corev1.ConditionTrue
}

func readinessGates(pod *corev1.Pod) string {
	if len(pod.Spec.ReadinessGates) == 0 {
		return "<none>"
	}
	met := 0
	for _, gate := range pod.Spec.ReadinessGates {
		if isConditionTrue(pod, gate.ConditionType) {
			met++
		}
	}
	return fmt.Sprintf("%d/%d", met, len(pod.Spec.ReadinessGates))
}

// nodeLost is a reason of a pod that only Kubernetes sets.
const nodeLost = "NodeLost"
