package manifest

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/internal/spec/decodelimit"
	"github.com/picketd/picket/internal/spec/overrides"
)

var (
	templateAnnotationsPath = field.NewPath("spec", "template", "metadata", "annotations")
	overridesPath           = templateAnnotationsPath.Key(overrides.Annotation).String()
)

// ValidateOverrides checks the annotations picket.io/overrides and picket.io/from-node of a defaulted DaemonSet, and the pod of each
// override. Validate includes it. The path of an error continues inside the annotation, as in "...[picket.io/overrides][0].spec.volumes".
func ValidateOverrides(ds *appsv1.DaemonSet) field.ErrorList {
	return validateOverrides(ds, validateWithSupport)
}

// originCost is the Origin of the error for overrides that exceed the limit on their cost.
const originCost = "overridesCost"

// validateOverridesWrite is validateOverrides with a limit on their cost. Earlier releases had no limit, so overrides may cost as much as
// those of old, which may be nil.
func validateOverridesWrite(ds, old *appsv1.DaemonSet, validate func(*appsv1.DaemonSet) field.ErrorList) field.ErrorList {
	template := &ds.Spec.Template
	switch err := overrides.Of(template).CheckCost(template); {
	case err == nil:
	case old != nil && overrides.SameVariants(template, &old.Spec.Template):
		return validateFromNode(ds, overrides.Of(template)) // rendering them again could take minutes
	case old == nil || overrides.CostsMore(template, &old.Spec.Template):
		return annotationErrors(err).WithOrigin(originCost)
	}
	return validateOverrides(ds, validate)
}

// validateOverrides is ValidateOverrides with the rules that each pod template must pass.
func validateOverrides(ds *appsv1.DaemonSet, validate func(*appsv1.DaemonSet) field.ErrorList) field.ErrorList {
	if !overrides.Used(ds.Spec.Template.Annotations) {
		return nil
	}
	set, errs := parseOverrides(&ds.Spec.Template)
	errs = append(errs, validateFromNode(ds, set)...)
	isBaseValid := len(validate(ds)) == 0 // otherwise each override would repeat the errors of the template
	for i := 1; i <= set.Len() && len(errs) <= maxErrors; i++ {
		v, renderErrs := renderVariant(ds, set, i)
		errs = append(errs, renderErrs...)
		if v == nil || !isBaseValid {
			continue
		}
		for _, e := range validate(v.ds) {
			if strings.Contains(e.Detail, "more than 1 volume type") || strings.Contains(e.Detail, "`value` is not empty") {
				e.Detail += "; the patch is merged with the template, so set the field that it replaces to null"
			}
			e.Field = v.patchPath(e.Field)
			errs = append(errs, e)
		}
	}
	lines := annotationLines(&ds.Spec.Template)
	for _, e := range errs {
		e.Detail = strings.TrimSpace(e.Detail + lines(e.Field))
	}
	return errs
}

func validateWithSupport(ds *appsv1.DaemonSet) field.ErrorList {
	refused, _ := checkSupport(ds)
	return append(validateDaemonSet(ds), refused...)
}

// parseOverrides returns a nil Set if there are errors.
func parseOverrides(template *corev1.PodTemplateSpec) (*overrides.Set, field.ErrorList) {
	set, err := overrides.Parse(template)
	return set, annotationErrors(err)
}

func annotationErrors(err error) (errs field.ErrorList) {
	all, _ := errors.AsType[overrides.Errors](err)
	for _, e := range all[:min(len(all), maxErrors+1)] {
		errs = append(errs, invalidAt(templateAnnotationsPath.Key(e.Annotation).String()+e.Path, e.Text+lineSuffix(e.Line)))
	}
	return errs
}

// invalidAt returns an error that does not repeat the value, which may be long.
func invalidAt(path, detail string) *field.Error {
	return &field.Error{Type: field.ErrorTypeInvalid, Field: path, BadValue: field.OmitValueType{}, Detail: detail}
}

// validateFromNode refuses keys that could take a pod out of its DaemonSet. Parse has refused the labels of the template, but a selector
// can also require that a label is absent.
func validateFromNode(ds *appsv1.DaemonSet, set *overrides.Set) (errs field.ErrorList) {
	if ds.Spec.Selector == nil {
		return nil
	}
	for _, r := range ds.Spec.Selector.MatchExpressions {
		if slices.Contains(set.FromNode(), r.Key) {
			errs = append(errs, invalidAt(templateAnnotationsPath.Key(overrides.AnnotationFromNode).String(),
				fmt.Sprintf("cannot copy %q: spec.selector selects the pods by this label; use another key on the Nodes", r.Key)))
		}
	}
	return errs
}

// variant is a DaemonSet with the pod template of one override.
type variant struct {
	ds    *appsv1.DaemonSet
	patch []byte
	path  string // of the patch
}

// renderVariant returns either the variant of override i or errors.
func renderVariant(ds *appsv1.DaemonSet, set *overrides.Set, i int) (_ *variant, errs field.ErrorList) {
	v := &variant{patch: set.Patch(i), path: fmt.Sprintf("%s[%d].spec", overridesPath, i-1)}
	if err := decodelimit.Object.JSON(v.patch); err != nil {
		return nil, field.ErrorList{invalidAt(v.path, err.Error())}
	}
	for _, e := range findTypeErrors(v.patch, &corev1.PodSpec{}) { // Render would not report their paths
		errs = append(errs, invalidAt(v.path+"."+e.field, e.text))
	}
	if len(errs) > 0 {
		return nil, errs[:min(len(errs), maxErrors+1)]
	}
	template, err := set.Render(&ds.Spec.Template, i)
	if err != nil {
		return nil, annotationErrors(err)
	}
	v.ds = &appsv1.DaemonSet{ObjectMeta: ds.ObjectMeta, Spec: ds.Spec}
	v.ds.Spec.Template = *template
	return v, nil
}

var listIndex = regexp.MustCompile(`\[\d+\]`)

// checkOverrides adds the warnings that the pod of an override has and the template has not. They are not part of Warnings, which every
// host calls for each version of a DaemonSet.
func (d *linter) checkOverrides(written *appsv1.DaemonSet) {
	set, _ := parseOverrides(&written.Spec.Template)
	if set.Len() == 0 || set.CheckCost(&written.Spec.Template) != nil {
		return
	}
	ds := written.DeepCopy()
	Default(ds)
	key := func(w Warning) string { return listIndex.ReplaceAllString(w.String(), "[]") } // a patch shifts the items of lists
	inBase, lines := map[string]bool{}, annotationLines(&ds.Spec.Template)
	for _, w := range podWarnings(ds) {
		inBase[key(w)] = true
	}
	warn := func(path, text string) {
		d.warnings = append(d.warnings, Warning{Ref: d.ref, Field: path, Text: text + lines(path)})
	}
	for i := 1; i <= set.Len(); i++ {
		v, _ := renderVariant(ds, set, i)
		if v == nil {
			continue
		}
		if string(v.patch) != "{}" && apiequality.Semantic.DeepEqual(v.ds.Spec.Template.Spec, ds.Spec.Template.Spec) {
			warn(v.path, "the patch does not change the pod; if these hosts should keep the template, write spec: {}")
		}
		for _, w := range podWarnings(v.ds) {
			if !inBase[key(w)] {
				warn(v.patchPath(w.Field), w.Text)
			}
		}
	}
}

func podWarnings(ds *appsv1.DaemonSet) []Warning {
	d := linter{warnings: Warnings(ds)}
	d.checkPod(&ds.Spec.Template.Spec, field.NewPath("spec", "template", "spec"))
	return d.warnings
}
