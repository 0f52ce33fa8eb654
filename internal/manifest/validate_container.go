package manifest

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/api/validate/content"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	resourcehelper "k8s.io/component-helpers/resource"

	"github.com/picketd/picket/internal/spec/podspec"
)

func validateContainers(spec *corev1.PodSpec, volumes map[string]*corev1.Volume, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	names := sets.New[string]()
	if len(spec.Containers) == 0 {
		errs = append(errs, field.Required(path.Child("containers"), ""))
	}
	for i := range spec.InitContainers {
		c, at := &spec.InitContainers[i], path.Child("initContainers").Index(i)
		errs = append(errs, validateContainer(c, spec, volumes, names, at)...)
		if !podspec.IsSidecar(c) {
			errs = append(errs, validatePlainInit(c, at)...)
		}
	}
	for i := range spec.Containers {
		errs = append(errs, validateContainer(&spec.Containers[i], spec, volumes, names, path.Child("containers").Index(i))...)
	}
	return append(errs, validateHostPorts(spec, path)...)
}

// validatePlainInit checks init containers that are not sidecars. They run to completion, so there is nothing to probe.
func validatePlainInit(c *corev1.Container, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	const text = "may not be set for init containers without restartPolicy=Always"
	for name, set := range map[string]bool{
		"lifecycle": c.Lifecycle != nil, "livenessProbe": c.LivenessProbe != nil,
		"readinessProbe": c.ReadinessProbe != nil, "startupProbe": c.StartupProbe != nil,
	} {
		if set {
			errs = append(errs, field.Forbidden(path.Child(name), text))
		}
	}
	return errs
}

func validateContainer(c *corev1.Container, spec *corev1.PodSpec, volumes map[string]*corev1.Volume, names sets.Set[string], path *field.Path) field.ErrorList {
	var errs field.ErrorList
	switch {
	case c.Name == "":
		errs = append(errs, field.Required(path.Child("name"), ""))
	case names.Has(c.Name):
		errs = append(errs, field.Duplicate(path.Child("name"), c.Name))
	default:
		errs = append(errs, invalidErrors(path.Child("name"), c.Name, validation.IsDNS1123Label(c.Name))...)
	}
	names.Insert(c.Name)
	if c.Image == "" {
		errs = append(errs, field.Required(path.Child("image"), ""))
	} else if c.Image != strings.TrimSpace(c.Image) {
		errs = append(errs, field.Invalid(path.Child("image"), c.Image, "must not have leading or trailing whitespace"))
	}
	errs = append(errs, oneOf(c.ImagePullPolicy, path.Child("imagePullPolicy"), corev1.PullAlways, corev1.PullIfNotPresent, corev1.PullNever)...)
	errs = append(errs, oneOf(c.TerminationMessagePolicy, path.Child("terminationMessagePolicy"),
		corev1.TerminationMessageReadFile, corev1.TerminationMessageFallbackToLogsOnError)...)
	errs = append(errs, validatePorts(c, spec.HostNetwork, path.Child("ports"))...)
	errs = append(errs, validateEnv(c.Env, volumes, path.Child("env"))...)
	errs = append(errs, validateEnvFrom(c.EnvFrom, path.Child("envFrom"))...)
	errs = append(errs, validateMounts(c, volumes, path.Child("volumeMounts"))...)
	errs = append(errs, validateResources(&c.Resources, path.Child("resources"))...)
	errs = append(errs, validateLifecycle(c.Lifecycle, path.Child("lifecycle"))...)
	errs = append(errs, validateProbes(c, path)...)
	errs = append(errs, validateRestartPolicy(c, path)...)
	errs = append(errs, validateHostImage(c, spec, path)...)
	return append(errs, validateSecurityContext(c.SecurityContext, path.Child("securityContext"))...)
}

