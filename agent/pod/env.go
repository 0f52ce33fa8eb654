package pod

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/kubectl/pkg/util/fieldpath"
	"k8s.io/kubectl/pkg/util/resource"

	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/runtime"
)

// resolver resolves a pod's references to ConfigMaps, Secrets, fields and files.
type resolver struct {
	pod     *corev1.Pod
	dir     string // of the pod's files
	host    Host
	ips     []string // of the pod
	objects Objects
	api     API // nil if the pod gets none

	// hidesKubernetes is set for a pod with Docker's defaults, whose daemon must not take the host for a Kubernetes node.
	hidesKubernetes bool

	seccompDir string
	// hasFiles is set for a volume that has been written before.
	hasFiles bool
}

// errKeepFiles means that a volume keeps its files, because the contents that they are from are erased.
var errKeepFiles = errors.New("the contents of the Secret are erased")

// configError returns an error that is reported as CreateContainerConfigError. The action is retried when an object changes.
func configError(format string, args ...any) error {
	return &invalidConfigError{fmt.Errorf(format, args...)}
}

// invalidConfigError is a runtime.ErrConfig with the kubelet's own text.
type invalidConfigError struct{ error }

func (e *invalidConfigError) Unwrap() []error { return []error{e.error, runtime.ErrConfig} }

// environment holds a container's variables in order. A later definition of a name replaces the value and keeps the position.
type environment struct {
	names   []string
	values  map[string]string
	origins map[string][]string // by variable: the keys that its value comes from, for errors
}

func newEnvironment() *environment {
	return &environment{values: map[string]string{}, origins: map[string][]string{}}
}

func (e *environment) set(name, value string, origins ...string) {
	if _, ok := e.values[name]; !ok {
		e.names = append(e.names, name)
	}
	e.values[name], e.origins[name] = value, origins
}

func (e *environment) lookup(name string) (string, bool) {
	value, ok := e.values[name]
	return value, ok
}

func (e *environment) list() []string {
	list := make([]string, 0, len(e.names))
	for _, name := range e.names {
		list = append(list, name+"="+e.values[name])
	}
	return list
}

// resolveEnv sets the variables of Services, then resolves envFrom and env. $(NAME) can refer only to variables that are defined earlier.
// It returns an error if the container's process cannot receive a variable or an argument unchanged.
func (r resolver) resolveEnv(c *corev1.Container) (*environment, error) {
	env := newEnvironment()
	r.setServiceVariables(env)
	for _, from := range c.EnvFrom {
		if err := r.envFrom(env, from); err != nil {
			return nil, err
		}
	}
	for i := range c.Env {
		v := &c.Env[i]
		value, ok, err := r.envValue(env, c, v)
		if err != nil {
			return nil, err
		}
		if ok {
			env.set(v.Name, value, r.originsOf(env, v)...)
		}
	}
	if err := env.checkValues(c); err != nil {
		return nil, err
	}
	return env, nil
}

func (r resolver) envFrom(env *environment, from corev1.EnvFromSource) error {
	var kind, object string
	data := map[string]string{}
	switch {
	case from.ConfigMapRef != nil:
		o, err := r.configMap(from.ConfigMapRef.Name, from.ConfigMapRef.Optional)
		if err != nil {
			return err
		}
		kind, object, data = "ConfigMap", from.ConfigMapRef.Name, o.Data
	case from.SecretRef != nil:
		o, err := r.secret(from.SecretRef.Name, from.SecretRef.Optional)
		if err != nil {
			return err
		}
		kind, object = "Secret", from.SecretRef.Name
		for k, v := range o.Data {
			data[k] = string(v)
		}
	}
	for _, k := range slices.Sorted(maps.Keys(data)) {
		if name := from.Prefix + k; len(validation.IsRelaxedEnvVarName(name)) == 0 {
			env.set(name, data[k], r.describeKey(kind, object, k))
		}
	}
	return nil
}

// envValue returns false if an optional reference has no target: then the variable is not set.
func (r resolver) envValue(env *environment, c *corev1.Container, v *corev1.EnvVar) (string, bool, error) {
	from := v.ValueFrom
	switch {
	case v.Value != "" || from == nil:
		return expand(v.Value, env.lookup), true, nil
	case from.FieldRef != nil:
		value, err := r.fieldRef(from.FieldRef.FieldPath)
		return value, true, err
	case from.ResourceFieldRef != nil:
		value, err := r.resourceField(c, from.ResourceFieldRef)
		return value, true, err
	case from.ConfigMapKeyRef != nil:
		return r.configMapKey(from.ConfigMapKeyRef)
	case from.SecretKeyRef != nil:
		return r.secretKey(from.SecretKeyRef)
	case from.FileKeyRef != nil:
		return r.fileKey(from.FileKeyRef)
	}
	return "", false, configError("env %s: unsupported valueFrom source", v.Name)
}

