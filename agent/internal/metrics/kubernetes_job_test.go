package metrics

import (
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// testJobs returns a complete, a failed and a blocked Job.
func testJobs() (jobs []*batchv1.Job) {
	start, end := metav1.Unix(1000, 0), metav1.Unix(2000, 0)
	for _, r := range []job.Report{
		{State: reasons.Complete, Reason: reasons.HostsMissed, Finished: &end, Counts: job.Counts{Desired: 3, Succeeded: 2, Missed: 1}},
		{State: reasons.Failed, Reason: job.ReasonBackoffLimitExceeded, Finished: &end, Counts: job.Counts{Desired: 3, Succeeded: 1, Failed: 2}},
		{State: reasons.Blocked, Reason: reasons.HostUnreachable, Counts: job.Counts{Desired: 3, Running: 1}},
	} {
		j := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: r.State, CreationTimestamp: start}}
		r.Started = start
		r.ApplyTo(j, time.Unix(3000, 0))
		jobs = append(jobs, j)
	}
	jobs[0].Labels, jobs[0].Spec.ActiveDeadlineSeconds = map[string]string{"team": "ops"}, new(int64(60))
	return jobs
}

func TestMetricsOfJobs(t *testing.T) {
	h := newTestHost()
	h.Jobs = testJobs()[:1]
	expectSeries(t, h.metrics(t), "kube_job_", `kube_job_complete{condition="true",job_name="Complete",namespace="default"} 1
kube_job_complete{condition="false",job_name="Complete",namespace="default"} 0
kube_job_complete{condition="unknown",job_name="Complete",namespace="default"} 0
kube_job_created{job_name="Complete",namespace="default"} 1000
kube_job_info{job_name="Complete",namespace="default"} 1
kube_job_labels{job_name="Complete",label_team="ops",namespace="default"} 1
kube_job_spec_active_deadline_seconds{job_name="Complete",namespace="default"} 60
kube_job_spec_parallelism{job_name="Complete",namespace="default"} 1
kube_job_status_active{job_name="Complete",namespace="default"} 0
kube_job_status_completion_time{job_name="Complete",namespace="default"} 2000
kube_job_status_failed{job_name="Complete",namespace="default",reason=""} 0
kube_job_status_start_time{job_name="Complete",namespace="default"} 1000
kube_job_status_succeeded{job_name="Complete",namespace="default"} 2
kube_job_status_suspended{job_name="Complete",namespace="default"} 0
`)
	expectSeries(t, h.metrics(t), "picket_job_", `picket_job_hosts{job_name="Complete",namespace="default"} 3
picket_job_missed_hosts{job_name="Complete",namespace="default"} 1
`)
	h.Jobs = testJobs()
	text := h.metrics(t)
	// The alert KubeJobFailed of kubernetes-mixin fires for any of these series that is above 0.
	expectSeries(t, text, "kube_job_failed", `kube_job_failed{condition="true",job_name="Failed",namespace="default"} 1
kube_job_failed{condition="false",job_name="Failed",namespace="default"} 0
kube_job_failed{condition="unknown",job_name="Failed",namespace="default"} 0
`)
	expectSeries(t, text, `kube_job_status_failed{job_name="Failed"`, `kube_job_status_failed{job_name="Failed",namespace="default",reason="BackoffLimitExceeded"} 2`+"\n")
	expectSeries(t, text, "picket_job_blocked", `picket_job_blocked{job_name="Blocked",namespace="default",reason="HostUnreachable"} 1`+"\n")
}

func TestPodOfAJobIsNeverUnstable(t *testing.T) {
	h := newTestHost()
	h.Pods[0].OwnerReferences[0].Kind = "Job"
	expectSeries(t, h.metrics(t), "picket_pod_unstable", "")
}
