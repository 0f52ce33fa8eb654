package manifest

import (
	"encoding/json"
	"path"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/spec/poddefaults"
	"github.com/picketd/picket/internal/spec/podspec"
)

// This file warns about valid manifests that would be right for Docker, and crash as pods.

func isComposeFile(raw []byte) bool {
	var file struct{ Services map[string]json.RawMessage }
	return json.Unmarshal(raw, &file) == nil && len(file.Services) > 0
}

var (
	flagWithValue = regexp.MustCompile(`^--?[\w.-]+ \S`)
	shellVariable = regexp.MustCompile(`\$\{?(\w+)`)
	// scriptFlag matches the flag that passes a script to a shell.
	scriptFlag = regexp.MustCompile(`^-[a-z]*c[a-z]*$`)
	configFile = regexp.MustCompile(`\.(cfg|conf|crt|env|hcl|ini|json|key|pem|properties|py|sh|toml|xml|ya?ml)$`)
)

func (d *linter) checkCommand(c *corev1.Container, at *field.Path) {
	switch program := append(slices.Clone(c.Command), "")[0]; {
	case strings.HasPrefix(program, "-"):
		d.warn(at.Child("command").Index(0), "%q would be the program, because command replaces the image's entrypoint; rename command to args", program)
	case strings.Contains(strings.TrimSpace(program), " "):
		d.warn(at.Child("command").Index(0), "%q would be the name of the program; write each word as an item, or begin with sh and -c", program)
	}
	if slices.ContainsFunc(slices.Concat(c.Command, c.Args), scriptFlag.MatchString) {
		return
	}
	d.checkWords(c.Command, c.Env, at.Child("command"))
	d.checkWords(c.Args, c.Env, at.Child("args"))
}

// checkWords warns about arguments that need a shell.
func (d *linter) checkWords(words []string, env []corev1.EnvVar, at *field.Path) {
	for i, word := range words {
		if flagWithValue.MatchString(word) {
			d.warn(at.Index(i), "%q is a single argument; write the flag and its value as two items", word)
		}
		for _, match := range shellVariable.FindAllStringSubmatch(word, -1) {
			if slices.ContainsFunc(env, func(v corev1.EnvVar) bool { return v.Name == match[1] }) {
				d.warn(at.Index(i), "no shell expands $%s here; in a manifest write $(%[1]s), and in a Docker line or a compose file begin with sh -c", match[1])
			}
		}
	}
}

const becomesDirectory = "%s would be a directory; to mount a single file, add subPath with the file's key"

// checkConfigMounts warns about a ConfigMap or Secret that is mounted like a single file.
func (d *linter) checkConfigMounts(c *corev1.Container, pod *corev1.PodSpec, at *field.Path) {
	for i, m := range c.VolumeMounts {
		v := volumeNamed(pod, m.Name)
		if m.SubPath != "" || m.SubPathExpr != "" || (v.ConfigMap == nil && v.Secret == nil && v.Projected == nil) {
			continue
		}
		switch dir := path.Clean(m.MountPath); {
		case configFile.MatchString(dir):
			d.warn(at.Child("volumeMounts").Index(i), becomesDirectory, dir)
		case slices.Contains([]string{"/etc", "/bin", "/usr", "/usr/bin"}, dir):
			d.warn(at.Child("volumeMounts").Index(i), "the volume hides all files of the image in %s; mount each file with subPath", dir)
		}
	}
}

func volumeNamed(pod *corev1.PodSpec, name string) corev1.Volume {
	for _, v := range pod.Volumes {
		if v.Name == name {
			return v
		}
	}
	return corev1.Volume{}
}

func (d *linter) checkHostUser(c *corev1.Container, pod *corev1.PodSpec, at *field.Path) {
	user := ptr.Deref(ptr.Deref(pod.SecurityContext, corev1.PodSecurityContext{}).RunAsUser, 0)
	user = ptr.Deref(ptr.Deref(c.SecurityContext, corev1.SecurityContext{}).RunAsUser, user)
	if c.Image == poddefaults.HostImage && user != 0 {
		d.warn(at.Child("securityContext", "runAsUser"), "%s", poddefaults.HostUserHint)
	}
	if c.Image == poddefaults.HostImage && c.SecurityContext != nil && isTrue(c.SecurityContext.ReadOnlyRootFilesystem) {
		d.warn(at.Child("securityContext", "readOnlyRootFilesystem"), "has no effect: a program of the host can write the host's files")
	}
}

// keyDoubts returns the warnings about a workload's mounts that only the ConfigMaps and Secrets of its file can show.
func keyDoubts(obj Object, file []Object) []Warning {
	workload, ok := Workload(obj)
	if !ok {
		return nil
	}
	d, pod := linter{ref: RefOf(obj)}, &workload.Spec.Template.Spec
	for i, c := range pod.Containers {
		for j, m := range c.VolumeMounts {
			at := field.NewPath("spec", "template", "spec", "containers").Index(i).Child("volumeMounts").Index(j)
			switch keys := keysOf(volumeNamed(pod, m.Name), obj.GetNamespace(), file); {
			case len(keys) == 0 || m.SubPathExpr != "":
			case m.SubPath != "" && !slices.Contains(keys, m.SubPath):
				d.warn(at.Child("subPath"), "%q is not a key of the volume, so no file is mounted; its keys are: %s", m.SubPath, strings.Join(keys, ", "))
			case m.SubPath == "" && slices.Equal(keys, []string{path.Base(m.MountPath)}) && !configFile.MatchString(m.MountPath):
				d.warn(at, becomesDirectory, m.MountPath)
			}
		}
	}
	return d.warnings
}

// keysOf returns the files of a volume that has a whole ConfigMap or Secret of the file; nil for any other volume.
func keysOf(v corev1.Volume, namespace string, file []Object) (keys []string) {
	var ref Ref
	switch {
	case v.ConfigMap != nil && len(v.ConfigMap.Items) == 0:
		ref = Ref{Kind: KindConfigMap, Namespace: namespace, Name: v.ConfigMap.Name}
	case v.Secret != nil && len(v.Secret.Items) == 0:
		ref = Ref{Kind: KindSecret, Namespace: namespace, Name: v.Secret.SecretName}
	default:
		return nil
	}
	for _, obj := range file {
		if RefOf(obj) == ref {
			keys = podspec.KeysOf(obj)
		}
	}
	return keys
}
