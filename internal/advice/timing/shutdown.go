package timing

import (
	"fmt"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/spec/priority"
)

// CutGracePeriods warns about the grace periods that are longer than the time that a pod gets when its host shuts down.
func CutGracePeriods(ds *appsv1.DaemonSet) []Warning {
	return ofVariants(&ds.Spec.Template, cutGracePeriodOf)
}

func cutGracePeriodOf(spec *corev1.PodSpec) []Warning {
	limit, alternative := priority.ShutdownGrace, ""
	if priority.IsCritical(spec) {
		limit = priority.ShutdownGraceCritical
		alternative = ". Without its priorityClassName, the pod gets up to " + format(priority.ShutdownGrace)
	}
	grace := ptr.Deref(spec.TerminationGracePeriodSeconds, corev1.DefaultTerminationGracePeriodSeconds)
	if grace <= int64(limit/time.Second) {
		return nil
	}
	return []Warning{{"spec.template.spec.terminationGracePeriodSeconds", fmt.Sprintf(
		"the grace period of %ds is cut to %s when the host shuts down. Let the daemon stop within %[2]s, and lower the grace period to that%s",
		grace, format(limit), alternative)}}
}
