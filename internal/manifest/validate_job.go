package manifest

import (
	"math"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/validate/content"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/wavecheck"
	"github.com/picketd/picket/internal/spec/window"
)

// jobAnnotations maps the annotations that control Jobs to their allowed values, like rolloutAnnotations.
var jobAnnotations = map[string][]string{
	job.AnnotationRunOn:  {job.RunOnEveryHost},
	job.AnnotationReboot: {job.RebootAlways, job.RebootIfRequired},
	protect.OnFailure:    {job.OnFailureHalt, job.OnFailureContinue},
	protect.Deadline:     nil,
}

// daemonSetOnlyAnnotations explains why these annotations are refused on a Job.
var daemonSetOnlyAnnotations = map[string]string{
	daemonset.AnnotationPaused:      "to pause a Job, set spec.suspend",
	protect.MaxRestarts:             "to limit the attempts of a Job, set spec.backoffLimit",
	daemonset.AnnotationUnreachable: "a Job skips only the hosts that are unreachable when it is created",
	protect.RestartOnConfig:         "a Job never runs again when a ConfigMap or Secret changes",
	protect.Annotation:              "set " + protect.Waves + " on the Job",
	protect.OnAnomaly:               "a Job has no old pod to compare with",
	wavecheck.Annotation:            "a Job is judged by its exit codes, and a reboot by " + job.AnnotationAfter,
	window.AnnotationIgnore:         "to run a Job now, remove " + window.Annotation,
	AnnotationImageSource:           "set it in spec.template.metadata.annotations",
}

var (
	annotationsPath = field.NewPath("metadata", "annotations")
	specPath        = field.NewPath("spec")
)

// validateJob checks a defaulted Job. old is nil on create.
func validateJob(j, old *batchv1.Job) field.ErrorList {
	if _, given := j.Annotations[job.AnnotationRunOn]; !given && old == nil {
		return field.ErrorList{field.Required(annotationsPath.Key(job.AnnotationRunOn),
			hints[KindJob]+" (to install a chart without its hook Jobs, use helm --no-hooks)")}
	}
	written := j.Spec
	if _, served := j.Annotations[job.AnnotationHosts]; served && (old == nil || ptr.Equal(written.Completions, old.Spec.Completions)) {
		written.Completions = nil // see CopyJobStatus
	}
	errs := slices.Concat(validateJobAnnotations(j), validateJobCounts(&j.Spec), refuseJobFields(&written))
	if old != nil {
		return append(errs, validateJobUpdate(j, old)...) // the template has not changed
	}
	if len(j.Name) > content.LabelValueMaxLength { // the name is a label of the pods
		return append(errs, field.TooLong(field.NewPath("metadata", "name"), j.Name, content.LabelValueMaxLength))
	}
	errs = append(errs, refuseGeneratedFields(j)...)
	ds := templateOfJob(j)
	errs = append(errs, validateJobTemplate(ds)...)
	ds.Spec.Template = job.AsDaemonSet(j).Spec.Template // overrides and picket.io/from-node apply to this template
	return append(errs, validateOverridesWrite(ds, nil, validateJobVariant)...)
}

// validateJobVariant checks a template as hosts run it. Each attempt is a new pod, so the pod itself must not restart its containers.
func validateJobVariant(ds *appsv1.DaemonSet) field.ErrorList {
	if ds.Spec.Template.Spec.RestartPolicy != corev1.RestartPolicyNever {
		return field.ErrorList{field.Forbidden(specPath.Child("template", "spec", "restartPolicy"), "an override of a Job cannot change this field")}
	}
	return validateJobTemplate(ds)
}

func validateJobAnnotations(j *batchv1.Job) field.ErrorList {
	errs := validateAnnotationValues(j.Annotations, jobAnnotations, annotationsPath)
	errs = append(errs, validateWaveAnnotations(j.Annotations, annotationsPath)...)
	errs = append(errs, validateRebootChecks(j)...)
	if protect.CanaryCount(job.AsDaemonSet(j).Annotations) > 0 {
		errs = append(errs, field.Invalid(annotationsPath.Key(protect.Waves), j.Annotations[protect.Waves],
			`a number of hosts applies only to DaemonSets: use a label selector, or a percentage such as "10%"`))
	}
	for _, key := range sortedKeys(daemonSetOnlyAnnotations) {
		if _, given := j.Annotations[key]; given {
			errs = append(errs, field.Forbidden(annotationsPath.Key(key), "applies only to DaemonSets: "+daemonSetOnlyAnnotations[key]))
		}
	}
	if _, given := j.Spec.Template.Annotations[daemonset.AnnotationRestartOnPlacement]; given {
		errs = append(errs, field.Forbidden(templateAnnotationsPath.Key(daemonset.AnnotationRestartOnPlacement),
			"applies only to DaemonSets: the pods of a Job are never replaced"))
	}
	return errs
}

