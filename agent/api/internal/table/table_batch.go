package table

import (
	"fmt"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/agent/manifest"
)

// Jobs prints Jobs.
var Jobs = Printer{
	Columns: []metav1.TableColumnDefinition{
		nameColumn,
		stringColumn("Status", "Whether the Job is running, suspended or finished."),
		stringColumn("Completions", "Hosts on which the Job has succeeded, and hosts that should run it."),
		stringColumn("Duration", "Time from the start of the Job until it finished, or until now."),
		ageColumn,
		wide(stringColumn("Containers", "Names of the containers.")),
		wide(stringColumn("Images", "Images of the containers.")),
		wide(stringColumn("Selector", "Label selector of the pods.")),
	},
	Cells: func(obj manifest.Object, now time.Time) []any {
		j := obj.(*batchv1.Job)
		status, end := jobStatus(j, now)
		took := ""
		if j.Status.StartTime != nil {
			took = age(*j.Status.StartTime, end)
		}
		names, images := containerCells(j.Spec.Template.Spec.Containers)
		return []any{j.Name, status, jobCompletions(j), took, age(j.CreationTimestamp, now), names, images, selectorText(j.Spec.Selector)}
	},
}

// jobStatus returns the cell Status, and when the Job finished; now if it has not.
func jobStatus(j *batchv1.Job, now time.Time) (status string, end time.Time) {
	for _, c := range j.Status.Conditions {
		if (c.Type == batchv1.JobComplete || c.Type == batchv1.JobFailed) && c.Status == corev1.ConditionTrue {
			return string(c.Type), c.LastTransitionTime.Time
		}
	}
	switch {
	case j.DeletionTimestamp != nil:
		return "Terminating", now
	case ptr.Deref(j.Spec.Suspend, false):
		return "Suspended", now
	}
	return "Running", now
}

func jobCompletions(j *batchv1.Job) string { return fmt.Sprint(j.Status.Succeeded) }
