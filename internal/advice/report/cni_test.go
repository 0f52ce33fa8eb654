package report

import (
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/advice/cnisetup"
)

func TestUnusedCNIPlugin(t *testing.T) {
	ds := &appsv1.DaemonSet{}
	ds.Spec.Template.Spec = corev1.PodSpec{
		Containers: []corev1.Container{{VolumeMounts: []corev1.VolumeMount{{Name: "cni"}}}},
		Volumes:    []corev1.Volume{{Name: "cni", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/etc/cni/net.d"}}}},
	}
	withRange := corev1.NodeSpec{PodCIDR: "10.244.0.0/24"}
	s := Build(Input{DaemonSets: []DaemonSet{{DaemonSet: ds}}, Nodes: []corev1.Node{
		{ObjectMeta: metav1.ObjectMeta{Name: "bridge"}, Spec: withRange},
		{ObjectMeta: metav1.ObjectMeta{Name: "no-range"}},
		{ObjectMeta: metav1.ObjectMeta{Name: "plugin", Annotations: map[string]string{cnisetup.AnnotationConf: "/etc/cni/net.d"}}, Spec: withRange},
	}})
	if !slices.ContainsFunc(s.Problems, func(p Problem) bool {
		return p.Reason == "CNIPluginUnused" && slices.Equal(p.Hosts, []string{"bridge"})
	}) {
		t.Errorf("%+v", s.Problems)
	}
}
