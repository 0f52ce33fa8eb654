package main

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/cmd/picket/internal/clitest"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// What is wrong with a pod is told in full, though its host tells others no more than a word.
func TestTroubleOfAnotherHostsPodInFull(t *testing.T) {
	fleet := apitest.StartFleet(t, []pki.Host{{Node: "host-01", Door: true}, {Node: "host-02", Door: true}})
	host, other := serve(fleet.Host("host-01")), serve(fleet.Host("host-02"))
	for message, h := range map[string]*apitest.Host{"": host, "docker.io/library/nope: not found": other} {
		pod := runningPod("nope-x", "host-02")
		pod.Status.Phase = corev1.PodPending
		pod.Status.ContainerStatuses[0].Ready = false
		pod.Status.ContainerStatuses[0].State = corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ErrImagePull", Message: message}}
		h.Cache.Set(apitest.Pods, pod)
	}
	nope := clitest.SetOf("default", "nope", 1, 1, 0, "WaitingForAvailability")
	host.Cache.Set(apitest.DaemonSets, nope)
	host.Backend.OnWhy = func(types.NamespacedName) (*whyinfo.Why, error) {
		return clitest.WhyOf(nope, reasons.Progressing, "", whyinfo.Host{
			Host: "host-02", Placed: true, Pod: "nope-x", State: reasons.NotReady, Reason: "ErrImagePull", Message: "pod nope-x is pending: ErrImagePull",
		}), nil
	}
	for _, args := range [][]string{{"status"}, {"why", "nope"}} {
		out, _ := process(t, host, args...).Output() // status fails: something is wrong
		if !strings.Contains(string(out), "pod nope-x is pending: ErrImagePull: docker.io/library/nope: not found\n") {
			t.Errorf("%s:\n%s", args, out)
		}
	}
}

// In a fleet without a registry, every lookup fails.
func TestTheCauseStandsAboveAFailedLookup(t *testing.T) {
	const cause, lookup = "the pod has crashed", "its lookup failed"
	host := startHost(t)
	for _, reason := range []string{reasons.ImportedImage, reasons.LocalImages, reasons.RegistryUnreachable} {
		web := clitest.SetOf("default", "web", 1, 1, 0, "WaitingForAvailability")
		web.Spec.Template.Spec.Containers = []corev1.Container{{Image: "web:latest", ImagePullPolicy: corev1.PullAlways}}
		web.Status.Conditions = append(web.Status.Conditions, appsv1.DaemonSetCondition{Type: daemonset.ConditionImages, Reason: reason, Message: lookup})
		host.Cache.Set(apitest.DaemonSets, web)
		host.Backend.OnWhy = func(types.NamespacedName) (*whyinfo.Why, error) {
			answer := clitest.WhyOf(web, reasons.Progressing, "",
				whyinfo.Host{Host: "host-01", Placed: true, Pod: "gone", State: reasons.NotReady, Reason: "Error", Message: cause})
			answer.Images = []whyinfo.Image{{Reference: "web:latest", Reason: reason, Message: lookup}}
			return answer, nil
		}
		for _, command := range []string{"status", "why web"} {
			out, _ := outputOf(t, host, strings.Fields(command)...)
			above, _, found := strings.Cut(out, lookup)
			isNews := reason != reasons.ImportedImage // the user has imported the image, because no registry has it
			if found != isNews || !strings.Contains(above, cause) {
				t.Errorf("%s with %s:\n%s", command, reason, out)
			}
		}
	}
}
