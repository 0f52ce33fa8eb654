package manifest

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/spec/decodelimit"
	"github.com/picketd/picket/internal/spec/dockerlike"
	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/spec/wavecheck"
	"github.com/picketd/picket/internal/spec/window"
	"github.com/picketd/picket/internal/text/typo"
)

const annotationPrefix = "picket.io/"

// AnnotationBackOff, on a pod template or a pod, selects the restart back-off of its containers. "Kubernetes" is the only value.
const AnnotationBackOff = annotationPrefix + "back-off"

// HasKubernetesBackOff reports whether a pod with these annotations uses the restart back-off of Kubernetes.
func HasKubernetesBackOff(annotations map[string]string) bool {
	return strings.EqualFold(annotations[AnnotationBackOff], "Kubernetes")
}

// AnnotationImageSource, on a DaemonSet, its pod template or a pod, selects where images come from. "Registry" is the only value; it
// disables pulls from other hosts.
const AnnotationImageSource = annotationPrefix + "image-source"

// OnlyFromRegistry reports whether the images of pods with these annotations may not come from other hosts.
func OnlyFromRegistry(annotations map[string]string) bool {
	return strings.EqualFold(annotations[AnnotationImageSource], "Registry")
}

// templateAnnotations have an effect only on the pod template of a DaemonSet.
var templateAnnotations = []string{overrides.Annotation, overrides.AnnotationFromNode, daemonset.AnnotationRestartOnPlacement}

// rolloutAnnotations maps the annotations that control rollouts to their allowed values; nil means a number of seconds.
var rolloutAnnotations = map[string][]string{
	daemonset.AnnotationPaused:      {"true", "false"},
	protect.Annotation:              {"true", "false"},
	protect.OnFailure:               {"Halt", "Rollback"},
	protect.Deadline:                nil,
	daemonset.AnnotationUnreachable: {"Exclude", "Count"},
	protect.RestartOnConfig:         {"true", "false"},
	protect.OnAnomaly:               protect.AnomalyPolicies,
}

// waveAnnotations maps the annotations with their own syntax to their validators.
var waveAnnotations = map[string]func(string) error{
	protect.MaxRestarts:     validateMaxRestarts,
	protect.Waves:           validateWaves,
	protect.WaveSoak:        func(text string) error { _, err := daemonset.ParseWaveSoak(text); return err },
	wavecheck.Annotation:    wavecheck.Validate,
	window.Annotation:       func(text string) error { _, err := window.Parse(text); return err },
	window.AnnotationIgnore: func(string) error { return nil },
}

// maxMaxRestarts keeps the limit below the largest count that hosts report.
const maxMaxRestarts = 250

func validateMaxRestarts(text string) error {
	if n, err := strconv.ParseUint(text, 10, 31); err != nil || n > maxMaxRestarts {
		return fmt.Errorf("must be a number from 0 to %d, such as 5", maxMaxRestarts)
	}
	return nil
}

func validateWaves(text string) error {
	if err := decodelimit.Selector(text); err != nil {
		return err
	}
	_, err := daemonset.ParseWaves(text)
	return err
}

func isRolloutAnnotation(key string) bool {
	_, own := rolloutAnnotations[key]
	return own || waveAnnotations[key] != nil
}

func isJobOnlyAnnotation(key string) bool {
	return key == job.AnnotationRunOn || key == job.AnnotationReboot || slices.Contains(job.RebootChecks, key)
}

// validatePodAnnotations refuses unsupported values of picket's pod annotations, which would have no effect.
func validatePodAnnotations(annotations map[string]string, path *field.Path) field.ErrorList {
	errs := validateImageSource(annotations, path)
	if value, given := annotations[AnnotationBackOff]; given && !HasKubernetesBackOff(annotations) {
		errs = append(errs, field.NotSupported(path.Key(AnnotationBackOff), value, []string{"Kubernetes"}))
	}
	return errs
}

func validateImageSource(annotations map[string]string, path *field.Path) field.ErrorList {
	if value, given := annotations[AnnotationImageSource]; given && !OnlyFromRegistry(annotations) {
		return field.ErrorList{field.NotSupported(path.Key(AnnotationImageSource), value, []string{"Registry"})}
	}
	return nil
}

// validateAnnotations refuses invalid values, which would otherwise be treated like the default.
func validateAnnotations(ds *appsv1.DaemonSet, path *field.Path) field.ErrorList {
	errs := append(validateImageSource(ds.Annotations, path), validateAnnotationValues(ds.Annotations, rolloutAnnotations, path)...)
	if value, given := ds.Spec.Template.Annotations[daemonset.AnnotationRestartOnPlacement]; given && value != "true" && value != "false" {
		at := templateAnnotationsPath.Key(daemonset.AnnotationRestartOnPlacement)
		errs = append(errs, field.NotSupported(at, value, []string{"true", "false"}))
	}
	return append(errs, validateWaveAnnotations(ds.Annotations, path)...)
}

// validateAnnotationValues checks the annotations of a table such as rolloutAnnotations.
func validateAnnotationValues(annotations map[string]string, allowed map[string][]string, path *field.Path) (errs field.ErrorList) {
	for _, key := range sortedKeys(allowed) {
		value, given := annotations[key]
		values := allowed[key]
		switch {
		case !given:
		case values != nil && !slices.ContainsFunc(values, func(v string) bool { return strings.EqualFold(v, value) }):
			errs = append(errs, field.NotSupported(path.Key(key), value, values))
		case values == nil:
			if n, err := strconv.ParseInt(strings.TrimSuffix(value, "s"), 10, 32); err != nil || n <= 0 {
				errs = append(errs, field.Invalid(path.Key(key), value, "must be a number of seconds, such as 600"))
			}
		}
	}
	return errs
}

