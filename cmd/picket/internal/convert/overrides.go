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
	for number, variant := range overrides.Of(c.template).Variants(c.template) {
		c.checkKeepsPasswords(number, &variant.Spec.Containers[0])
		c.checkMountsVolumes(number, &variant.Spec)
	}
}

// checkKeepsPasswords refuses an override that removes a variable of addSecretVariable, but keeps a reference to it.
func (c *converter) checkKeepsPasswords(number int, patched *corev1.Container) {
	texts := slices.Concat(patched.Command, patched.Args)
	defined := sets.New[string]()
	for _, variable := range patched.Env {
		texts = append(texts, variable.Value)
		defined.Insert(variable.Name)
	}
	for _, name := range slices.Sorted(maps.Keys(c.hiddenTexts)) {
		refersToIt := func(text string) bool { return strings.Contains(text, "$("+name+")") }
		if !defined.Has(name) && slices.ContainsFunc(texts, refersToIt) {
			c.refuse("annotations", "override %d removes the variable %s, which has a password of the service. Remove variables by name, as in "+
				"{name: NAME, $patch: delete}", number, name)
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