func validatePorts(c *corev1.Container, hostNetwork bool, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	names := sets.New[string]()
	for i, p := range c.Ports {
		at := path.Index(i)
		if p.Name != "" {
			if msgs := validation.IsValidPortName(p.Name); len(msgs) > 0 {
				errs = append(errs, invalidErrors(at.Child("name"), p.Name, msgs)...)
			} else if names.Has(p.Name) {
				errs = append(errs, field.Duplicate(at.Child("name"), p.Name))
			}
			names.Insert(p.Name)
		}
		if p.ContainerPort == 0 {
			errs = append(errs, field.Required(at.Child("containerPort"), ""))
		} else {
			errs = append(errs, invalidErrors(at.Child("containerPort"), p.ContainerPort, validation.IsValidPortNum(int(p.ContainerPort)))...)
		}
		if p.HostPort != 0 {
			errs = append(errs, invalidErrors(at.Child("hostPort"), p.HostPort, validation.IsValidPortNum(int(p.HostPort)))...)
			if hostNetwork && p.HostPort != p.ContainerPort {
				errs = append(errs, field.Invalid(at.Child("hostPort"), p.HostPort, "must match `containerPort` when `hostNetwork` is true"))
			}
		}
		if p.HostIP != "" {
			// Picket's own rule: Kubernetes accepts any text here, and then no container ever starts.
			errs = append(errs, validation.IsValidIPForLegacyField(at.Child("hostIP"), p.HostIP, false, nil)...)
		}
		errs = append(errs, oneOf(p.Protocol, at.Child("protocol"), corev1.ProtocolTCP, corev1.ProtocolUDP, corev1.ProtocolSCTP)...)
	}
	return errs
}

// validateHostPorts refuses host ports that collide. Plain init containers run one after the other, so only the ports of containers
// that run together can collide.
func validateHostPorts(spec *corev1.PodSpec, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	taken := sets.New[string]()
	check := func(ports []corev1.ContainerPort, path *field.Path) {
		for j, p := range ports {
			id := fmt.Sprintf("%s/%s/%d", p.Protocol, p.HostIP, p.HostPort)
			if p.HostPort != 0 && taken.Has(id) {
				errs = append(errs, field.Duplicate(path.Index(j).Child("hostPort"), id))
			}
			taken.Insert(id)
		}
	}
	for i := range spec.InitContainers {
		if podspec.IsSidecar(&spec.InitContainers[i]) {
			check(spec.InitContainers[i].Ports, path.Child("initContainers").Index(i).Child("ports"))
		}
	}
	for i := range spec.Containers {
		check(spec.Containers[i].Ports, path.Child("containers").Index(i).Child("ports"))
	}
	return errs
}

func validateResources(r *corev1.ResourceRequirements, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	for _, list := range []struct {
		name   string
		values corev1.ResourceList
	}{{"limits", r.Limits}, {"requests", r.Requests}} {
		for _, name := range sortedKeys(list.values) {
			at, quantity := path.Child(list.name).Key(string(name)), list.values[name]
			errs = append(errs, validateResourceName(name, at)...)
			if quantity.Sign() < 0 {
				errs = append(errs, field.Invalid(at, quantity.String(), "must be greater than or equal to 0"))
			}
			if !isNative(name) || strings.HasPrefix(string(name), corev1.ResourceHugePagesPrefix) {
				errs = append(errs, validateNonOvercommittable(name, quantity, r, at)...)
			}
		}
	}
	for _, name := range sortedKeys(r.Requests) {
		request, limit := r.Requests[name], r.Limits[name]
		if _, ok := r.Limits[name]; ok && request.Cmp(limit) > 0 {
			errs = append(errs, field.Invalid(path.Child("requests"), request.String(),
				fmt.Sprintf("must be less than or equal to %s limit of %s", name, limit.String())))
		}
	}
	return errs
}

