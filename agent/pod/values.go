package pod

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"unicode/utf8"

	corev1 "k8s.io/api/core/v1"
)

// A process receives its variables and arguments unchanged, or its container is refused. The kernel ends a string at a zero byte and
// limits its length, and the container's spec reaches runc as JSON, which replaces bytes that are not UTF-8.

// maxArgument is the kernel's MAX_ARG_STRLEN: the most bytes of one argument or one NAME=value, including the final zero.
var maxArgument = 32 * os.Getpagesize()

// checkValues returns an error if a variable or an argument cannot be passed to the process. The error lists source keys, never the value.
func (e *environment) checkValues(c *corev1.Container) error {
	for _, name := range e.names {
		if fault := whyInvalid(name + "=" + e.values[name]); fault != "" {
			return valueError("variable "+name, e.origins[name], fault)
		}
	}
	for _, list := range []struct {
		field string
		items []string
	}{{"command", c.Command}, {"args", c.Args}} {
		for i, written := range list.items {
			if fault := whyInvalid(expand(written, e.lookup)); fault != "" {
				return valueError(fmt.Sprintf("%s[%d]", list.field, i), e.originsIn(written), fault)
			}
		}
	}
	return nil
}

// whyInvalid returns why a process cannot receive a string, "" if it can.
func whyInvalid(s string) string {
	switch {
	case strings.Contains(s, "\x00"):
		return "contains a NUL byte"
	case !utf8.ValidString(s):
		return "is not UTF-8 text"
	case len(s) >= maxArgument:
		return fmt.Sprintf("is longer than the kernel's limit of %d KiB", maxArgument>>10)
	}
	return ""
}

func valueError(place string, origins []string, fault string) error {
	if len(origins) > 0 {
		place += " (from " + strings.Join(origins, ", ") + ")"
	}
	return configError("%s %s and cannot be passed to a process: mount the value as a file in a volume instead", place, fault)
}

// originsIn returns the origins of the variables that s refers to with $(NAME).
func (e *environment) originsIn(s string) (origins []string) {
	expand(s, func(name string) (string, bool) {
		origins = append(origins, e.origins[name]...)
		return "", true
	})
	slices.Sort(origins)
	return slices.Compact(origins)
}

// originsOf returns the keys of Secrets, ConfigMaps and env files that a variable gets its value from.
func (r resolver) originsOf(env *environment, v *corev1.EnvVar) []string {
	switch from := v.ValueFrom; {
	case v.Value != "" || from == nil:
		return env.originsIn(v.Value)
	case from.SecretKeyRef != nil:
		return []string{r.describeKey("Secret", from.SecretKeyRef.Name, from.SecretKeyRef.Key)}
	case from.ConfigMapKeyRef != nil:
		return []string{r.describeKey("ConfigMap", from.ConfigMapKeyRef.Name, from.ConfigMapKeyRef.Key)}
	case from.FileKeyRef != nil:
		return []string{fmt.Sprintf("key %s of env file %s in volume %s", from.FileKeyRef.Key, from.FileKeyRef.Path, from.FileKeyRef.VolumeName)}
	}
	return nil
}

func (r resolver) describeKey(kind, object, key string) string {
	return fmt.Sprintf("key %s of %s %s/%s", key, kind, r.pod.Namespace, object)
}
