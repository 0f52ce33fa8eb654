package pod

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
)

// matchingAction returns the action of the first restart rule that matches the container's last exit, or "".
func (c *container) matchingAction() corev1.ContainerRestartRuleAction {
	if c.terminated == nil {
		return ""
	}
	for _, rule := range c.spec.RestartPolicyRules {
		if on := rule.ExitCodes; on != nil && slices.Contains(on.Values, c.terminated.ExitCode) == (on.Operator == corev1.ContainerRestartRuleOnExitCodesOpIn) {
			return rule.Action
		}
	}
	return ""
}

// exitedWithError reports whether the container's last exit had a code other than 0.
func (c *container) exitedWithError() bool { return c.terminated != nil && c.terminated.ExitCode != 0 }

// shouldRestart reports whether an exited container is restarted: by a rule, else by its own policy, else by the pod's.
func (c *container) shouldRestart(policy corev1.RestartPolicy) bool {
	if own := c.spec.RestartPolicy; own != nil {
		policy = corev1.RestartPolicy(*own)
	}
	return !c.retired && (c.matchingAction() != "" || policyRestarts(policy, c.exitedWithError()))
}

func policyRestarts(policy corev1.RestartPolicy, failed bool) bool {
	return policy != corev1.RestartPolicyNever && (policy != corev1.RestartPolicyOnFailure || failed)
}

// restartsAll reports whether the container's current attempt has exited with a code that restarts all containers.
func (c *container) restartsAll() bool {
	return c.state == exited && c.matchingAction() == corev1.ContainerRestartRuleActionRestartAllContainers
}

// isRestartingAll reports whether the pod's containers have to stop, to start again from the first init container. It follows from an
// exit that stays on record until all have stopped, so a restarted agent continues.
func (s *containerSet) isRestartingAll() bool {
	return !s.finished && slices.ContainsFunc(s.containers, (*container).restartsAll)
}

// restartAll stops all but the ephemeral containers. When they have exited and the back-off of the cause is over, it begins a new round.
// As in the kubelet, neither the grace period nor preStop hooks apply, and the pod keeps its namespaces, addresses and volumes.
func (n *stepper) restartAll() {
	n.stoppingAll = n.stoppingAll || !n.finishStarts()
	if !n.stoppingAll {
		return
	}
	wait := false
	for _, c := range n.containers {
		switch {
		case c.role == roleEphemeral:
			n.advanceContainer(c)
		case c.state == created:
			n.recreateContainer(c)
		case c.state == running:
			n.killContainer(c, reasons.RestartingAllContainers, stoppingMessage(c), n.now)
			wait = true
		case c.state == creating, c.state == starting, c.restartsAll() && !n.isDue(c.notBefore):
			wait = true
		}
	}
	if !wait {
		n.resetContainers()
		n.advanceAll()
	}
}

// finishStarts starts the main containers that were about to start, and reports whether it is still at work. The kubelet starts them all
// before it notices an exit, so each of them runs in every round, however soon another one exits.
func (n *stepper) finishStarts() bool {
	for _, c := range n.containers {
		if n.initialized && c.role == roleMain && c.state != exited && n.advanceContainer(c) {
			return c.state != running // a postStart hook may never end
		}
	}
	return false
}

// resetContainers gives each container that has run a new attempt, and marks the pod as not initialized.
func (s *containerSet) resetContainers() {
	for _, c := range s.containers {
		if c.role == roleEphemeral {
			continue
		}
		if c.state == exited {
			s.newAttempt(c, false)
			c.failure = nil
		}
		c.reset, c.unblocked, c.crashLoop, c.notBefore = c.terminated != nil, false, false, time.Time{}
	}
	s.initialized, s.stoppingAll = len(s.pod.Spec.InitContainers) == 0, false
}

// awaitsRestartOfAll reports whether a container has stopped and will run again as part of a restart of all containers.
func (s *containerSet) awaitsRestartOfAll(c *container) bool {
	return c.reset || (c.state == exited && !c.complete && c.role != roleEphemeral && s.isRestartingAll())
}

// setRestartingCondition sets AllContainersRestarting as the kubelet does: only on a pod that has a rule for it.
func (b statusBuilder) setRestartingCondition() {
	isForAll := func(r corev1.ContainerRestartRule) bool {
		return r.Action == corev1.ContainerRestartRuleActionRestartAllContainers
	}
	if !slices.ContainsFunc(b.containers, func(c *container) bool { return slices.ContainsFunc(c.spec.RestartPolicyRules, isForAll) }) {
		return
	}
	condition := corev1.PodCondition{Status: corev1.ConditionFalse}
	switch {
	case b.isFinished():
		_, condition.Reason = b.finalPhase()
	case b.stop == nil && b.isRestartingAll():
		condition = corev1.PodCondition{Status: corev1.ConditionTrue, Reason: reasons.RestartAllContainersStarted, Message: "container exited with restart policy rule"}
	}
	b.setCondition(corev1.AllContainersRestarting, condition)
}

// notRestartedMessage explains why a DaemonSet's pod will never be ready again, or returns "". It begins with the reason of the exit.
func (b statusBuilder) notRestartedMessage() string {
	isDaemonSet := func(o metav1.OwnerReference) bool { return o.Kind == "DaemonSet" }
	if b.stop != nil || b.isFinished() || !slices.ContainsFunc(b.pod.OwnerReferences, isDaemonSet) {
		return ""
	}
	for _, c := range b.containers {
		if t := c.terminated; c.role == roleMain && t != nil && b.isDone(c) {
			return fmt.Sprintf("%s: container %s exited with code %d, and its restartPolicy does not restart it; delete the pod to run it again",
				t.Reason, c.spec.Name, t.ExitCode)
		}
	}
	return ""
}
