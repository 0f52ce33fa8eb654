package main

import (
	"encoding/json"
	"log"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/containerd/containerd/v2/pkg/cap"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/podspec"
)

// podCase is a DaemonSet of a manifest or chart.
type podCase struct {
	name      string
	daemonSet *appsv1.DaemonSet
	others    []manifest.Object // of the same manifest
	mustStart bool
}

func casesOf(source string, text []byte, mustStart bool) (cases []podCase) {
	file, err := manifest.Decode(source, text)
	if err != nil {
		log.Printf("not compared, because picket rejects it: %.300v", err)
		return nil
	}
	for _, object := range file.Objects {
		if ds, ok := object.(*appsv1.DaemonSet); ok {
			cases = append(cases, podCase{source + "/" + ds.Name, ds, file.Objects, mustStart})
		}
	}
	return cases
}

// harmless returns the DaemonSet for one host, with inspect as every program. It leaves out what depends on the real programs.
func (c podCase) harmless(host *machine, namespace string) (*appsv1.DaemonSet, error) {
	ds := &appsv1.DaemonSet{TypeMeta: c.daemonSet.TypeMeta, ObjectMeta: metav1.ObjectMeta{Name: "inspect"}}
	ds.Spec.Selector, ds.Spec.Template = c.daemonSet.Spec.Selector, *c.daemonSet.Spec.Template.DeepCopy()
	spec := &ds.Spec.Template.Spec
	spec.NodeSelector, spec.Affinity, spec.RuntimeClassName = map[string]string{corev1.LabelHostname: host.name}, nil, nil
	spec.TerminationGracePeriodSeconds = new(int64(1))
	if !strings.HasPrefix(spec.PriorityClassName, "system-") {
		spec.PriorityClassName = ""
	}
	ofHost := map[string]bool{}
	for _, v := range spec.Volumes {
		ofHost[v.Name] = v.HostPath != nil
		if v.HostPath != nil {
			if err := provideHostPath(host, v.HostPath, "/var/lib/paths/"+namespace); err != nil {
				return nil, err
			}
		}
	}
	for mode, list := range map[string][]corev1.Container{"exit": spec.InitContainers, "stay": spec.Containers} {
		for i := range list {
			c := &list[i]
			c.Image, c.ImagePullPolicy, c.Command, c.Args = probeImage, corev1.PullNever, nil, []string{mode}
			c.StartupProbe, c.LivenessProbe, c.ReadinessProbe, c.Lifecycle = nil, nil, nil, nil
			if c.RestartPolicy != nil {
				c.Args[0] = "stay"
			}
			adaptSecurity(c.SecurityContext)
			for _, m := range c.VolumeMounts {
				if !ofHost[m.Name] {
					c.Args = append(c.Args, m.MountPath)
				}
			}
		}
	}
	return ds, nil
}

// adaptSecurity replaces a seccomp profile that the real program would install, and drops the capabilities that this machine cannot grant.
func adaptSecurity(sc *corev1.SecurityContext) {
	if sc == nil {
		return
	}
	if p := sc.SeccompProfile; p != nil && p.Type == corev1.SeccompProfileTypeLocalhost {
		*p = corev1.SeccompProfile{Type: corev1.SeccompProfileTypeRuntimeDefault}
	}
	if have, err := cap.Current(); err == nil && sc.Capabilities != nil {
		sc.Capabilities.Add = slices.DeleteFunc(sc.Capabilities.Add, func(c corev1.Capability) bool {
			return slices.Contains(cap.Known(), "CAP_"+string(c)) && !slices.Contains(have, "CAP_"+string(c))
		})
	}
}

// privateDevices is a machine's copy of /dev, in which a runtime may create mount points.
const privateDevices = "/run/dev"

// provideHostPath moves a host path below dir if the machine lacks it, or if pods could change it. A required path is created there.
func provideHostPath(host *machine, source *corev1.HostPathVolumeSource, dir string) error {
	path := filepath.Clean(source.Path)
	if path == "/dev" {
		source.Path = privateDevices
		return nil
	}
	_, missing := os.Stat(path)
	if missing == nil && !regexp.MustCompile(`^/(dev|run|var|etc/cni)\b`).MatchString(path) {
		return nil
	}
	source.Path = dir + path
	switch ptr.Deref(source.Type, "") {
	case corev1.HostPathDirectory:
		return os.MkdirAll(host.dir+source.Path, 0o755)
	case corev1.HostPathFile, corev1.HostPathSocket, corev1.HostPathCharDev, corev1.HostPathBlockDev:
		source.Type = new(corev1.HostPathFile)
		return host.write(source.Path, "")
	}
	return os.MkdirAll(filepath.Dir(host.dir+source.Path), 0o755)
}

var keyField = regexp.MustCompile(`"(?:key|subPath)":"([-.\w]+)"`)

// manifestFor returns the harmless DaemonSet with the objects that it uses. Those that its manifest lacks get every key that it mentions.
func (c podCase) manifestFor(host *machine, namespace string) (string, error) {
	ds, err := c.harmless(host, namespace)
	if err != nil {
		return "", err
	}
	text, err := json.Marshal(ds)
	if err != nil {
		return "", err
	}
	data := map[string]string{}
	for _, match := range keyField.FindAllSubmatch(text, -1) {
		data[string(match[1])] = "dGV4dA==" // valid in a ConfigMap and in a Secret
	}
	object := func(kind, name string) map[string]any {
		return map[string]any{"apiVersion": "v1", "kind": kind, "metadata": map[string]string{"name": name}}
	}
	items, spec := []any{object(manifest.KindNamespace, namespace)}, &ds.Spec.Template.Spec
	for _, ref := range podspec.Objects("", spec) {
		i := slices.IndexFunc(c.others, func(o manifest.Object) bool { return manifest.RefOf(o).Kind == ref.Kind && o.GetName() == ref.Name })
		switch made := object(ref.Kind, ref.Name); {
		case ref.Name == podspec.DefaultAccount || ref.Name == "kube-root-ca.crt":
		case i >= 0:
			o := c.others[i].DeepCopyObject().(manifest.Object)
			o.SetNamespace(namespace)
			o.SetAnnotations(nil)
			items = append(items, o)
		case ref.Kind == manifest.KindServiceAccount:
			items = append(items, made)
		case slices.Contains(podspec.RequiredConfigs("", spec), ref):
			made["data"] = data
			items = append(items, made)
		}
	}
	text, err = json.Marshal(map[string]any{"apiVersion": "v1", "kind": "List", "items": append(items, ds)})
	return string(text), err
}