func (r resolver) configMapKey(ref *corev1.ConfigMapKeySelector) (string, bool, error) {
	o, err := r.configMap(ref.Name, ref.Optional)
	if err != nil {
		return "", false, err
	}
	value, ok := o.Data[ref.Key]
	if !ok && !isTrue(ref.Optional) {
		return "", false, configError("couldn't find key %s in ConfigMap %s/%s", ref.Key, r.pod.Namespace, ref.Name)
	}
	return value, ok, nil
}

func (r resolver) secretKey(ref *corev1.SecretKeySelector) (string, bool, error) {
	o, err := r.secret(ref.Name, ref.Optional)
	if err != nil {
		return "", false, err
	}
	value, ok := o.Data[ref.Key]
	if !ok && !isTrue(ref.Optional) {
		return "", false, configError("couldn't find key %s in Secret %s/%s", ref.Key, r.pod.Namespace, ref.Name)
	}
	return string(value), ok, nil
}

// configMap returns a ConfigMap of the pod's namespace. If it does not exist and is optional, the result is empty.
func (r resolver) configMap(name string, optional *bool) (*corev1.ConfigMap, error) {
	if revisions, ok := r.objects.(revisionObjects); ok {
		if o, err := revisions.ConfigMapFor(r.pod, name); err != nil {
			return nil, configError("%w", err)
		} else if o != nil {
			return o, nil
		}
	} else if o, ok := r.objects.ConfigMap(r.pod.Namespace, name); ok {
		return o, nil
	}
	if isTrue(optional) {
		return &corev1.ConfigMap{}, nil
	}
	return nil, configError("configmap %q not found", name)
}

// secret returns a Secret of the pod's namespace. If it does not exist and is optional, the result is empty.
func (r resolver) secret(name string, optional *bool) (*corev1.Secret, error) {
	if revisions, ok := r.objects.(revisionObjects); ok {
		switch o, state, err := revisions.SecretFor(r.pod, name); {
		case err != nil:
			return nil, configError("%w", err)
		case state == revisionmeta.Erased && r.hasFiles:
			return nil, errKeepFiles
		case o != nil:
			return o, nil
		}
	} else if o, ok := r.objects.Secret(r.pod.Namespace, name); ok {
		return o, nil
	}
	if isTrue(optional) {
		return &corev1.Secret{}, nil
	}
	return nil, configError("secret %q not found", name)
}

// fieldRef resolves a fieldRef.
func (r resolver) fieldRef(path string) (string, error) {
	switch path {
	case "spec.nodeName":
		return r.host.NodeName, nil
	case "spec.serviceAccountName":
		return r.pod.Spec.ServiceAccountName, nil
	case "status.hostIP":
		return first(r.host.IPs), nil
	case "status.hostIPs":
		return strings.Join(r.host.IPs, ","), nil
	case "status.podIP":
		return first(r.ips), nil
	case "status.podIPs":
		return strings.Join(r.ips, ","), nil
	}
	value, err := fieldpath.ExtractFieldPathAsString(r.pod, path)
	if err != nil {
		return "", configError("fieldRef %s: %w", path, err)
	}
	return value, nil
}

// resourceField resolves a resourceFieldRef. For a limit that the container does not set it returns the pod's, else the node's
// allocatable amount.
func (r resolver) resourceField(c *corev1.Container, ref *corev1.ResourceFieldSelector) (string, error) {
	if ref.ContainerName != "" && ref.ContainerName != c.Name {
		c = containerNamed(r.pod, ref.ContainerName)
	}
	if c == nil {
		return "", configError("resourceFieldRef: container %q not found", ref.ContainerName)
	}
	limited := c.DeepCopy()
	limited.Resources.Limits = podspec.Limits(&r.pod.Spec, c)
	for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory, corev1.ResourceEphemeralStorage} {
		if q, ok := limited.Resources.Limits[name]; !ok || q.IsZero() {
			if q, ok := r.host.Allocatable[name]; ok {
				limited.Resources.Limits[name] = q
			}
		}
	}
	value, err := resource.ExtractContainerResourceValue(ref, limited)
	if err != nil {
		return "", configError("resourceFieldRef %s: %w", ref.Resource, err)
	}
	return value, nil
}

func containerNamed(pod *corev1.Pod, name string) *corev1.Container {
	for _, c := range slices.Concat(pod.Spec.Containers, pod.Spec.InitContainers) {
		if c.Name == name {
			return &c
		}
	}
	return nil
}

func isTrue(b *bool) bool { return b != nil && *b }

func first(list []string) string {
	if len(list) == 0 {
		return ""
	}
	return list[0]
}
