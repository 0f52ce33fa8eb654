package overrides

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// The time of a strategic merge grows with the square of a list's length. So only the variables that a patch names take part in it.

// patchedEnv returns the names of the variables that the patch changes in a container. byName is false if the patch may also change the
// others: it replaces, deletes or reorders the whole list.
func (r *renderer) patchedEnv(list, container string) (names map[string]bool, byName bool) {
	names = map[string]bool{}
	containers, _ := r.patch[list].([]any)
	if value, given := r.patch[list]; (given && value == nil) || r.patch["$patch"] != nil || r.patch["$retainKeys"] != nil {
		return nil, false
	}
	for _, item := range containers {
		patch, _ := item.(map[string]any)
		if patch["name"] != container {
			continue
		}
		env, given := patch["env"]
		variables, isList := env.([]any)
		_, replace := findItem(env, "$patch", "replace")
		if (given && !isList) || replace != nil || patch["$setElementOrder/env"] != nil || patch["$retainKeys"] != nil {
			return nil, false
		}
		for _, v := range variables {
			fields, _ := v.(map[string]any)
			name, _ := fields["name"].(string)
			names[name] = true
		}
	}
	return names, true
}

// withPatchedEnvOnly returns the base without the variables that restoreEnv adds again.
func (r *renderer) withPatchedEnvOnly() *corev1.PodSpec {
	spec := *r.base
	for list, containers := range map[string]*[]corev1.Container{"initContainers": &spec.InitContainers, "containers": &spec.Containers} {
		*containers = slices.Clone(*containers)
		for i := range *containers {
			c := &(*containers)[i]
			if names, byName := r.patchedEnv(list, c.Name); byName {
				c.Env = slices.DeleteFunc(slices.Clone(c.Env), func(v corev1.EnvVar) bool { return !names[v.Name] })
			}
		}
	}
	return &spec
}

// restoreEnv returns the variables of base that are not patched, together with the merged ones. $(VAR) refers only to earlier variables, and
// a strategic merge puts new variables first. So the variables of base keep their order, and a new variable follows them, unless an
// earlier variable refers to it.
func restoreEnv(base, merged []corev1.EnvVar, patched map[string]bool) (ordered []corev1.EnvVar) {
	added := slices.Clone(merged)
	for _, v := range base {
		if !patched[v.Name] {
			ordered = append(ordered, v)
		} else if i := slices.IndexFunc(added, func(a corev1.EnvVar) bool { return a.Name == v.Name }); i >= 0 {
			ordered = append(ordered, added[i])
			added = slices.Delete(added, i, i+1)
		}
	}
	end := len(ordered)
	for _, v := range slices.Backward(added) {
		reference := "$(" + v.Name + ")"
		at := slices.IndexFunc(ordered[:end], func(o corev1.EnvVar) bool { return strings.Contains(o.Value, reference) })
		if at < 0 {
			at = end
		} else {
			end++
		}
		ordered = slices.Insert(ordered, at, v)
	}
	return ordered
}
