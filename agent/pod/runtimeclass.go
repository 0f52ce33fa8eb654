package pod

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/protocol/reasons"
)

// AnnotationClassRequired marks a pod that may not start without its RuntimeClass. Earlier releases ignored runtimeClassName, and their
// pods must still restart after an upgrade.
const AnnotationClassRequired = "picket.io/runtime-class-required"

// RequireRuntimeClass makes a new pod wait for its RuntimeClass, if it has one.
func RequireRuntimeClass(pod *corev1.Pod) {
	if ptr.Deref(pod.Spec.RuntimeClassName, "") != "" {
		metav1.SetMetaDataAnnotation(&pod.ObjectMeta, AnnotationClassRequired, "true")
	}
}

// RuntimeClasses is an optional interface of Objects. Without it no RuntimeClass exists.
type RuntimeClasses interface {
	// RuntimeHandler returns the handler of a RuntimeClass, and whether the class exists.
	RuntimeHandler(class string) (string, bool)
}

// runtimeHandler returns the handler of the pod's RuntimeClass; "" for containerd's default.
func (r resolver) runtimeHandler() (string, error) {
	class := ptr.Deref(r.pod.Spec.RuntimeClassName, "")
	if class == "" {
		return "", nil
	}
	if classes, ok := r.objects.(RuntimeClasses); ok {
		if handler, found := classes.RuntimeHandler(class); found {
			return handler, nil
		}
	}
	if r.pod.Annotations[AnnotationClassRequired] == "" {
		return "", nil
	}
	return "", configError("RuntimeClass %q not found: create it with a handler from containerd's configuration, or remove runtimeClassName", class)
}

// warnOfMissingClass reports a container that has got the default runtime although its pod has a class.
func (x *executor) warnOfMissingClass(pod *corev1.Pod, handler string) {
	if class := ptr.Deref(pod.Spec.RuntimeClassName, ""); class != "" && handler == "" && x.cfg.OnEvent != nil {
		x.cfg.OnEvent(pod, corev1.EventTypeWarning, reasons.RuntimeClassNotFound, fmt.Sprintf("RuntimeClass %q not found: this pod was created by an "+
			"earlier release and uses the default runtime, but a new pod will not start; create the class, or remove runtimeClassName", class))
	}
}
