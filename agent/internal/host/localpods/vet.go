package localpods

import (
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/dockerlike"
)

// vetAnnotations resets the annotations that only an admin may set, on a pod that a user has annotated under an earlier release. They had
// no effect there, and an operator could set them. It must be called before the pod gets its worker.
func (m *Manager) vetAnnotations(h *pods.Pod) {
	if !h.Labelled || h.Vetted13 {
		return
	}
	vetted, trusted := h.Pod.DeepCopy(), m.annotationsOfTemplate(h.Pod)
	changed := dockerlike.Differing(vetted.Annotations, trusted)
	if h.Vetted {
		changed = slices.DeleteFunc(changed, func(key string) bool { return !slices.Contains(dockerlike.OfLevel13, key) })
	}
	if len(changed) == 0 {
		return
	}
	for _, key := range changed {
		delete(vetted.Annotations, key)
		if value, given := trusted[key]; given {
			metav1.SetMetaDataAnnotation(&vetted.ObjectMeta, key, value)
		}
	}
	h.Pod = vetted // it is not saved, so the next agent repeats the warning until the pod is replaced
	m.Pods.Publish(h)
	message := fmt.Sprintf("ignoring %s of pod %s, because an operator may have set it under an earlier release. A container that runs "+
		"keeps what it has. To replace the pod, run: picket delete pod %[2]s -n %s", strings.Join(changed, " and "), h.Pod.Name, h.Pod.Namespace)
	m.Log.Warn(message, "reason", reasons.AnnotationIgnored)
	m.Events.Record(events.ReferenceTo("v1", "Pod", h.Pod), corev1.EventTypeWarning, reasons.AnnotationIgnored, message)
}

// annotationsOfTemplate returns the annotations that an admin has given to a pod; nil if its template is unknown, or if it has none.
func (m *Manager) annotationsOfTemplate(p *corev1.Pod) map[string]string {
	d, isKnown := m.specs.Entries[pods.Owner(p)]
	if !isKnown || len(d.Revisions) == 0 {
		return nil
	}
	hash := p.Labels[appsv1.ControllerRevisionHashLabelKey]
	if pod.IsOfJob(p) {
		hash = specs.CurrentRevision(d.Revisions)
	}
	revision, err := specs.RevisionNamed(d.Revisions, hash)
	if err != nil {
		return nil
	}
	template, err := daemonset.Template(revision)
	if err != nil {
		return nil
	}
	return template.Annotations
}
