package table

import (
	"fmt"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/job"
)

// Jobs prints Jobs.
var Jobs = Printer{
	Columns: []metav1.TableColumnDefinition{
		nameColumn,
		stringColumn("Status", "The state of the Job."),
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
		completions := fmt.Sprintf("%d/%d", j.Status.Succeeded, job.Desired(j))
		return []any{j.Name, status, completions, took, age(j.CreationTimestamp, now), names, images, selectorText(j.Spec.Selector)}
	},
}

// jobStatus returns the cell Status, and when the Job finished; now if it has not.
func jobStatus(j *batchv1.Job, now time.Time) (status string, end time.Time) {
	switch state, condition := job.StateOf(j); {
	case manifest.IsJobFinished(j):
		return state, condition.LastTransitionTime.Time
	case j.DeletionTimestamp != nil:
		return "Terminating", now
	default:
		return state, now
	}
}
