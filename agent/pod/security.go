package pod

import (
	"cmp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/dockerlike"
	"github.com/picketd/picket/runtime"
)

// allCapabilities stands for every capability in add and drop.
const allCapabilities = "ALL"

// defaultCapabilities are those of a container that does not configure any.
var defaultCapabilities = []string{
	"CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_FSETID", "CAP_FOWNER", "CAP_MKNOD", "CAP_NET_RAW", "CAP_SETGID", "CAP_SETUID", "CAP_SETFCAP",
	"CAP_SETPCAP", "CAP_NET_BIND_SERVICE", "CAP_SYS_CHROOT", "CAP_KILL", "CAP_AUDIT_WRITE",
}

// securityConfig merges the container's security context over the pod's. seccompDir holds the host's seccomp profiles.
func securityConfig(pod *corev1.Pod, c *corev1.Container, seccompDir string) (runtime.Security, error) {
	p := cmp.Or(pod.Spec.SecurityContext, &corev1.PodSecurityContext{})
	k := cmp.Or(c.SecurityContext, &corev1.SecurityContext{})
	s := runtime.Security{
		Privileged:         isTrue(k.Privileged),
		NoNewPrivileges:    k.AllowPrivilegeEscalation != nil && !*k.AllowPrivilegeEscalation,
		ReadOnlyRootfs:     isTrue(k.ReadOnlyRootFilesystem),
		RunAsUser:          cmp.Or(k.RunAsUser, p.RunAsUser),
		RunAsGroup:         cmp.Or(k.RunAsGroup, p.RunAsGroup),
		RunAsNonRoot:       isTrue(cmp.Or(k.RunAsNonRoot, p.RunAsNonRoot)),
		SupplementalGroups: slices.Clone(p.SupplementalGroups),
		OnlyTheseGroups:    p.SupplementalGroupsPolicy != nil && *p.SupplementalGroupsPolicy == corev1.SupplementalGroupsPolicyStrict,
		UnmaskedProc:       k.ProcMount != nil && *k.ProcMount == corev1.UnmaskedProcMount,
		SELinux:            seLinux(k.SELinuxOptions, p.SELinuxOptions),
		AppArmorProfile:    appArmor(cmp.Or(k.AppArmorProfile, manifest.AppArmorProfile(pod.Annotations, c.Name), p.AppArmorProfile)),
	}
	s.HostCgroupNamespace = dockerlike.HasHostCgroupNamespace(pod.Annotations)
	devices, err := dockerlike.Devices(pod.Annotations)
	if err != nil {
		return s, configError("%s: %w", dockerlike.AnnotationDevices, err)
	}
	for _, d := range devices {
		s.Devices = append(s.Devices, runtime.Device(d))
	}
	if p.FSGroup != nil {
		s.SupplementalGroups = append(s.SupplementalGroups, *p.FSGroup)
	}
	if k.Capabilities != nil {
		s.AddCapabilities = normalCapabilities(k.Capabilities.Add)
		s.DropCapabilities = normalCapabilities(k.Capabilities.Drop)
	}
	profile, err := seccompProfile(cmp.Or(k.SeccompProfile, p.SeccompProfile, defaultSeccomp(pod, c)), s, seccompDir)
	s.Seccomp = profile
	return s, err
}

// normalCapabilities returns capabilities as the kernel writes them: net_admin, NET_ADMIN and CAP_NET_ADMIN are the same.
func normalCapabilities(list []corev1.Capability) []string {
	var normal []string
	for _, c := range list {
		name := strings.ToUpper(string(c))
		if name != allCapabilities && !strings.HasPrefix(name, "CAP_") {
			name = "CAP_" + name
		}
		if name == "CAP_"+allCapabilities {
			name = allCapabilities
		}
		normal = append(normal, name)
	}
	return normal
}

// effectiveCapabilities applies add and drop to the default set. ALL adds only the capabilities that the seccomp profile depends on.
func effectiveCapabilities(s runtime.Security) []string {
	have := slices.Clone(defaultCapabilities)
	if slices.Contains(s.DropCapabilities, allCapabilities) {
		have = nil
	}
	if slices.Contains(s.AddCapabilities, allCapabilities) {
		have = append(have, "CAP_BPF", "CAP_DAC_READ_SEARCH", "CAP_PERFMON", "CAP_SYSLOG", "CAP_SYS_ADMIN", "CAP_SYS_BOOT",
			"CAP_SYS_CHROOT", "CAP_SYS_MODULE", "CAP_SYS_NICE", "CAP_SYS_PACCT", "CAP_SYS_PTRACE", "CAP_SYS_RAWIO", "CAP_SYS_TIME",
			"CAP_SYS_TTY_CONFIG")
	}
	have = append(have, s.AddCapabilities...)
	return slices.DeleteFunc(have, func(c string) bool { return slices.Contains(s.DropCapabilities, c) })
}

// seLinux returns the container's options if they are set, else the pod's. The level defaults to the pod's, so that the container can read
// the files of the other containers.
func seLinux(container, pod *corev1.SELinuxOptions) *runtime.SELinux {
	o := cmp.Or(container, pod)
	if o == nil {
		return nil
	}
	s := &runtime.SELinux{User: o.User, Role: o.Role, Type: o.Type, Level: o.Level}
	if s.Level == "" && pod != nil {
		s.Level = pod.Level
	}
	return s
}

// appArmor returns the name of the profile, "" for the runtime's default.
func appArmor(p *corev1.AppArmorProfile) string {
	switch {
	case p == nil:
		return ""
	case p.Type == corev1.AppArmorProfileTypeUnconfined:
		return "unconfined"
	case p.Type == corev1.AppArmorProfileTypeLocalhost && p.LocalhostProfile != nil:
		return *p.LocalhostProfile
	}
	return ""
}
