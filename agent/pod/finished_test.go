package pod

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// A pod of no DaemonSet ends as its restartPolicy says, and what it left stays, whatever happens to the agent and the host.
func TestRestartPolicies(t *testing.T) {
	for _, c := range []struct {
		policy corev1.RestartPolicy
		code   int32
		phase  corev1.PodPhase
		state  string
	}{
		{corev1.RestartPolicyNever, 0, corev1.PodSucceeded, "Terminated Completed"},
		{corev1.RestartPolicyNever, 7, corev1.PodFailed, "Terminated Error"},
		{corev1.RestartPolicyOnFailure, 0, corev1.PodSucceeded, "Terminated Completed"},
		{corev1.RestartPolicyOnFailure, 7, corev1.PodRunning, "Running"},
		{corev1.RestartPolicyAlways, 0, corev1.PodRunning, "Running"},
	} {
		t.Run(fmt.Sprint(c.policy, c.code), func(t *testing.T) {
			pod := initPod("sidecar+")
			pod.Spec.Containers = pod.Spec.Containers[:1]
			pod.Spec.RestartPolicy = c.policy
			pod.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 80, HostPort: 80}}
			inBubble(t, pod, func(b *bench) {
				b.start(nil)
				synctest.Wait()
				b.fake.Exit(id("web", 0), c.code)
				synctest.Wait()
				check := func(when string) {
					t.Helper()
					expect(t, "phase "+when, b.worker.Status().Phase, c.phase)
					expect(t, "state "+when, b.state("web"), c.state)
				}
				check("at the end")
				finished := c.phase != corev1.PodRunning
				expect(t, "a sidecar is left", b.worker.Status().InitContainerStatuses[0].State.Running != nil, !finished)
				b.restart(nil)
				synctest.Wait()
				check("after a restart of the agent")
				if !finished {
					return
				}
				b.fake.When(t, "unpublish")
				b.worker.Abandon()
				<-b.worker.Done()
				b.fake.Reboot()
				b.start(nil)
				synctest.Wait()
				check("after a reboot")
				b.worker.Stop(Stop{Deadline: time.Now()})
				<-b.worker.Done()
				expect(t, "containers left", len(b.fake.List()), 0)
			})
		})
	}
}

// A pod that ran when its host went down is not started again behind anybody's back, unless it is to run always.
func TestPodThatMayNotRunAgainAfterAReboot(t *testing.T) {
	pod := testPod("web")
	pod.Spec.RestartPolicy = corev1.RestartPolicyNever
	inBubble(t, pod, func(b *bench) {
		b.start(nil)
		synctest.Wait()
		b.worker.Abandon()
		<-b.worker.Done()
		b.fake.Reboot()
		b.start(nil)
		synctest.Wait()
		expect(t, "phase", b.worker.Status().Phase, corev1.PodFailed)
		expect(t, "state", b.state("web"), "Terminated Unknown")
	})
}
