package pod

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/kubectl/pkg/util/qos"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/podspec"
)

// statusID returns a container's id as Kubernetes shows it.
func statusID(id string) string { return podspec.ContainerIDScheme + id }

// ContainerID returns the runtime's id of a container from the containerID in a pod's status.
func ContainerID(inStatus string) string {
	return strings.TrimPrefix(inStatus, podspec.ContainerIDScheme)
}

// statusBuilder derives a pod's status from its machine, in one call of machine.status.
type statusBuilder struct {
	*machine
	now time.Time
}

// status returns the pod's status at now. It records transitions of the conditions.
func (m *machine) status(host Host, now time.Time) corev1.PodStatus {
	b := statusBuilder{m, now}
	s := corev1.PodStatus{
		ObservedGeneration: m.generation,
		QOSClass:           qos.ComputePodQOS(m.pod),
		StartTime:          &metav1.Time{Time: m.startTime},
		HostIP:             first(host.IPs),
		PodIP:              first(m.ips),
	}
	for _, ip := range host.IPs {
		s.HostIPs = append(s.HostIPs, corev1.HostIP{IP: ip})
	}
	for _, ip := range m.ips {
		s.PodIPs = append(s.PodIPs, corev1.PodIP{IP: ip})
	}
	for _, c := range m.containers {
		list := &s.ContainerStatuses
		switch {
		case c.isInit():
			list = &s.InitContainerStatuses
		case c.role == roleEphemeral:
			list = &s.EphemeralContainerStatuses
		}
		*list = append(*list, b.containerStatus(c))
	}
	s.Phase = b.phase(s.ContainerStatuses)
	b.setConditions()
	s.Conditions = slices.Concat(m.conditions, b.unstableCondition(), b.unhealthyCondition())
	s.Message = cmp.Or(b.notRestartedMessage(), b.unreadyMessage())
	if s.Phase == corev1.PodPending {
		s.Message = cmp.Or(b.podMessage(), s.Message)
	}
	return s
}

// phase follows the kubelet's getPhase: Pending until the pod is initialized and every container has run, then Running until it finishes.
func (b statusBuilder) phase(containers []corev1.ContainerStatus) corev1.PodPhase {
	switch {
	case b.isFinished() && (b.stop != nil || !b.awaitsMessage()):
		phase, _ := b.finalPhase()
		return phase
	case !b.initialized:
		return corev1.PodPending
	}
	for _, c := range containers {
		if c.State.Waiting != nil && c.LastTerminationState.Terminated == nil {
			return corev1.PodPending
		}
	}
	return corev1.PodRunning
}

// podMessage returns the error that blocks the whole pod, or "".
func (b statusBuilder) podMessage() string {
	switch {
	case b.stop != nil:
		return ""
	case b.sandbox.state != stepDone && b.sandbox.err != nil:
		return "cannot set up the pod's network: " + b.sandbox.err.Error()
	case b.ports.state != stepDone && b.ports.err != nil:
		return "cannot publish the pod's ports: " + b.ports.err.Error()
	case b.volumes.state != stepDone && b.volumes.err != nil:
		return "cannot mount volumes: " + b.volumes.err.Error()
	case b.remount.state != stepDone && b.remount.err != nil:
		return "cannot mount volumes: " + b.remount.err.Error()
	}
	return ""
}

func (b statusBuilder) containerStatus(c *container) corev1.ContainerStatus {
	started := c.state == running && c.started
	s := corev1.ContainerStatus{
		Name: c.spec.Name, Image: c.spec.Image, ImageID: b.images[c.image].ID,
		Ready: c.isReady(), Started: &started, RestartCount: c.restartCount(),
	}
	switch {
	case c.state == running:
		s.State.Running = &corev1.ContainerStateRunning{StartedAt: metav1.NewTime(c.startedAt)}
		s.LastTerminationState.Terminated = c.last.DeepCopy()
		s.ContainerID = statusID(c.id)
	case c.terminated != nil:
		s.ContainerID = c.terminated.ContainerID
		s.LastTerminationState.Terminated = c.terminated.DeepCopy()
		if w := b.waitingState(c); w != nil && b.stop == nil {
			s.State.Waiting = w
			break
		}
		s.State.Terminated = c.terminated.DeepCopy()
		s.LastTerminationState.Terminated = c.last.DeepCopy()
	default:
		s.State.Waiting = cmp.Or(b.waitingState(c), &corev1.ContainerStateWaiting{Reason: b.creatingReason()})
	}
	return s
}

// isReady reports whether an init container has completed, or any other container is running and passes its probes.
func (c *container) isReady() bool {
	if c.role == roleInit {
		return c.complete
	}
	return c.state == running && c.started && c.postStart == stepDone && (c.passing || c.readinessProbe() == nil)
}

// creatingReason returns the reason why a container does not run yet when there is no error.
func (b statusBuilder) creatingReason() string {
	if len(b.pod.Spec.InitContainers) > 0 {
		return reasons.PodInitializing
	}
	return reasons.ContainerCreating
}

// restartCount returns the number of attempts before the latest attempt that was started.
func (c *container) restartCount() int32 {
	n := c.attempt
	if n > 0 && c.state != running && c.state != exited && (c.terminated == nil || c.terminated.ContainerID != statusID(c.id)) {
		n--
	}
	return int32(n)
}

