package manifest

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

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
	if len(c.VolumeMounts) > 0 {
		errs = append(errs, field.Forbidden(path.Child("volumeMounts"), "with "+image+", the command sees only the host's files; pass data in env"))
	}
	if c.WorkingDir != "" {
		errs = append(errs, field.Forbidden(path.Child("workingDir"), "with "+image+", the command starts in /; use cd in a shell command"))
	}
	return errs
}
