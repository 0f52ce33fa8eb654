package manifest

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/spec/poddefaults"
)

// validateHostImage checks a container whose command runs in the host's file system.
func validateHostImage(c *corev1.Container, spec *corev1.PodSpec, path *field.Path) (errs field.ErrorList) {
	if c.Image != poddefaults.HostImage {
		return nil
	}
	const image = "the image " + poddefaults.HostImage
	if len(c.Command)+len(c.Args) == 0 {
		errs = append(errs, field.Required(path.Child("command"), image+" has no default command"))
	}
	if c.SecurityContext == nil || !isTrue(c.SecurityContext.Privileged) {
		errs = append(errs, field.Required(path.Child("securityContext", "privileged"), "must be true, because "+image+" runs its command on the host"))
	}
	if !spec.HostPID {
		errs = append(errs, field.Invalid(path.Child("image"), c.Image, "runs its command on the host; set hostPID: true in the pod's spec"))
	}
	if c.ImagePullPolicy != corev1.PullNever {
		errs = append(errs, field.Invalid(path.Child("imagePullPolicy"), c.ImagePullPolicy, "must be Never or unset, because "+image+" is built in"))
	}
	for i, m := range c.VolumeMounts {
		isOfHost := func(v corev1.Volume) bool { return v.Name == m.Name && (v.HostPath != nil || v.Image != nil) }
		if slices.ContainsFunc(spec.Volumes, isOfHost) || ptr.Deref(m.MountPropagation, corev1.MountPropagationNone) != corev1.MountPropagationNone {
			errs = append(errs, field.Forbidden(path.Child("volumeMounts").Index(i), "with "+image+", the command already sees the host's files; "+
				"remove the mount of a hostPath or an image, and mountPropagation"))
		}
	}
	if c.WorkingDir != "" {
		errs = append(errs, field.Forbidden(path.Child("workingDir"), "with "+image+", the command starts in /; use cd in a shell command"))
	}
	return errs
}
