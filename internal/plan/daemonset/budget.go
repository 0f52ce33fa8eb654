package daemonset

import (
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/picketd/picket/internal/spec/protect"
)

// These annotations of a DaemonSet control its rolling updates, with those of package protect.
const (
	// AnnotationPaused, if "true", keeps an update from stopping healthy pods.
	AnnotationPaused = "picket.io/paused"
	// AnnotationUnreachable is Exclude (default) or Count: whether an update skips hosts that became unreachable before their turn.
	AnnotationUnreachable = "picket.io/unreachable"
	// AnnotationRestartOnPlacement on a pod template, if "false", keeps the pods that a revision changes only in nodeSelector, affinity or
	// tolerations.
	AnnotationRestartOnPlacement = "picket.io/restart-on-placement"
	// AnnotationConfig on a pod identifies the contents of its ConfigMaps and Secrets when the pod was created (View.Config).
	AnnotationConfig = "picket.io/config"
	// AnnotationRolledBack is written by an automatic rollback: the revision that failed, ">" and the one that replaced it.
	AnnotationRolledBack = "picket.io/rolled-back"
)

const defaultMaxRestarts = 5

// MaxRestarts returns how often a new pod may be disrupted before it has passed, and whether the DaemonSet sets that limit. Only a limit that
// is set applies before the pod is first available, and in a wave with Hold.
func MaxRestarts(ds *appsv1.DaemonSet) (limit int, set bool) {
	n, err := strconv.ParseUint(protect.Get(ds.Annotations, protect.MaxRestarts), 10, 31)
	if err != nil {
		return defaultMaxRestarts, false
	}
	return int(n), true
}

// progressDeadline returns how long a host's turn may take.
func progressDeadline(ds *appsv1.DaemonSet) time.Duration {
	return protect.ProgressDeadline(ds.Annotations)
}

func rollsBack(ds *appsv1.DaemonSet) bool { return protect.RollsBack(ds.Annotations) }

// CountsUnreachable reports whether unreachable hosts are never excluded from an update of the DaemonSet.
func CountsUnreachable(ds *appsv1.DaemonSet) bool {
	return strings.EqualFold(ds.Annotations[AnnotationUnreachable], "Count")
}

// RestartsOnConfig reports whether the contents of ConfigMaps and Secrets belong to the DaemonSet's revision.
func RestartsOnConfig(ds *appsv1.DaemonSet) bool {
	return strings.EqualFold(protect.Get(ds.Annotations, protect.RestartOnConfig), "true")
}

// Paused reports whether updates are paused. Only "true" pauses them.
func Paused(ds *appsv1.DaemonSet) bool {
	return strings.EqualFold(ds.Annotations[AnnotationPaused], "true")
}

// isOnDelete reports whether pods are replaced only when a user deletes them.
func isOnDelete(ds *appsv1.DaemonSet) bool {
	return ds.Spec.UpdateStrategy.Type == appsv1.OnDeleteDaemonSetStrategyType
}

// updateBudget returns maxUnavailable and maxSurge of a rolling update, scaled to the number of hosts on which the DaemonSet is placed and
// rounded up. If both are zero, maxUnavailable is 1, so that an update can make progress.
func updateBudget(ds *appsv1.DaemonSet, desired int) (maxUnavailable, maxSurge int) {
	if isOnDelete(ds) {
		return 0, 0
	}
	rolling := ds.Spec.UpdateStrategy.RollingUpdate
	if rolling != nil {
		maxUnavailable = scaledValue(rolling.MaxUnavailable, desired)
		maxSurge = scaledValue(rolling.MaxSurge, desired)
	}
	if desired > 0 && maxUnavailable == 0 && maxSurge == 0 {
		maxUnavailable = 1
	}
	return maxUnavailable, maxSurge
}

// scaledValue resolves an integer or a percentage, rounding up. It returns 0 for an absent or invalid value.
func scaledValue(n *intstr.IntOrString, of int) int {
	value, err := intstr.GetScaledValueFromIntOrPercent(n, of, true)
	if err != nil {
		return 0
	}
	return value
}

// usesSurge reports whether an update starts the new pod before it stops the old pod.
func usesSurge(ds *appsv1.DaemonSet) bool {
	_, maxSurge := updateBudget(ds, 1)
	return maxSurge > 0
}