func validateRebootChecks(j *batchv1.Job) (errs field.ErrorList) {
	for _, key := range job.RebootChecks {
		value, given := j.Annotations[key]
		switch _, err := job.ParseSettle(value); {
		case !given:
		case !job.OptionsOf(j).Reboots():
			errs = append(errs, field.Forbidden(annotationsPath.Key(key), "applies only to a Job that reboots hosts: set "+job.AnnotationReboot))
		case key == job.AnnotationSettle && err != nil:
			errs = append(errs, field.Invalid(annotationsPath.Key(key), value, err.Error()))
		case strings.TrimSpace(value) == "":
			errs = append(errs, field.Required(annotationsPath.Key(key), "must be a shell command, or be removed"))
		}
	}
	return errs
}

func validateJobCounts(spec *batchv1.JobSpec) (errs field.ErrorList) {
	errs = apivalidation.ValidateNonnegativeField(int64(ptr.Deref(spec.Parallelism, 1)), specPath.Child("parallelism"))
	if n := ptr.Deref(spec.BackoffLimit, 0); n < 0 || n > job.MaxBackoffLimit {
		errs = append(errs, field.Invalid(specPath.Child("backoffLimit"), n, validation.InclusiveRangeError(0, job.MaxBackoffLimit)))
	}
	if n := ptr.Deref(spec.ActiveDeadlineSeconds, 1); n < 1 || n > math.MaxInt32 {
		errs = append(errs, field.Invalid(specPath.Child("activeDeadlineSeconds"), n, validation.InclusiveRangeError(1, math.MaxInt32)))
	}
	ttl := ptr.Deref(spec.TTLSecondsAfterFinished, 0)
	return append(errs, apivalidation.ValidateNonnegativeField(int64(ttl), specPath.Child("ttlSecondsAfterFinished"))...)
}

// refuseJobFields refuses the fields of Kubernetes' Jobs that have no meaning for a Job that runs once on each host.
func refuseJobFields(spec *batchv1.JobSpec) (errs field.ErrorList) {
	const noIndexes = "pods have no index: a pod can read its host's name from spec.nodeName"
	for _, f := range []struct {
		name string
		set  bool
		why  string
	}{
		{"completions", spec.Completions != nil, "the Job runs once on each matching host: select the hosts with a nodeSelector"},
		{"completionMode", ptr.Deref(spec.CompletionMode, batchv1.NonIndexedCompletion) != batchv1.NonIndexedCompletion, noIndexes},
		{"backoffLimitPerIndex", spec.BackoffLimitPerIndex != nil, "use backoffLimit, which counts on each host"},
		{"maxFailedIndexes", spec.MaxFailedIndexes != nil, "to continue after failures, set the annotation picket.io/on-failure: Continue"},
		{"podFailurePolicy", spec.PodFailurePolicy != nil, "use backoffLimit and the annotation picket.io/on-failure"},
		{"successPolicy", spec.SuccessPolicy != nil, "the Job succeeds when it has succeeded on each host"},
		{"manualSelector", isTrue(spec.ManualSelector), "the selector is always generated"},
		{"podReplacementPolicy", ptr.Deref(spec.PodReplacementPolicy, batchv1.Failed) != batchv1.Failed, "a retry starts only after the pod has failed"},
		{"scheduling", spec.Scheduling != nil, "there is no scheduler: use parallelism and the annotation picket.io/waves"},
		{"managedBy", ptr.Deref(spec.ManagedBy, batchv1.JobControllerName) != batchv1.JobControllerName, "no other controller can run a Job"},
	} {
		if f.set {
			errs = append(errs, field.Forbidden(specPath.Child(f.name), "not supported: "+f.why))
		}
	}
	return errs
}

// refuseGeneratedFields refuses a new Job that has the fields of AddJobSelector. So a saved copy of a Job does not run by accident.
func refuseGeneratedFields(j *batchv1.Job) (errs field.ErrorList) {
	const why = "is generated when a Job is created: to run a copy of an earlier Job again, remove spec.selector and the controller-uid labels"
	if j.Spec.Selector != nil {
		errs = append(errs, field.Forbidden(specPath.Child("selector"), why))
	}
	generated, path := generatedJobLabels(j.Name, ""), specPath.Child("template", "metadata", "labels")
	for _, key := range sortedKeys(generated) {
		switch value, given := j.Spec.Template.Labels[key]; {
		case !given:
		case key == batchv1.ControllerUidLabel || key == legacyJobUIDLabel:
			errs = append(errs, field.Forbidden(path.Key(key), why))
		case value != j.Name:
			errs = append(errs, field.Invalid(path.Key(key), value, "must be the name of the Job: remove the label"))
		}
	}
	return errs
}

