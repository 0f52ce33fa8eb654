package manifest

import (
	"fmt"
	"slices"
	"strings"

	"github.com/distribution/reference"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/internal/spec/poddefaults"
	"github.com/picketd/picket/internal/spec/podspec"
)

// Doubts returns warnings about fields that are valid and honoured but probably a mistake, such as duplicate variables, fractional bytes
// and conflicting ports. The texts are those of Kubernetes. picket adds two warnings: an invalid image name (Kubernetes warns only for
// pods) and memory without a unit. A rollout keeps the old pods until new pods can be created, so no pod would show these errors.
// It also warns about programs that need a device plugin, CSI, custom resources or the CRI (needs.go), and about habits from Docker
// (habits.go).
func Doubts(obj Object) []Warning {
	d := linter{ref: RefOf(obj)}
	switch o := obj.(type) {
	case *appsv1.DaemonSet:
		d.checkAnnotations(o)
		d.checkTemplate(o)
	case *batchv1.Job:
		d.checkAnnotations(templateOfJob(o))
		d.checkTemplate(templateOfJob(o))
	case *corev1.Pod:
		d.checkPodAnnotations(o)
		d.checkAppArmor(o.Annotations, &o.Spec, field.NewPath("metadata", "annotations"))
		d.checkPod(&o.Spec, field.NewPath("spec"))
	case *corev1.ConfigMap:
		d.checkFalco(o.Data)
	case *rbacv1.Role:
		d.checkRules(o.Rules)
	case *rbacv1.ClusterRole:
		d.checkRules(o.Rules)
	}
	return d.warnings
}

var deprecatedNodeLabels = map[string]string{
	"beta.kubernetes.io/arch": `deprecated since v1.14; use "kubernetes.io/arch" instead`,
	"beta.kubernetes.io/os":   `deprecated since v1.14; use "kubernetes.io/os" instead`,
}

type linter struct {
	ref      Ref
	warnings []Warning
	ports    []knownPort // of all containers: they share their addresses
}

type knownPort struct {
	port corev1.ContainerPort
	at   *field.Path
}

func (d *linter) warn(at *field.Path, format string, args ...any) {
	d.warnings = append(d.warnings, Warning{Ref: d.ref, Field: at.String(), Text: fmt.Sprintf(format, args...)})
}

func (d *linter) checkTemplate(ds *appsv1.DaemonSet) {
	d.checkAppArmor(ds.Spec.Template.Annotations, &ds.Spec.Template.Spec, templateAnnotationsPath)
	d.checkPod(&ds.Spec.Template.Spec, field.NewPath("spec", "template", "spec"))
	d.checkOverrides(ds)
}

// checkAppArmor warns about AppArmor annotations that no field replaces.
func (d *linter) checkAppArmor(annotations map[string]string, pod *corev1.PodSpec, path *field.Path) {
	for _, c := range podspec.Containers(pod) {
		key := corev1.DeprecatedAppArmorBetaContainerAnnotationKeyPrefix + c.Name
		if annotations[key] != "" && (c.SecurityContext == nil || c.SecurityContext.AppArmorProfile == nil) {
			d.warn(path.Key(key), `deprecated since v1.30; use the "appArmorProfile" field instead`)
		}
	}
}

func (d *linter) checkPod(pod *corev1.PodSpec, path *field.Path) {
	for _, key := range sortedKeys(pod.NodeSelector) {
		if text := deprecatedNodeLabels[key]; text != "" {
			d.warn(path.Child("nodeSelector").Key(key), "%s", text)
		}
	}
	var ips, secrets []string
	for i, alias := range pod.HostAliases {
		if slices.Contains(ips, alias.IP) {
			d.warn(path.Child("hostAliases").Index(i).Child("ip"), "duplicate ip %q", alias.IP)
		}
		ips = append(ips, alias.IP)
	}
	for i, secret := range pod.ImagePullSecrets {
		if slices.Contains(secrets, secret.Name) {
			d.warn(path.Child("imagePullSecrets").Index(i).Child("name"), "duplicate name %q", secret.Name)
		}
		secrets = append(secrets, secret.Name)
	}
	for i, volume := range pod.Volumes {
		if volume.Image != nil {
			d.checkImage(volume.Image.Reference, path.Child("volumes").Index(i).Child("image", "reference"))
		}
	}
	d.checkHostPaths(pod.Volumes, path.Child("volumes"))
	for i := range pod.InitContainers {
		d.checkContainer(&pod.InitContainers[i], pod, path.Child("initContainers").Index(i))
	}
	for i := range pod.Containers {
		d.checkContainer(&pod.Containers[i], pod, path.Child("containers").Index(i))
	}
}

