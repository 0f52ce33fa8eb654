package specs

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/manifest"
)

// EnsureNamespace publishes a namespace if it does not exist: a built-in namespace, or a namespace that other objects use.
func (m *Manager) EnsureNamespace(name string) {
	if ns, ok := m.Cache.Get(objects.Resources[manifest.KindNamespace], "", name); ok && ns.GetDeletionTimestamp() == nil {
		return
	}
	m.PublishImplicitNamespace(name)
}

// PublishImplicitNamespace publishes a namespace that has no stored Namespace object.
func (m *Manager) PublishImplicitNamespace(name string) {
	ns := &corev1.Namespace{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Namespace"},
		ObjectMeta: metav1.ObjectMeta{
			Name: name, UID: daemonset.UID(manifest.KindNamespace, "", name, 0), CreationTimestamp: m.Node.Report.Created,
			Labels: map[string]string{corev1.LabelMetadataName: name},
		},
		Status: corev1.NamespaceStatus{Phase: corev1.NamespaceActive},
	}
	m.Cache.Set(objects.Resources[manifest.KindNamespace], ns)
}