// validateJobTemplate checks the result of templateOfJob, or a variant of it.
func validateJobTemplate(ds *appsv1.DaemonSet) field.ErrorList {
	spec, path := &ds.Spec.Template.Spec, specPath.Child("template", "spec")
	errs := validateTemplate(&ds.Spec.Template, specPath.Child("template"))
	if _, reboots := ds.Annotations[job.AnnotationReboot]; reboots && len(spec.InitContainers) == 0 { // a reboot needs no pod
		containers := path.Child("containers").String()
		errs = slices.DeleteFunc(errs, func(e *field.Error) bool { return e.Field == containers && e.Type == field.ErrorTypeRequired })
	}
	errs = append(errs, oneOf(spec.RestartPolicy, path.Child("restartPolicy"), corev1.RestartPolicyNever, corev1.RestartPolicyOnFailure)...)
	errs = append(errs, validateDeadline(spec.ActiveDeadlineSeconds, nil, path.Child("activeDeadlineSeconds"))...)
	errs = append(errs, refuseContainerRestarts(spec.InitContainers, true, path.Child("initContainers"))...)
	errs = append(errs, refuseContainerRestarts(spec.Containers, false, path.Child("containers"))...)
	refused, _ := checkSupport(ds)
	return append(errs, refused...)
}

// refuseContainerRestarts refuses the fields that could run a container more often than backoffLimit allows. Sidecars may restart.
func refuseContainerRestarts(containers []corev1.Container, areInit bool, path *field.Path) (errs field.ErrorList) {
	const why = "not supported in a Job, because only backoffLimit decides how often a command runs: remove the field"
	for i := range containers {
		c := &containers[i]
		if len(c.RestartPolicyRules) > 0 {
			errs = append(errs, field.Forbidden(path.Index(i).Child("restartPolicyRules"), why))
		}
		if ptr.Deref(c.RestartPolicy, corev1.ContainerRestartPolicyNever) != corev1.ContainerRestartPolicyNever && (!areInit || !podspec.IsSidecar(c)) {
			errs = append(errs, field.Forbidden(path.Index(i).Child("restartPolicy"), why))
		}
	}
	return errs
}

// validateJobUpdate refuses changes of what the Job runs, and changes that come too late to have an effect.
func validateJobUpdate(j, old *batchv1.Job) (errs field.ErrorList) {
	fix := "to run a different Job, give it another name, or delete this one first: picket delete job " + j.Name + " -n " + j.Namespace
	keep := func(path *field.Path, is, was any, why string) {
		if !apiequality.Semantic.DeepEqual(is, was) {
			errs = append(errs, invalidAt(path.String(), why+"; "+fix))
		}
	}
	keep(specPath.Child("template"), j.Spec.Template, old.Spec.Template, apivalidation.FieldImmutableErrorMsg)
	keep(specPath.Child("selector"), j.Spec.Selector, old.Spec.Selector, apivalidation.FieldImmutableErrorMsg)
	keep(specPath.Child("backoffLimit"), j.Spec.BackoffLimit, old.Spec.BackoffLimit, apivalidation.FieldImmutableErrorMsg)
	for _, key := range append([]string{job.AnnotationRunOn, job.AnnotationReboot, protect.Waves}, job.RebootChecks...) {
		keep(annotationsPath.Key(key), j.Annotations[key], old.Annotations[key], apivalidation.FieldImmutableErrorMsg)
	}
	if !IsJobFinished(old) {
		return errs
	}
	const finished = "cannot be changed, because the Job has finished and never continues"
	keep(specPath.Child("parallelism"), j.Spec.Parallelism, old.Spec.Parallelism, finished)
	keep(specPath.Child("suspend"), j.Spec.Suspend, old.Spec.Suspend, finished)
	keep(specPath.Child("activeDeadlineSeconds"), j.Spec.ActiveDeadlineSeconds, old.Spec.ActiveDeadlineSeconds, finished)
	for _, key := range []string{protect.OnFailure, protect.Deadline} {
		keep(annotationsPath.Key(key), j.Annotations[key], old.Annotations[key], finished)
	}
	return errs
}
