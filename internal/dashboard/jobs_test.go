//go:build realhost

package dashboard_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// jobReports returns the reports of a reboot in progress, of a failed Job, and of a complete Job with many hosts.
func jobReports() map[string]*job.Report {
	now := metav1.NewTime(time.Now().Add(-time.Minute))
	reports := map[string]*job.Report{
		"kernel": {
			State: job.JobRunning, Message: "succeeded on 1 of 3 hosts", Reboot: job.RebootAlways, Counts: job.Counts{Desired: 3, Succeeded: 1, Running: 1, Waiting: 1},
			Waves: []whyinfo.Wave{{Selector: "canary=true", State: whyinfo.WaveDone, Hosts: 1, Updated: 1, Available: 1}, {State: whyinfo.WaveOpen, Hosts: 2}},
			Hosts: []job.Host{
				{Node: "host-0001", State: job.Succeeded, Since: now},
				{Node: "host-0002", State: job.Rebooting, Message: "the host is rebooting", Since: now},
				{Node: "host-0003", State: job.Waiting, Message: "waiting for its turn"},
			},
		},
		"migrate": {
			State: reasons.Failed, Reason: job.ReasonBackoffLimitExceeded, Message: "failed on host-0002 (exit code 3)", Finished: &now,
			Counts: job.Counts{Desired: 3, Succeeded: 1, Failed: 1, Missed: 1},
			Hosts: []job.Host{
				{Node: "host-0001", State: job.Succeeded, ExitCode: new(int32(0)), Attempts: 1, Pod: "migrate-aaaaa", Since: now},
				{Node: "host-0002", State: job.Failed, ExitCode: new(int32(3)), Attempts: 1, Pod: "migrate-bbbbb", Message: markup, Since: now},
				{Node: "host-0003", State: job.Missed, Message: "the Job finished before the host's turn"},
			},
		},
		"sweep": {State: reasons.Complete, Message: "succeeded on 50 hosts", Finished: &now, Counts: job.Counts{Desired: 50, Succeeded: 50}},
	}
	for i := range 50 {
		reports["sweep"].Hosts = append(reports["sweep"].Hosts, job.Host{Node: fmt.Sprintf("host-%04d", i+1), State: job.Succeeded})
	}
	for name, r := range reports {
		r.ObjectMeta, r.Started = metav1.ObjectMeta{Namespace: "default", Name: name, CreationTimestamp: now}, now
	}
	return reports
}

// reboot takes a host down with the mark of a reboot.
func (s *simulated) reboot(host int, overdue bool) {
	n := s.nodes[s.names[host]].DeepCopy()
	mark := fleetinfo.Reboot{Job: "default/kernel", Deadline: time.Now(), Overdue: overdue}
	n.Annotations = map[string]string{fleetinfo.AnnotationRebooting: mark.Annotation()}
	n.Status.Conditions[0] = corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionUnknown, Reason: "NodeDown"}
	s.Cache.Set(apitest.Nodes, n)
	for name := range s.sets {
		s.change(name, func(told *daemonset.Status) { told.Silent, told.HostRebooting = "unreachable", !overdue }, host)
	}
}

func TestJobsAndReboots(t *testing.T) {
	reports, jobs := jobReports(), batchv1.Resource("jobs")
	s := simulate(t, 3, 1, []string{"logs", "web"}, func(o *api.Options) {
		o.JobReport = func(_ context.Context, name types.NamespacedName) (*job.Report, error) {
			return reports[name.Name], nil
		}
	})
	publish := func(name string) {
		j := &batchv1.Job{ObjectMeta: reports[name].ObjectMeta}
		reports[name].ApplyTo(j, time.Now())
		s.Cache.Set(jobs, j)
	}
	publish("kernel")
	publish("sweep")
	s.reboot(1, false)
	b := open(t, s.Config(t, "ann", "picket:viewers"))
	b.reads("Nothing is wrong", "1 rebooting", "Job default/kernel is rebooting host-0002", "Running (1 active)", "50/50")
	b.until(`document.querySelector('[aria-label="default/web on host-0002: rebooting"]')`)
	b.picture("jobs-rebooting", 1280, 700)
	b.press("kernel")
	b.reads("1 of 3 hosts succeeded (1 active)", "canary=true", "waiting for its turn")
	b.picture("job-kernel", 1280, 700)
	b.look("#/job/default/sweep")
	b.reads("Hosts by state", "and 45 more")
	b.look("#/host/host-0002")
	b.until(`document.querySelector(".badge.busy")?.textContent === "rebooting"`)

	b.look("#/")
	publish("migrate")
	s.reboot(1, true)
	b.reads("2 problems", "Job has failed", "picket why job/migrate", "Host has not returned from its reboot")
	b.picture("jobs-failed", 1280, 700)
	b.picture("jobs-phone", 390, 1200)
	b.press("default/migrate")
	b.reads("Exit code")
	b.reads("failed on host-0002 (exit code 3)", "migrate-bbbbb", markup)
	b.picture("job-migrate", 1280, 700)
	b.accessible("a Job")

	b.look("#/")
	s.Cache.Delete(jobs, "default", "migrate")
	b.reads("1 problem")
}

func TestOverridesOfADaemonSet(t *testing.T) {
	s := simulate(t, 3, 3, []string{"web"})
	s.sets["web"].object.Spec.Template.Annotations = map[string]string{
		"picket.io/overrides": "- {nodes: topology.kubernetes.io/zone=b, spec: {hostNetwork: true}}",
	}
	s.update(t, "web", "", 0)
	s.change("web", s.updated("web"), 0, 1, 2)
	s.change("web", func(told *daemonset.Status) { told.Override = 1 }, 1)
	s.change("web", func(told *daemonset.Status) { told.LabelsChanged = true }, 2)
	b := open(t, s.Config(t, "ann", "picket:viewers"))
	b.look("#/daemonset/default/web")
	b.reads("Override", "1 (topology.kubernetes.io/zone=b)", "none, labels changed")
	b.picture("overrides", 1280, 700)
}