func (d *linter) checkContainer(c *corev1.Container, pod *corev1.PodSpec, path *field.Path) {
	d.checkCommand(c, path)
	d.checkConfigMounts(c, pod, path)
	d.checkHostUser(c, pod, path)
	d.checkImage(c.Image, path.Child("image"))
	d.checkFractionalBytes(c.Resources.Limits, path.Child("resources", "limits"))
	d.checkFractionalBytes(c.Resources.Requests, path.Child("resources", "requests"))
	d.checkMemoryUnit(c.Resources.Limits, path.Child("resources", "limits"))
	d.checkCRIClient(c, path)
	d.checkCadvisor(c, path)
	var names []string
	for i, v := range c.Env {
		// A=$(A):more extends the earlier definition.
		reference := "$(" + v.Name + ")"
		builds := v.ValueFrom == nil && v.Value != reference && strings.Contains(v.Value, reference)
		if slices.Contains(names, v.Name) && !builds {
			d.warn(path.Child("env").Index(i), "hides previous definition of %q, which may be dropped when using apply", v.Name)
		}
		names = append(names, v.Name)
	}
	for i, port := range c.Ports {
		d.checkPort(port, path.Child("ports").Index(i))
	}
}

// checkImage warns about names that the runtime will refuse. Validate reports missing names and spaces around them.
func (d *linter) checkImage(name string, at *field.Path) {
	name = strings.TrimSpace(name)
	if name == "" {
		return
	}
	if _, err := reference.ParseDockerRef(name); err != nil {
		d.warn(at, "%q is not a valid image name, so the pod will not start: %v", name, err)
	}
}

// checkFractionalBytes warns about "memory: 100m", which is a tenth of a byte.
func (d *linter) checkFractionalBytes(list corev1.ResourceList, path *field.Path) {
	for _, name := range []corev1.ResourceName{corev1.ResourceMemory, corev1.ResourceEphemeralStorage} {
		if value, ok := list[name]; ok && value.MilliValue()%1000 != 0 {
			d.warn(path.Key(string(name)), "fractional byte value %q is invalid, must be an integer", value.String())
		}
	}
}

// checkMemoryUnit warns about "memory: 512", which is half a kilobyte.
func (d *linter) checkMemoryUnit(limits corev1.ResourceList, path *field.Path) {
	if value := limits.Memory(); value.Value() > 0 && value.Value() < 1<<20 && value.MilliValue()%1000 == 0 {
		d.warn(path.Key(string(corev1.ResourceMemory)), "%q means %d bytes, which is too little to start a process; for mebibytes, use the suffix Mi, "+
			"as in 64Mi", value.String(), value.Value())
	}
}

func (d *linter) checkPort(p corev1.ContainerPort, at *field.Path) {
	poddefaults.IfZero(&p.Protocol, corev1.ProtocolTCP)
	if p.HostIP != "" && p.HostPort == 0 {
		d.warn(at, "hostIP set without hostPort")
	}
	for _, known := range d.ports {
		other := known.port
		if p.Name != "" && p.Name == other.Name {
			d.warn(at, "duplicate port name %q with %s", p.Name, known.at)
		}
		if p.ContainerPort != other.ContainerPort || p.Protocol != other.Protocol {
			continue
		}
		switch {
		case p.HostIP == other.HostIP && p.HostPort == other.HostPort:
			d.warn(at, "duplicate port definition with %s", known.at)
		case p.HostPort == 0 || other.HostPort == 0:
			d.warn(at, "overlapping port definition with %s", known.at)
		case p.HostPort == other.HostPort && (p.HostIP == "" || other.HostIP == ""):
			d.warn(at, "dangerously ambiguous port definition with %s", known.at)
		}
	}
	d.ports = append(d.ports, knownPort{p, at})
}
