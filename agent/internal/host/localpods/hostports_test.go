package localpods

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/internal/model/state"
)

func TestWhoHoldsAHostPort(t *testing.T) {
	port80 := corev1.ContainerPort{HostPort: 80, ContainerPort: 80}
	podOf := func(daemonSet string, port corev1.ContainerPort) *corev1.Pod {
		owner := metav1.NewControllerRef(&metav1.ObjectMeta{Name: daemonSet}, appsv1.SchemeGroupVersion.WithKind("DaemonSet"))
		return &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: daemonSet + "-1", OwnerReferences: []metav1.OwnerReference{*owner}},
			Spec:       corev1.PodSpec{Containers: []corev1.Container{{Ports: []corev1.ContainerPort{port}}}},
		}
	}
	for _, c := range []struct {
		what                 string
		other                *corev1.Pod
		warm                 bool
		waitsFor, reservedBy string
		want                 string
	}{
		{what: "a pod of another DaemonSet", other: podOf("proxy", port80), want: "host port 80/TCP is taken by pod default/proxy-1"},
		{what: "a pod of the same DaemonSet", other: podOf("web", port80)},
		{what: "another protocol", other: podOf("proxy", corev1.ContainerPort{HostPort: 80, Protocol: corev1.ProtocolUDP})},
		{what: "a warm pod", other: podOf("proxy", port80), warm: true},
		{what: "a pod that waits too", other: podOf("proxy", port80), waitsFor: "host port 81/TCP"},
		{what: "another DaemonSet between pods", reservedBy: "proxy", want: "host port 80/TCP is reserved for the next pod of DaemonSet default/proxy"},
		{what: "the same DaemonSet between pods", reservedBy: "web"},
		{what: "a DaemonSet whose new pod has another port", reservedBy: "proxy", other: podOf("proxy", corev1.ContainerPort{HostPort: 81})},
	} {
		m := &Manager{Pods: &pods.Set{ByUID: pods.Index{}, ByOwner: pods.OwnerIndex{}}, specs: &specs.Manager{}}
		if c.other != nil {
			c.other.UID = "other"
			m.Pods.Add(&pods.Pod{Record: pods.Record{Pod: c.other, Warm: c.warm}, PortWait: pods.PortWait{Taken: c.waitsFor}})
		}
		if c.reservedBy != "" {
			d := &specs.Entry{Object: &appsv1.DaemonSet{}, Memory: state.Memory{Ports: []corev1.ContainerPort{port80}}}
			m.specs.Entries = map[types.NamespacedName]*specs.Entry{{Namespace: "default", Name: c.reservedBy}: d}
		}
		if got := m.takenPort(podOf("web", port80)); got != c.want {
			t.Errorf("%s: got %q, want %q", c.what, got, c.want)
		}
	}
}
