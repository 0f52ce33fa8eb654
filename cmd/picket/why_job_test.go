package main

import (
	"context"
	"fmt"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/cmd/picket/internal/clitest"
	"github.com/picketd/picket/cmd/picket/internal/statuscmd"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// startHostWithJobs is startHost with the failed Job default/migrate, and the Job ops/kernel, which is rebooting host-02. In ops there are
// more DaemonSets that miss that host than picket status examines in full.
func startHostWithJobs(t testing.TB, options ...func(*api.Options)) *apitest.Host {
	t.Helper()
	reports, jobs := reportsOfJobs(), batchv1.Resource("jobs")
	host := startHost(t, append(options, func(o *api.Options) {
		o.JobReport = func(_ context.Context, name types.NamespacedName) (*job.Report, error) {
			if r := reports[name]; r != nil {
				return r, nil
			}
			return nil, apierrors.NewNotFound(jobs, name.Name)
		}
	})...)
	for name, r := range reports {
		r.TypeMeta, r.ObjectMeta = metav1.TypeMeta{APIVersion: "picket.io/v1", Kind: "JobReport"}, metav1.ObjectMeta{Namespace: name.Namespace, Name: name.Name}
		j := &batchv1.Job{ObjectMeta: r.ObjectMeta}
		r.ApplyTo(j, time.Time{})
		host.Cache.Set(jobs, j)
	}
	failed := runningPod("migrate-aaaaa", "host-01")
	failed.Status.Phase = corev1.PodFailed
	failed.Status.ContainerStatuses[0].State = corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 3, Reason: "Error"}}
	host.Cache.Set(apitest.Pods, failed)

	down := clitest.NodeOf("host-02", corev1.ConditionUnknown, "NodeDown", "the host shut down")
	mark := fleetinfo.Reboot{Job: "ops/kernel", Deadline: time.Date(2027, 1, 2, 3, 4, 5, 0, time.UTC)}
	down.Annotations = map[string]string{fleetinfo.AnnotationRebooting: mark.Annotation()}
	host.Cache.Set(apitest.Nodes, &down)
	for i := range statuscmd.MaxWhyRequests + 1 {
		host.Cache.Set(apitest.DaemonSets, clitest.SetOf("ops", fmt.Sprintf("daemon-%02d", i), 2, 1, 1, "RolloutInProgress"))
	}
	host.Backend.OnWhy = func(name types.NamespacedName) (*whyinfo.Why, error) {
		if name.Namespace != "ops" {
			return why(name)
		}
		return clitest.WhyOf(clitest.SetOf("ops", name.Name, 2, 1, 1, ""), reasons.WaitingForReboot, ""), nil
	}
	return host
}

func reportsOfJobs() map[types.NamespacedName]*job.Report {
	exited := func(node string, state job.State, code int32, pod, message string) job.Host {
		return job.Host{Node: node, State: state, ExitCode: &code, Attempts: 1, Pod: pod, Message: message}
	}
	return map[types.NamespacedName]*job.Report{
		{Namespace: "default", Name: "migrate"}: {
			State: reasons.Failed, Reason: job.ReasonBackoffLimitExceeded, Message: "failed on host-01, host-03 (host-01: exit code 3)",
			Counts: job.Counts{Desired: 4, Succeeded: 1, Failed: 2, Missed: 1},
			Hosts: []job.Host{
				exited("host-01", job.Failed, 3, "migrate-aaaaa", "exit code 3"), exited("host-02", job.Succeeded, 0, "migrate-bbbbb", ""),
				exited("host-03", job.Failed, 3, "migrate-ccccc", "exit code 3"),
				{Node: "host-04", State: job.Missed, Message: "the host is unreachable"},
			},
		},
		{Namespace: "ops", Name: "kernel"}: {
			State: job.JobRunning, Message: "succeeded on 1 of 2 hosts", Counts: job.Counts{Desired: 2, Succeeded: 1, Running: 1},
			Waves: []whyinfo.Wave{{Selector: "canary=true", State: whyinfo.WaveDone, Hosts: 1, Updated: 1, Available: 1}, {State: whyinfo.WaveOpen, Hosts: 1}},
			Hosts: []job.Host{{Node: "host-01", State: job.Succeeded}, {Node: "host-02", State: job.Rebooting, Message: "the host is rebooting"}},
		},
	}
}