// waitingState returns why a container is not running, or nil if it is merely being created.
func (b statusBuilder) waitingState(c *container) *corev1.ContainerStateWaiting {
	missing := b.images.firstMissing(append([]imageKey{c.image}, volumeImages(b.pod)...)...)
	fresh := b.now.Before(c.create.failedAt.Add(failureDisplayTime))
	_, hasTarget := b.targetOf(c)
	switch {
	case b.isDone(c):
		return nil
	case c.failure != nil && (!c.failure.isStartFailure() || fresh || !c.crashLoop):
		return &corev1.ContainerStateWaiting{Reason: c.failure.reason, Message: c.failure.message}
	case missing != nil && missing.reason != "":
		return missing.waitingState(b.now)
	case c.state == waiting && !hasTarget:
		return &corev1.ContainerStateWaiting{Reason: reasons.TargetNotRunning, Message: "waiting for target container " + c.target + ", which is not running"}
	case c.crashLoop:
		message := fmt.Sprintf("back-off %s restarting failed container=%s pod=%s", c.restartDelay(), c.spec.Name, formatPod(b.pod))
		return &corev1.ContainerStateWaiting{Reason: reasons.CrashLoopBackOff, Message: message}
	case b.awaitsRestartOfAll(c):
		return &corev1.ContainerStateWaiting{Reason: reasons.RestartingAllContainers, Message: "a restart rule restarts all containers of the pod"}
	case len(b.slow) > 0 && (c.terminated == nil || c.state == creating):
		return &corev1.ContainerStateWaiting{Reason: b.creatingReason(), Message: b.slow[0].message}
	}
	return nil
}

// isStartFailure reports whether the restart back-off follows the failure.
func (f *failure) isStartFailure() bool {
	return f.reason == reasons.RunContainerError || f.reason == reasons.PostStartHookError
}

// restartDelay returns the length of a container's current back-off.
func (c *container) restartDelay() time.Duration {
	wait := c.notBefore.Sub(c.terminated.FinishedAt.Time)
	if wait < time.Second {
		return wait.Round(100 * time.Millisecond)
	}
	return wait.Round(time.Second)
}

func (i *image) waitingState(now time.Time) *corev1.ContainerStateWaiting {
	if i.reason == reasons.ErrImagePull && !now.Before(i.retry.failedAt.Add(failureDisplayTime)) {
		message := fmt.Sprintf("Back-off pulling image %q: %s: %s", i.key.Ref, i.reason, i.message)
		return &corev1.ContainerStateWaiting{Reason: reasons.ImagePullBackOff, Message: message}
	}
	return &corev1.ContainerStateWaiting{Reason: i.reason, Message: i.message}
}

func (b statusBuilder) setConditions() {
	var unready, incomplete []string
	ran := false
	for _, c := range b.containers {
		if c.role == roleEphemeral {
			continue
		}
		if c.role != roleInit && !c.isReady() {
			unready = append(unready, c.spec.Name)
		}
		if !b.initialized && c.isInit() && !c.unblocksNext() {
			incomplete = append(incomplete, c.spec.Name)
		}
		ran = ran || c.isReady()
	}
	initialized := containersCondition(incomplete, reasons.ContainersNotInitialized, "containers with incomplete status: [%s]")
	ready := containersCondition(unready, reasons.ContainersNotReady, "containers with unready status: [%s]")
	if b.isFinished() {
		_, reason := b.finalPhase()
		ready = corev1.PodCondition{Status: corev1.ConditionFalse, Reason: reason}
	}
	sandbox := corev1.PodCondition{Status: corev1.ConditionFalse}
	// After a restart of the agent, running containers prove that the namespaces exist before SetUpPod has found them.
	if (b.sandbox.state == stepDone || ran) && b.tearDown.state == stepPending {
		sandbox.Status = corev1.ConditionTrue
	}
	b.setCondition(corev1.PodReadyToStartContainers, sandbox)
	b.setCondition(corev1.PodInitialized, initialized)
	b.setCondition(corev1.PodReady, ready)
	b.setCondition(corev1.ContainersReady, ready)
	b.setCondition(corev1.PodScheduled, corev1.PodCondition{Status: corev1.ConditionTrue})
	b.setRestartingCondition()
}

// containersCondition returns a condition that is true if no container is listed in against.
func containersCondition(against []string, reason, format string) corev1.PodCondition {
	if len(against) == 0 {
		return corev1.PodCondition{Status: corev1.ConditionTrue}
	}
	return corev1.PodCondition{Status: corev1.ConditionFalse, Reason: reason, Message: fmt.Sprintf(format, strings.Join(against, " "))}
}

func (b statusBuilder) setCondition(kind corev1.PodConditionType, c corev1.PodCondition) {
	c.Type, c.ObservedGeneration, c.LastTransitionTime = kind, b.generation, metav1.NewTime(b.now)
	i := slices.IndexFunc(b.conditions, func(o corev1.PodCondition) bool { return o.Type == kind })
	if i < 0 {
		b.conditions = append(b.conditions, c)
		return
	}
	if b.conditions[i].Status == c.Status {
		c.LastTransitionTime = b.conditions[i].LastTransitionTime
	}
	b.conditions[i] = c
}

// unreadyMessage returns why a pod is not ready, and when a failed container is restarted. Kubernetes has no such status message.
func (b statusBuilder) unreadyMessage() string {
	for _, c := range b.containers {
		if t := c.terminated; c.state == exited && c.crashLoop && t != nil && b.stop == nil {
			return fmt.Sprintf("container %s exited after %s (%s, exit code %d); next restart at %s", c.spec.Name,
				t.FinishedAt.Sub(t.StartedAt.Time).Round(time.Second), t.Reason, t.ExitCode, c.notBefore.UTC().Format(time.RFC3339))
		}
		if c.state == running && c.started && !c.passing && c.readinessFailure != "" {
			subject := reasons.ReadinessProbeFailed + ": container " + c.spec.Name + ": "
			if c.health != nil && c.health.OfImage {
				subject += reasons.ImageHealthCheck + ": "
			}
			return subject + c.readinessFailure
		}
	}
	return ""
}
