//go:build realhost

package dashboard_test

import (
	"context"
	"fmt"
	"io"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/api/apitest"
)

func TestControlCharactersAreVisible(t *testing.T) {
	const written, shown = "evil\u202e\u200flmay.conf", "evil\ufffd\ufffdlmay.conf"
	s := simulateShop(t)
	s.Backend.OnLogs = func(_ context.Context, _ *corev1.Pod, _ *corev1.PodLogOptions, w io.Writer) error {
		_, err := fmt.Fprintln(w, "log of "+written)
		return err
	}
	pod := s.podOf("web", 1, func(pod *corev1.Pod) {
		pod.Annotations = map[string]string{"file": written}
		status := &pod.Status.ContainerStatuses[0]
		status.State = corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff", Message: "cannot read \x1b" + written}}
		status.LastTerminationState.Terminated = &corev1.ContainerStateTerminated{ExitCode: 1, ContainerID: status.ContainerID}
	})
	s.Cache.Set(apitest.Pods, pod)

	b := open(t, s.Config(t, "ann", "picket:viewers"))
	b.look("#/pod/default/" + pod.Name)
	b.reads("cannot read ^["+shown, "log of "+shown)
	b.script(`document.querySelector(".yaml").open = true`)
	b.reads("file: " + shown)
	b.holds("the page has no such character", `!/[\x1b\u202e\u200f]/.test(document.documentElement.outerHTML)`)
}