// validatePodResources checks spec.resources, the resources of all containers of the pod together.
func validatePodResources(spec *corev1.PodSpec, path *field.Path) field.ErrorList {
	if spec.Resources == nil {
		return nil
	}
	errs := validateResources(spec.Resources, path)
	for _, list := range []struct {
		name   string
		values corev1.ResourceList
	}{{"limits", spec.Resources.Limits}, {"requests", spec.Resources.Requests}} {
		for _, name := range sortedKeys(list.values) {
			if !resourcehelper.IsSupportedPodLevelResource(name) {
				errs = append(errs, field.NotSupported(path.Child(list.name).Key(string(name)), name, sets.List(resourcehelper.SupportedPodLevelResources())))
			}
		}
	}
	together := resourcehelper.AggregateContainerRequests(&corev1.Pod{Spec: *spec}, resourcehelper.PodResourcesOptions{})
	for _, name := range sortedKeys(spec.Resources.Requests) {
		if request, sum := spec.Resources.Requests[name], together[name]; sum.Cmp(request) > 0 {
			errs = append(errs, field.Invalid(path.Child("requests").Key(string(name)), request.String(),
				"must be greater than or equal to aggregate container requests of "+sum.String()))
		}
	}
	for _, c := range podspec.Containers(spec) {
		for _, name := range sortedKeys(c.Resources.Limits) {
			limit := c.Resources.Limits[name]
			if most, ok := spec.Resources.Limits[name]; ok && limit.Cmp(most) > 0 {
				errs = append(errs, field.Invalid(path.Child("limits").Key(string(name)), most.String(),
					fmt.Sprintf("must be greater than or equal to the limit of container %s, %s", c.Name, limit.String())))
			}
		}
	}
	return errs
}

func validateNonOvercommittable(name corev1.ResourceName, q resource.Quantity, r *corev1.ResourceRequirements, at *field.Path) field.ErrorList {
	var errs field.ErrorList
	if !isNative(name) && q.MilliValue()%1000 != 0 {
		errs = append(errs, field.Invalid(at, q.String(), "must be an integer"))
	}
	limit, ok := r.Limits[name]
	if !ok {
		errs = append(errs, field.Required(at, "Limit must be set for non overcommitable resources"))
	} else if request, ok := r.Requests[name]; ok && request.Cmp(limit) != 0 {
		errs = append(errs, field.Invalid(at, request.String(), fmt.Sprintf("must be equal to %s limit of %s", name, limit.String())))
	}
	return errs
}

// isNative reports whether Kubernetes itself defines the resource.
func isNative(name corev1.ResourceName) bool {
	return !strings.Contains(string(name), "/") || strings.Contains(string(name), corev1.ResourceDefaultNamespacePrefix)
}

func validateResourceName(name corev1.ResourceName, path *field.Path) field.ErrorList {
	errs := invalidErrors(path, name, content.IsLabelKey(string(name)))
	if len(errs) > 0 || strings.Contains(string(name), "/") || strings.HasPrefix(string(name), corev1.ResourceHugePagesPrefix) {
		return errs
	}
	switch name {
	case corev1.ResourceCPU, corev1.ResourceMemory, corev1.ResourceEphemeralStorage:
		return nil
	}
	return field.ErrorList{field.Invalid(path, name, "must be a standard resource for containers")}
}

func validateSecurityContext(s *corev1.SecurityContext, path *field.Path) field.ErrorList {
	if s == nil {
		return nil
	}
	errs := validateUserAndGroup(s.RunAsUser, s.RunAsGroup, path)
	errs = append(errs, oneOfIfSet(s.ProcMount, path.Child("procMount"), corev1.DefaultProcMount, corev1.UnmaskedProcMount)...)
	errs = append(errs, validateProfiles(s.SeccompProfile, s.AppArmorProfile, path)...)
	if s.AllowPrivilegeEscalation == nil || *s.AllowPrivilegeEscalation {
		return errs
	}
	if isTrue(s.Privileged) {
		errs = append(errs, field.Invalid(path, "", "cannot set `allowPrivilegeEscalation` to false and `privileged` to true"))
	}
	if s.Capabilities != nil && slices.Contains(s.Capabilities.Add, "CAP_SYS_ADMIN") {
		errs = append(errs, field.Invalid(path, "", "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN"))
	}
	return errs
}
