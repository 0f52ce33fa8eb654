package metrics

import (
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/spec/statusof"
	"github.com/picketd/picket/internal/spec/window"
)

// jobLabels identify a Job. Prometheus reserves the label job.
var jobLabels = []string{"namespace", "job_name"}

// jobFamilies are in /metrics of every host, and once for the fleet in /metrics/fleet. Their numbers count hosts.
var jobFamilies = []family[*batchv1.Job]{
	jobGauge("kube_job_info", "Information about a Job; always 1.", func(*batchv1.Job) int { return 1 }),
	jobTime("kube_job_created", "Unix creation timestamp.", func(j *batchv1.Job) *metav1.Time { return &j.CreationTimestamp }),
	jobGauge("kube_job_spec_parallelism", "Maximum number of hosts that run the Job at a time.", func(j *batchv1.Job) int { return job.OptionsOf(j).Parallelism }),
	jobFamily("kube_job_spec_active_deadline_seconds", "How long the Job may be active; absent if there is no limit.", func(j *batchv1.Job, put func(float64, ...string)) {
		if limit := j.Spec.ActiveDeadlineSeconds; limit != nil {
			put(float64(*limit))
		}
	}),
	jobTime("kube_job_status_start_time", "Unix time at which the Job started or was resumed.", func(j *batchv1.Job) *metav1.Time { return j.Status.StartTime }),
	jobTime("kube_job_status_completion_time", "Unix time at which the Job completed; absent unless it is complete.", func(j *batchv1.Job) *metav1.Time { return j.Status.CompletionTime }),
	jobGauge("kube_job_status_active", "Hosts that are running the Job, or are rebooting for it.", func(j *batchv1.Job) int { return int(j.Status.Active) }),
	jobGauge("kube_job_status_succeeded", "Hosts on which the Job has succeeded.", func(j *batchv1.Job) int { return int(j.Status.Succeeded) }),
	jobFamily("kube_job_status_failed", "Hosts on which the Job has failed. The reason is empty until the whole Job has failed.", func(j *batchv1.Job, put func(float64, ...string)) {
		put(float64(j.Status.Failed), statusof.Job(j, batchv1.JobFailed).Reason)
	}, "reason"),
	jobFamily("kube_job_status_suspended", "Whether the Job is suspended.", func(j *batchv1.Job, put func(float64, ...string)) {
		put(boolValue(statusof.Job(j, batchv1.JobSuspended).Status == corev1.ConditionTrue))
	}),
	jobConditionFamily("kube_job_complete", "Whether the condition Complete has the status; absent unless the Job is complete.", batchv1.JobComplete),
	jobConditionFamily("kube_job_failed", "Whether the condition Failed has the status; absent unless the Job has failed.", batchv1.JobFailed),

	jobGauge("picket_job_hosts", "Hosts that should run the Job.", job.Desired),
	jobGauge("picket_job_missed_hosts", "Hosts that did not run the Job, and will not.", job.MissedHosts),
	jobFamily("picket_job_blocked", "A Job that cannot continue, by reason: HostUnreachable, HostNotReady, OtherReboot, WaveHeld or WindowClosed; always 1.", func(j *batchv1.Job, put func(float64, ...string)) {
		if c := statusof.Job(j, job.ConditionBlocked); c.Status == corev1.ConditionTrue {
			put(1, c.Reason)
		}
	}, "reason"),
	jobTime("picket_job_window_opens_timestamp_seconds", windowHelp, func(j *batchv1.Job) *metav1.Time {
		if opens := window.Of(j.Annotations).At(time.Now()).Opens; !opens.IsZero() {
			return &metav1.Time{Time: opens}
		}
		return nil
	}),
}

func collectJobs(out sender, all []*batchv1.Job) {
	collect(out, all, jobFamilies...)
	for _, j := range all {
		sendLabels(out, "kube_job_labels", "The labels of a Job; always 1.", jobLabels, &j.ObjectMeta)
	}
}

// jobFamily returns a gauge with the labels that identify the Job, followed by labels.
func jobFamily(name, help string, read func(*batchv1.Job, func(float64, ...string)), labels ...string) family[*batchv1.Job] {
	return family[*batchv1.Job]{name, help + fleetWide, prometheus.GaugeValue, slices.Concat(jobLabels, labels), func(j *batchv1.Job, put func(float64, ...string)) {
		read(j, func(value float64, labels ...string) { put(value, append([]string{j.Namespace, j.Name}, labels...)...) })
	}}
}

func jobGauge(name, help string, value func(*batchv1.Job) int) family[*batchv1.Job] {
	return jobFamily(name, help, func(j *batchv1.Job, put func(float64, ...string)) { put(float64(value(j))) })
}

func jobTime(name, help string, value func(*batchv1.Job) *metav1.Time) family[*batchv1.Job] {
	return jobFamily(name, help, func(j *batchv1.Job, put func(float64, ...string)) {
		if at := value(j); !at.IsZero() {
			put(float64(at.Unix()))
		}
	})
}

func jobConditionFamily(name, help string, kind batchv1.JobConditionType) family[*batchv1.Job] {
	return jobFamily(name, help, func(j *batchv1.Job, put func(float64, ...string)) {
		if c := statusof.Job(j, kind); c.Type != "" {
			putCondition(put, c.Status)
		}
	}, "condition")
}
