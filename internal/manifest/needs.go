package manifest

import (
	"path"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/internal/spec/rbac"
	"github.com/picketd/picket/internal/text/shortlist"
)

// This file recognizes programs that need a part of Kubernetes that picket lacks. Their pods start, and often look healthy.

// kubeletDirs are the directories in which programs find a kubelet's sockets, with what fails without the kubelet.
var kubeletDirs = map[string]string{
	"device-plugins":   "picket has no device plugin API: the plugin cannot register, and no pod gets its devices; mount the devices with hostPath",
	"plugins_registry": "picket has no CSI or other kubelet plugins: the driver cannot register, and no pod gets its volumes or devices; use hostPath",
	"pod-resources":    "picket has no PodResources API: the program cannot determine which pod uses a device",
}

const noCRI = "picket does not run containers through the CRI, so a CRI client cannot see the containers or their images: use containerd's own " +
	"API with the namespace that is set in runtime.namespace"

var (
	// criOnlySockets belong to runtimes that have no API but the CRI.
	criOnlySockets = []string{"crio.sock", "cri-dockerd.sock", "dockershim.sock"}
	// criCommand matches a call of crictl, and the flag by which CRI clients get their socket.
	criCommand = regexp.MustCompile(`\bcrictl(\s+-\S+(\s+\S+)?)*\s+(ps|pods|inspect[ip]?|images|pull|rm[ip]?|logs|statsp?|exec|stopp?)\b|` +
		`^--(container-)?runtime-endpoint\b`)
)

// checkHostPaths warns about volumes with the sockets of a kubelet or a CRI runtime. containerd's socket is no sign of the CRI, and a pod
// that mounts it beside the sockets of other runtimes uses the one that answers.
func (d *linter) checkHostPaths(volumes []corev1.Volume, at *field.Path) {
	hasContainerd := slices.ContainsFunc(volumes, func(v corev1.Volume) bool {
		return v.HostPath != nil && strings.Contains(v.HostPath.Path, "containerd")
	})
	for i, volume := range volumes {
		if volume.HostPath == nil {
			continue
		}
		dir, name := path.Split(strings.TrimSuffix(path.Clean(volume.HostPath.Path), "/kubelet.sock"))
		pathField := at.Index(i).Child("hostPath", "path")
		if text := kubeletDirs[name]; text != "" && strings.Contains(dir, "kubelet") {
			d.warn(pathField, "%s", text)
		} else if slices.Contains(criOnlySockets, name) && !hasContainerd {
			d.warn(pathField, noCRI)
		}
	}
}

// checkCRIClient warns once about a container that calls the CRI.
func (d *linter) checkCRIClient(c *corev1.Container, at *field.Path) {
	calls := func(words []string) bool {
		return criCommand.MatchString(strings.Join(words, " ")) || slices.ContainsFunc(words, criCommand.MatchString)
	}
	endpoint := slices.IndexFunc(c.Env, func(v corev1.EnvVar) bool { return v.Name == "CONTAINER_RUNTIME_ENDPOINT" })
	switch {
	case calls(c.Command):
		d.warn(at.Child("command"), noCRI)
	case calls(slices.Concat(c.Command, c.Args)):
		d.warn(at.Child("args"), noCRI)
	case endpoint >= 0:
		d.warn(at.Child("env").Index(endpoint), noCRI)
	}
}

var cadvisorImage = regexp.MustCompile(`(^|/)cadvisor([:@][^/]*)?$`)

// checkCadvisor warns if cAdvisor would look for containers only in the kubelet's namespace of containerd.
func (d *linter) checkCadvisor(c *corev1.Container, at *field.Path) {
	if cadvisorImage.MatchString(c.Image) && !strings.Contains(strings.Join(slices.Concat(c.Command, c.Args), " "), "-containerd-namespace") {
		d.warn(at.Child("args"), "cAdvisor will not name any pod: add --containerd-namespace=picket, or the value of runtime.namespace")
	}
}

// checkRules warns about the permissions of a role that have no effect, or less than in Kubernetes.
func (d *linter) checkRules(rules []rbacv1.PolicyRule) {
	d.checkCustomResources(rules)
	var writes, filtered []string
	for _, rule := range rules {
		for _, group := range rule.APIGroups {
			if !strings.Contains(group, ".") || strings.HasSuffix(group, ".k8s.io") {
				writes = append(writes, rbac.RefusedWrites(rule, group)...)
			}
		}
		for _, resource := range rule.Resources {
			if list := (rbac.Request{Verb: "list", Resource: resource}); rbac.IsFiltered(list) && rbac.Allows([]rbacv1.PolicyRule{rule}, list) {
				filtered = append(filtered, resource)
			}
		}
	}
	join := func(list []string) string {
		return shortlist.Sentence.Join(slices.Compact(slices.Sorted(slices.Values(list))), 5)
	}
	if len(writes) > 0 {
		d.warn(field.NewPath("rules"), "picket does not allow pods to %s: features of the program that need this will not work", join(writes))
	}
	if len(filtered) > 0 {
		d.warn(field.NewPath("rules"), "a pod's lists (%s) have only the objects that its containers and volumes refer to", join(filtered))
	}
}

// checkCustomResources warns once about a role that grants access to custom resources. Many programs create their
// CustomResourceDefinitions themselves, so the role may be the only sign.
func (d *linter) checkCustomResources(rules []rbacv1.PolicyRule) {
	var groups []string
	var first *field.Path
	for i, rule := range rules {
		for _, group := range rule.APIGroups {
			if !isCustomGroup(group) || slices.Contains(groups, group) {
				continue
			}
			groups = append(groups, group)
			if first == nil {
				first = field.NewPath("rules").Index(i).Child("apiGroups")
			}
		}
	}
	if first != nil {
		d.warn(first, "picket does not support CustomResourceDefinitions: features of the program that use resources of %s will not work", strings.Join(groups, ", "))
	}
}

// isCustomGroup reports whether an API group needs a CustomResourceDefinition. Manifests list OpenShift's groups only in case they run there.
func isCustomGroup(group string) bool {
	return strings.Contains(group, ".") && !strings.HasSuffix(group, ".k8s.io") && !strings.HasSuffix(group, ".openshift.io")
}
