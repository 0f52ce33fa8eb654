package manifest

import (
	"encoding/json"
	"maps"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/poddefaults"
)

// Kubernetes sets these labels in addition to batchv1.JobNameLabel and batchv1.ControllerUidLabel.
const (
	legacyJobNameLabel = "job-name"
	legacyJobUIDLabel  = "controller-uid"
)

// defaultJob differs from Kubernetes in three ways: no command is retried unless the Job says so, restartPolicy is optional, and
// completions is not stored, because the number of hosts determines it.
func defaultJob(j *batchv1.Job) {
	poddefaults.IfNil(&j.Spec.Parallelism, 1)
	poddefaults.IfNil(&j.Spec.BackoffLimit, 0)
	poddefaults.IfNil(&j.Spec.CompletionMode, batchv1.NonIndexedCompletion)
	poddefaults.IfNil(&j.Spec.ManualSelector, false)
	poddefaults.IfNil(&j.Spec.Suspend, false)
	poddefaults.IfZero(&j.Spec.Template.Spec.RestartPolicy, corev1.RestartPolicyNever)
	poddefaults.Set(&j.Spec.Template.Spec)
}

// AddJobSelector adds what Kubernetes generates for a Job with this uid, where it is missing: the selector, and the labels of the pods.
// A Job without labels gets the labels of its pods.
func AddJobSelector(j *batchv1.Job, uid types.UID) {
	labels := generatedJobLabels(j.Name, uid)
	maps.Copy(labels, j.Spec.Template.Labels)
	j.Spec.Template.Labels = labels
	poddefaults.IfNil(&j.Spec.Selector, metav1.LabelSelector{MatchLabels: map[string]string{batchv1.ControllerUidLabel: string(uid)}})
	if len(j.Labels) == 0 {
		j.Labels = maps.Clone(labels)
	}
}

func generatedJobLabels(name string, uid types.UID) map[string]string {
	return map[string]string{
		batchv1.JobNameLabel: name, legacyJobNameLabel: name, batchv1.ControllerUidLabel: string(uid), legacyJobUIDLabel: string(uid),
	}
}

// KeepJobSelector adds the generated fields to an update of a Job that omits them. It does nothing for other kinds, or if old is nil.
func KeepJobSelector(obj, old Object) {
	if j, ok := obj.(*batchv1.Job); ok && old != nil {
		AddJobSelector(j, old.GetUID())
	}
}

// CopyJobStatus copies what the API adds to a stored Job: the status, the completions, and the annotations with the counts of hosts. If
// from is nil, it removes them. Completions that a user has written stay, so that validation refuses them.
func CopyJobStatus(to, from *batchv1.Job) {
	if from == nil {
		from = &batchv1.Job{}
	}
	_, served := to.Annotations[job.AnnotationHosts]
	if to.Spec.Completions == nil || (served && (from.Spec.Completions == nil || !apiequality.Semantic.DeepEqual(to.Status, from.Status))) {
		to.Spec.Completions = from.Spec.Completions // to has none, or those of another moment
	}
	from.Status.DeepCopyInto(&to.Status)
	for _, key := range jobCountAnnotations {
		delete(to.Annotations, key)
		if value, ok := from.Annotations[key]; ok {
			metav1.SetMetaDataAnnotation(&to.ObjectMeta, key, value)
		}
	}
}

var jobCountAnnotations = []string{job.AnnotationHosts, job.AnnotationMissed}

// Workload returns a DaemonSet itself and, for a Job, a DaemonSet with the Job's metadata and template, for the functions that examine
// only those. It returns false for other kinds. The result shares memory with obj.
func Workload(obj Object) (*appsv1.DaemonSet, bool) {
	if j, ok := obj.(*batchv1.Job); ok {
		return templateOfJob(j), true
	}
	ds, ok := obj.(*appsv1.DaemonSet)
	return ds, ok
}

func templateOfJob(j *batchv1.Job) *appsv1.DaemonSet {
	return &appsv1.DaemonSet{ObjectMeta: j.ObjectMeta, Spec: appsv1.DaemonSetSpec{Template: j.Spec.Template}}
}

// IsJobFinished reports whether a Job has the condition Complete or Failed.
func IsJobFinished(j *batchv1.Job) bool {
	state, _ := job.StateOf(j)
	return state == reasons.Complete || state == reasons.Failed
}

// isForeignJob reports whether a document is a Job that was written for Kubernetes, such as the hook of a chart. Decode skips it.
func isForeignJob(h header, raw []byte) bool {
	if h.Kind != KindJob && suggestKind(h.APIVersion, h.Kind) != KindJob {
		return false
	}
	var doc struct {
		Metadata struct {
			Annotations map[string]json.RawMessage `json:"annotations"`
		} `json:"metadata"`
	}
	return json.Unmarshal(raw, &doc) != nil || doc.Metadata.Annotations[job.AnnotationRunOn] == nil
}

// jobFileErrors refuses the Jobs in a file of the manifests directory.
func jobFileErrors(path string, file File) (errs Errors) {
	for _, obj := range file.Objects {
		if ref := RefOf(obj); ref.Kind == KindJob {
			errs = append(errs, Error{Source: path, Ref: ref, Text: "a Job cannot be in the manifests directory, because it would run again " +
				"whenever the file is applied after the Job's deletion: remove it from this file, and create it with picket apply"})
		}
	}
	return errs
}

// jobWarnings lists the fields of a Job's metadata and template that are not honoured.
func jobWarnings(j *batchv1.Job) []Warning {
	_, warnings := checkSupport(templateOfJob(j))
	for i := range warnings {
		warnings[i].Ref = RefOf(j)
	}
	return warnings
}