func validateWaveAnnotations(annotations map[string]string, path *field.Path) (errs field.ErrorList) {
	for _, key := range sortedKeys(waveAnnotations) {
		if value, given := annotations[key]; given {
			if err := waveAnnotations[key](value); err != nil {
				errs = append(errs, field.Invalid(path.Key(key), value, typo.ExplainPasted(value, err).Error()))
			}
		}
	}
	return errs
}

// checkWaves adds warnings about waves and gates that have no effect.
func (d *linter) checkWaves(ds *appsv1.DaemonSet, path *field.Path) {
	_, waves := ds.Annotations[protect.Waves]
	isProtected, orProtection := protect.IsOn(ds.Annotations), ""
	if d.ref.Kind != KindJob {
		orProtection = ", unless the DaemonSet is protected"
	}
	_, soak := ds.Annotations[protect.WaveSoak]
	switch {
	case soak && !waves && !isProtected:
		d.warn(path.Key(protect.WaveSoak), "has no effect without %s%s", protect.Waves, orProtection)
	case waves && ds.Spec.UpdateStrategy.Type == appsv1.OnDeleteDaemonSetStrategyType:
		d.warn(path.Key(protect.Waves), "has no effect with the update strategy OnDelete")
	}
	timed := daemonset.WavesOf(ds)
	if isProtected && !waves { // a door adds the default waves
		timed, _ = daemonset.ParseWaveSoak(ds.Annotations[protect.WaveSoak]) // validation reports an error
	}
	soaks := slices.ContainsFunc(timed, func(w daemonset.Wave) bool { return w.Hold || w.Soak > 0 })
	if _, check := ds.Annotations[wavecheck.Annotation]; check && !soaks && (soak || !isProtected) {
		d.warn(path.Key(wavecheck.Annotation), "has no effect without %s and a soak time in %s%s", protect.Waves, protect.WaveSoak,
			orProtection)
	}
	if _, given := ds.Annotations[window.Annotation]; given && ds.Spec.UpdateStrategy.Type == appsv1.OnDeleteDaemonSetStrategyType {
		d.warn(path.Key(window.Annotation), "has no effect with the update strategy OnDelete")
	}
}

// rollbackAnnotations are those that picketd sets when it restores a revision.
var rollbackAnnotations = []string{daemonset.AnnotationRolledBack, revisionmeta.AnnotationFailed, revisionmeta.AnnotationSkipped}

// checkAnnotations warns about picket.io annotations that have no effect, because they are unknown or in the wrong place.
func (d *linter) checkAnnotations(ds *appsv1.DaemonSet) {
	path := field.NewPath("metadata", "annotations")
	d.checkWaves(ds, path)
	for _, key := range sortedKeys(ds.Annotations) {
		if key == AnnotationBackOff || key == dockerlike.AnnotationPodAPI || slices.Contains(slices.Concat(templateAnnotations, dockerlike.Annotations), key) {
			d.warn(path.Key(key), "has no effect on the %s itself: move it to spec.template.metadata.annotations", d.ref.Kind)
		} else if isJobOnlyAnnotation(key) && d.ref.Kind != KindJob {
			d.warn(path.Key(key), "has an effect only on a Job")
		} else if !slices.Contains(rollbackAnnotations, key) && !slices.Contains(jobCountAnnotations, key) && key != protect.AnnotationCopy {
			d.checkSpelling(key, path)
		}
	}
	for _, key := range sortedKeys(ds.Spec.Template.Annotations) {
		if isJobOnlyAnnotation(key) {
			d.warn(templateAnnotationsPath.Key(key), "has no effect on the pod template: set it in the metadata.annotations of a Job")
		} else if isRolloutAnnotation(key) {
			d.warn(templateAnnotationsPath.Key(key), "has no effect on the pod template: move it to the %s's metadata.annotations", d.ref.Kind)
		} else if key != revisionmeta.AnnotationSnapshots {
			d.checkSpelling(key, templateAnnotationsPath)
		}
	}
}

// checkPodAnnotations warns about the annotations of templates on a bare pod. A DaemonSet's pods inherit some of them.
func (d *linter) checkPodAnnotations(pod *corev1.Pod) {
	for _, key := range templateAnnotations {
		if _, given := pod.Annotations[key]; given && (key == overrides.Annotation || metav1.GetControllerOfNoCopy(pod) == nil) {
			d.warn(field.NewPath("metadata", "annotations").Key(key), "has no effect on a pod: set it in the pod template of a DaemonSet")
		}
	}
}

// checkSpelling warns about an unknown key that has picket's prefix or resembles one of picket's annotations.
func (d *linter) checkSpelling(key string, path *field.Path) {
	names := slices.Concat(sortedKeys(rolloutAnnotations), sortedKeys(waveAnnotations), templateAnnotations, dockerlike.Annotations, job.RebootChecks,
		[]string{AnnotationBackOff, AnnotationImageSource, dockerlike.AnnotationPodAPI, job.AnnotationRunOn, job.AnnotationReboot})
	switch meant, isSimilar := typo.Nearest(key, names, 3); {
	case meant == key:
	case isSimilar:
		d.warn(path.Key(key), "is not a known picket annotation: did you mean %s?", meant)
	case strings.HasPrefix(key, annotationPrefix):
		d.warn(path.Key(key), "is not a known picket annotation")
	}
}
