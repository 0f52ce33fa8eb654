package manifest

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/internal/spec/podspec"
)

// These are Kubernetes' limits for one container and for one rule.
const maxRestartRules, maxExitCodes = 20, 255

// validateRestartPolicy checks a container's restartPolicy and restartPolicyRules.
func validateRestartPolicy(c *corev1.Container, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	switch {
	case c.RestartPolicy != nil:
		errs = oneOf(*c.RestartPolicy, path.Child("restartPolicy"),
			corev1.ContainerRestartPolicyAlways, corev1.ContainerRestartPolicyNever, corev1.ContainerRestartPolicyOnFailure)
	case len(c.RestartPolicyRules) > 0:
		errs = append(errs, field.Required(path.Child("restartPolicy"), "must specify restartPolicy when restart rules are used"))
	}
	path = path.Child("restartPolicyRules")
	if n := len(c.RestartPolicyRules); n > maxRestartRules {
		errs = append(errs, field.TooMany(path, n, maxRestartRules))
	}
	for i, rule := range c.RestartPolicyRules {
		errs = append(errs, oneOf(rule.Action, path.Index(i).Child("action"),
			corev1.ContainerRestartRuleActionRestart, corev1.ContainerRestartRuleActionRestartAllContainers)...)
		at := path.Index(i).Child("exitCodes")
		if rule.ExitCodes == nil {
			errs = append(errs, field.Required(at, "must be specified"))
			continue
		}
		errs = append(errs, oneOf(rule.ExitCodes.Operator, at.Child("operator"),
			corev1.ContainerRestartRuleOnExitCodesOpIn, corev1.ContainerRestartRuleOnExitCodesOpNotIn)...)
		if n := len(rule.ExitCodes.Values); n > maxExitCodes {
			errs = append(errs, field.TooMany(at.Child("values"), n, maxExitCodes))
		}
	}
	return errs
}

// OverridesRestartPolicy reports whether a container other than a sidecar has another restart policy than its pod, or any container has
// restart rules. Earlier releases would run such a pod with the pod's policy.
func OverridesRestartPolicy(spec *corev1.PodSpec) bool {
	overrides := func(c corev1.Container) bool {
		return len(c.RestartPolicyRules) > 0 || (c.RestartPolicy != nil && corev1.RestartPolicy(*c.RestartPolicy) != spec.RestartPolicy)
	}
	return slices.ContainsFunc(spec.Containers, overrides) || slices.ContainsFunc(spec.InitContainers, func(c corev1.Container) bool {
		return overrides(c) && (!podspec.IsSidecar(&c) || len(c.RestartPolicyRules) > 0)
	})
}
