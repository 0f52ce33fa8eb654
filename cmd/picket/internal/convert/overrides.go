package convert

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/picketd/picket/internal/spec/overrides"
)

// An override patches the converted pod, in which passwords and private files are not where the service has them. This file refuses the
// overrides that would silently have another effect for that reason.

func (c *converter) checkOverrides() {
	if !overrides.Used(c.template.Annotations) || overrides.IsCostly(c.template) { // the check of the result reports the cost
		return
	}
	hidden := c.hiddenVariables()
	for number, variant := range overrides.Of(c.template).Variants(c.template) {
		c.checkKeepsPasswords(number, &variant.Spec.Containers[0], hidden)
		c.checkMountsVolumes(number, &variant.Spec)
	}
}

// hiddenVariables returns the variables of the Secret that are not from an env file.
func (c *converter) hiddenVariables() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.secretVariables)), func(name string) bool {
		_, isWritten := c.service.Environment[name]
		return !isWritten && !strings.HasPrefix(name, argumentPrefix)
	})
}

func (c *converter) checkKeepsPasswords(number int, patched *corev1.Container, hidden []string) {
	if len(hidden) == 0 {
		return
	}
	secret := c.container.EnvFrom[0].SecretRef.Name
	if !slices.ContainsFunc(patched.EnvFrom, func(s corev1.EnvFromSource) bool { return s.SecretRef != nil && s.SecretRef.Name == secret }) {
		c.refuse("annotations", "override %d replaces envFrom, so its hosts would lack the service's passwords. Begin its list with "+
			"{secretRef: {name: %s}}; later items take precedence", number, secret)
		return
	}

	for _, name := range hidden {
		isRemoved := !slices.ContainsFunc(patched.Env, func(v corev1.EnvVar) bool { return v.Name == name })
		if isRemoved && !strings.HasPrefix(name, argumentPrefix) {
			c.refuse("annotations", `override %d cannot remove %s, which is in the Secret as a password. To give these hosts an empty value, `+
				`write {name: %[2]s, value: ""}. Otherwise give them their own service`, number, name)
		}
	}
}

// checkMountsVolumes refuses a volume that an override adds without a mount. It was meant to replace one of the service's volumes.
func (c *converter) checkMountsVolumes(number int, patched *corev1.PodSpec) {
	used := c.volumeNames.Clone()
	for _, mount := range patched.Containers[0].VolumeMounts {
		used.Insert(mount.Name)
	}
	for _, volume := range patched.Volumes {
		if !used.Has(volume.Name) {
			c.refuse("annotations", "override %d has the volume %s, which nothing mounts. Mount it, or name one of the service's volumes: %q. "+
				"A file that only its owner can read is in a Secret", number, volume.Name, sets.List(c.volumeNames))
		}
	}
}
