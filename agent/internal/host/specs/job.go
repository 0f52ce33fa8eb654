package specs

import (
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/plan/job"
)

// Job is what the Entry of a Job has in addition. The entry's name is objects.EntryName, and its Object is job.AsDaemonSet, so that the code
// for pods, statuses, waves and Secrets serves both kinds. Users never see that DaemonSet.
type Job struct {
	Object *batchv1.Job
	Scope  job.Scope
	Birth  uint64      // the Job's first generation
	Finish *job.Finish // nil while the Job is unfinished
	// MayRunHere is set while this host may still create a pod for the Job.
	MayRunHere bool
}

// MayCreatePods reports whether this host may create pods for the entry, if it is placed here.
func (d *Entry) MayCreatePods() bool { return d.Object != nil && (d.Job == nil || d.Job.MayRunHere) }

// Reference returns the DaemonSet or the Job, for events. It must not be deleted.
func (d *Entry) Reference() corev1.ObjectReference {
	if d.Job != nil {
		return events.ReferenceTo("batch/v1", "Job", d.Job.Object)
	}
	return events.ReferenceTo("apps/v1", "DaemonSet", d.Object)
}

// ClassOf returns the class of a host's status. Every host concerns an unfinished Job; afterwards only the hosts in their turn do.
func (j *Job) ClassOf(s daemonset.Status) daemonset.Class {
	switch {
	case j.Finish == nil:
		return daemonset.ClassPending
	case s.Generation < int64(j.Birth): // no status, or one of an earlier Job
		return daemonset.ClassNone
	case s.Updating:
		return daemonset.ClassPending
	case s.Job.Attempts > 0:
		return daemonset.ClassDone
	}
	return daemonset.ClassAway
}
