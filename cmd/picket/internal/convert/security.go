package convert

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/cli/opts"
	"github.com/moby/sys/capability"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/spec/dockerlike"
	"github.com/picketd/picket/internal/text/typo"
)

func (c *converter) convertSecurity() {
	s, own, pod := c.service, &corev1.SecurityContext{}, &corev1.PodSecurityContext{}
	c.container.SecurityContext, c.pod.SecurityContext = own, pod
	own.Privileged, own.ReadOnlyRootFilesystem = trueOrNil(s.Privileged), trueOrNil(s.ReadOnly)
	user, group, _ := strings.Cut(s.User, ":")
	own.RunAsUser, own.RunAsGroup = c.userID("user", user), c.groupID("user", group)
	if group != "" { // Docker then leaves out the user's groups in the image
		pod.SupplementalGroupsPolicy = new(corev1.SupplementalGroupsPolicyStrict)
	}
	for _, name := range s.GroupAdd {
		pod.SupplementalGroups = append(pod.SupplementalGroups, ptr.Deref(c.groupID("group_add", name), 0))
	}
	c.checkCapabilities("cap_add", s.CapAdd)
	c.checkCapabilities("cap_drop", s.CapDrop)
	add, drop := opts.EffectiveCapAddCapDrop(s.CapAdd, s.CapDrop)
	own.Capabilities = &corev1.Capabilities{Add: capabilities(add), Drop: capabilities(drop)}
	for _, name := range slices.Sorted(maps.Keys(s.Sysctls)) {
		pod.Sysctls = append(pod.Sysctls, corev1.Sysctl{Name: name, Value: s.Sysctls[name]})
	}
	for _, option := range s.SecurityOpt {
		name, value, found := strings.Cut(option, "=")
		if !found {
			name, value, _ = strings.Cut(option, ":")
		}
		c.convertSecurityOption(own, name, value)
	}
}

func trueOrNil(set bool) *bool {
	if set {
		return &set
	}
	return nil
}

func (c *converter) userID(key, name string) *int64 {
	return c.numericID(key, name, "see /etc/passwd in the image")
}

// groupID is numericID for a group. Users mostly add a group for the host's files, so the number in the image would be the wrong one.
func (c *converter) groupID(key, name string) *int64 {
	hint := "for files of the host, use the number that getent group prints there, which can differ between hosts. Otherwise see /etc/group in the image"
	switch {
	case c.isOnHost():
		hint = "remove it, because a program of the host runs as root. If setpriv changes its user, give setpriv the option --groups=" + name
	case name == "systemd-journal":
		hint = "that group's number differs between hosts, so use 4. It is the group adm, which can read the journal on Debian and Ubuntu"
	}
	return c.numericID(key, name, hint)
}

// numericID returns nil for "". The conversion knows the number of no name but root.
func (c *converter) numericID(key, name, hint string) *int64 {
	id, err := strconv.ParseInt(name, 10, 64)
	switch {
	case name == "":
		return nil
	case err != nil && name != "root":
		c.refuse(key, "a pod needs a number in place of %q; %s", name, hint)
	}
	return &id
}

// checkCapabilities refuses the names that Linux does not have, as Docker does. A pod would ignore such a name in drop.
func (c *converter) checkCapabilities(key string, names []string) {
	if len(names) == 0 {
		return
	}
	known := []string{opts.AllCapabilities}
	for _, one := range capability.ListKnown() {
		known = append(known, strings.ToUpper(one.String()))
	}
	for _, written := range names {
		name := strings.TrimPrefix(opts.NormalizeCapability(written), "CAP_")
		if slices.Contains(known, name) {
			continue
		}
		if meant, ok := typo.Nearest(name, known, 2); ok {
			c.refuse(key, "unknown capability %q; did you mean %s?", written, meant)
		} else {
			c.refuse(key, "unknown capability %q; write one name from capabilities(7) for each item, such as NET_RAW", written)
		}
	}
}

func capabilities(names []string) (list []corev1.Capability) {
	for _, name := range names {
		list = append(list, corev1.Capability(strings.TrimPrefix(name, "CAP_")))
	}
	return list
}

func (c *converter) convertSecurityOption(own *corev1.SecurityContext, name, value string) {
	switch option := name + "=" + value; {
	case option == "no-new-privileges=false":
	case option == "seccomp=unconfined":
		own.SeccompProfile = &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeUnconfined}
	case option == "no-new-privileges=", option == "no-new-privileges=true":
		own.AllowPrivilegeEscalation = new(false)
		if c.service.Privileged {
			c.refuse("security_opt", "a privileged container cannot have no-new-privileges; remove one of them")
		}
	case option == "seccomp=builtin":
		own.SeccompProfile = &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeRuntimeDefault}
		if c.service.Privileged {
			c.warn("%s: the system calls of a privileged container are not filtered", c.spell("security_opt"))
		}
	case name == "seccomp":
		c.refuse("security_opt", "copy the profile %s to the hosts, and name it in the manifest's seccompProfile; or remove it, for Docker's filter", value)
	case option == "apparmor=unconfined":
		own.AppArmorProfile = &corev1.AppArmorProfile{Type: corev1.AppArmorProfileTypeUnconfined}
	case option == "apparmor=docker-default":
		own.AppArmorProfile = &corev1.AppArmorProfile{Type: corev1.AppArmorProfileTypeRuntimeDefault}
	case name == "apparmor":
		own.AppArmorProfile = &corev1.AppArmorProfile{Type: corev1.AppArmorProfileTypeLocalhost, LocalhostProfile: &value}
	case option == "label=disable":
		own.SELinuxOptions = &corev1.SELinuxOptions{Type: "spc_t"}
	case name == "label":
		c.refuse("security_opt", "remove %s, and add seLinuxOptions to the manifest", option)
	case option != "systempaths=unconfined" || !c.service.Privileged:
		c.refuse("security_opt", "%s is not supported; remove it. To read a masked path of /proc or /sys, mount it at another path", option)
	}
}

func (c *converter) convertNamespaces() {
	s := c.service
	c.pod.HostPID, c.pod.HostIPC = s.Pid == "host", s.Ipc == "host"
	c.pod.ShareProcessNamespace = trueOrNil(ptr.Deref(s.Init, false) && !c.pod.HostPID) // see dockerlike.HasInit
	if s.Pid != "" && !c.pod.HostPID {
		c.refuse("pid", "only the containers of one pod share their processes; remove it, and add the container to that pod's manifest")
	}
	if !slices.Contains([]string{"", "host", "private", "shareable"}, s.Ipc) {
		c.refuse("ipc", "only the containers of one pod share their IPC namespace; remove it, and add the container to that pod's manifest")
	}
	if s.Uts != "" && s.NetworkMode != "host" {
		c.refuse("uts", "a pod with its own network has its own name; remove it. %s", useHostTemplate)
	}
	if s.UserNSMode != "" && s.UserNSMode != "host" {
		c.refuse("userns_mode", "pods have no user namespace; remove it, and set a user")
	}
	switch {
	case s.Cgroup == "host" && !s.Privileged: // a privileged container always has it
		c.template.Annotations[dockerlike.AnnotationCgroupNamespace] = dockerlike.HostNamespace
	case s.Cgroup == "private" && s.Privileged:
		c.refuse("cgroup", "a privileged container has the host's cgroup namespace; remove it")
	case !slices.Contains([]string{"", "host", "private"}, s.Cgroup):
		c.refuse("cgroup", "use host or private")
	}
}
