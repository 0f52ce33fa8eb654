package protect

import (
	"time"

	appsv1 "k8s.io/api/apps/v1"
)

// IsReplacement reports whether a protected DaemonSet has just been created in place of a deleted one, as by replace --force. All hosts get
// its first revision at once, so nothing waits for a canary.
func IsReplacement(ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision, now time.Time) bool {
	hasFirstRevision := len(history) == 1 && history[0].Revision == 1
	if !hasFirstRevision || !IsOn(ds.Annotations) || PlacementOf(ds.Annotations).New {
		return false
	}
	// Later, the update is that of a Secret which creates no revision, such as a certificate.
	return now.Before(ds.CreationTimestamp.Add(ProgressDeadline(ds.Annotations)))
}
