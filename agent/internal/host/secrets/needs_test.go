package secrets

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/host/localpods"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/pods"
)

func TestWhenAHostNeedsASecret(t *testing.T) {
	meta := metav1.ObjectMeta{Namespace: "default", Name: "web"}
	spec := corev1.PodSpec{Volumes: []corev1.Volume{{VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "key"}}}}}
	here := &appsv1.DaemonSet{ObjectMeta: meta, Spec: appsv1.DaemonSetSpec{Template: corev1.PodTemplateSpec{Spec: spec}}}
	elsewhere := here.DeepCopy()
	elsewhere.Spec.Template.Spec.NodeSelector = map[string]string{"role": "other"}
	pod := &corev1.Pod{ObjectMeta: meta, Spec: spec}
	for _, c := range []struct {
		what  string
		entry specs.Entry
		pods  pods.Index
		want  bool
	}{
		{what: "a DaemonSet on this host", entry: specs.Entry{Object: here}, want: true},
		{what: "a DaemonSet on other hosts", entry: specs.Entry{Object: elsewhere}},
		{what: "a Job that may run here", entry: specs.Entry{Object: here, Job: &specs.Job{MayRunHere: true}}, want: true},
		{what: "a Job that has run here", entry: specs.Entry{Object: here, Job: &specs.Job{}}},
		{what: "a pod", pods: pods.Index{"1": {Record: pods.Record{Pod: pod}}}, want: true},
		{what: "a retired pod", pods: pods.Index{"1": {Record: pods.Record{Pod: pod, Retired: true}}}},
	} {
		m := &Manager{
			Env:       &core.Env{Fleet: &fleet.Connection{}, Cache: api.NewCache(func() uint64 { return 1 }), Node: &nodes.Node{Current: &corev1.Node{}}},
			specs:     &specs.Manager{Entries: map[types.NamespacedName]*specs.Entry{{Namespace: "default", Name: "web"}: &c.entry}},
			localPods: &localpods.Manager{Pods: &pods.Set{ByUID: c.pods}},
		}
		if _, got := m.findNeeds()["Secret/default/key"]; got != c.want {
			t.Errorf("%s: got %t, want %t", c.what, got, c.want)
		}
	}
}
