package cnisetup

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func mounting(readOnly bool, dirs ...string) *appsv1.DaemonSet {
	ds := &appsv1.DaemonSet{}
	pod := &ds.Spec.Template.Spec
	pod.NodeSelector, pod.InitContainers = map[string]string{"zone": "a"}, []corev1.Container{{}}
	for _, dir := range dirs {
		pod.Volumes = append(pod.Volumes, corev1.Volume{Name: dir, VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: dir}}})
		pod.InitContainers[0].VolumeMounts = append(pod.InitContainers[0].VolumeMounts, corev1.VolumeMount{Name: dir, ReadOnly: readOnly})
	}
	return ds
}

func TestOnlyWritersAreInstallers(t *testing.T) {
	for _, obj := range []any{mounting(true, "/etc/cni/net.d", "/opt/cni/bin"), mounting(false, "/etc", "/var/log"), &corev1.ConfigMap{}} {
		if i := Find(obj); i != nil {
			t.Errorf("%+v", i)
		}
	}
}

func TestWarnings(t *testing.T) {
	const settings = "set runtime.cniConf to /etc/cni/net.d, make sure that runtime.cniBin lists /opt/cni/bin, and restart picketd"
	host := func(zone, conf, bin, podCIDR string) []*corev1.Node {
		return []*corev1.Node{{Spec: corev1.NodeSpec{PodCIDR: podCIDR}, ObjectMeta: metav1.ObjectMeta{
			Name: "host-01", Labels: map[string]string{"zone": zone}, Annotations: map[string]string{AnnotationConf: conf, AnnotationBin: bin},
		}}}
	}
	for name, c := range map[string]struct {
		nodes       []*corev1.Node
		clusterCIDR bool
		want        []string
	}{
		"unknown fleet":     {nil, false, []string{"on each host, " + settings, "ClusterCIDR"}},
		"built-in bridge":   {host("a", "", "", "10.244.0.0/24"), false, []string{"on host-01, " + settings}},
		"other directory":   {host("a", "/etc/pods.conf", "/opt/cni/bin", ""), true, []string{settings}},
		"plugins elsewhere": {host("a", "/etc/cni/net.d", "/usr/lib/cni", ""), true, []string{settings}},
		"no ranges":         {host("a", "/etc/cni/net.d", "/opt/cni/bin", ""), false, []string{"ClusterCIDR"}},
		"directory":         {host("a", "/etc/cni/net.d/", "/usr/lib/cni:/opt/cni/bin/", "10.244.0.0/24"), false, nil},
		"file":              {host("a", "/etc/cni/net.d/10-flannel.conflist", "/opt/cni/bin", ""), true, nil},
		"runs elsewhere":    {host("b", "", "", ""), true, nil},
	} {
		got := Find(mounting(false, "/opt/cni/bin", "/etc/cni/net.d/")).Warnings(c.nodes, c.clusterCIDR)
		if len(got) != len(c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
			continue
		}
		for i, want := range c.want {
			if !strings.Contains(got[i], want) {
				t.Errorf("%s: %q lacks %q", name, got[i], want)
			}
		}
	}
}
