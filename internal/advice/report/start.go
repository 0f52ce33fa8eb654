package report

import (
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/protect"
)

// StartsWithoutTrial reports whether a DaemonSet has its first revision, which all hosts start at once. That is no update, so the hosts
// never fail it.
func StartsWithoutTrial(ds *appsv1.DaemonSet) bool {
	return ds.Generation == 1 && !protect.PlacementOf(ds.Annotations).New
}

// HasFailedToStart reports whether a pod has an error, or runs without becoming ready. It is false for a pod that may only be slow: one that
// pulls its image or initializes, and one whose probes have had little time because the deadline is short.
func HasFailedToStart(h whyinfo.Host, waited time.Duration) bool {
	switch h.Reason {
	case daemonset.CodeContainerCreating.String(), daemonset.CodePodInitializing.String():
		return false
	case reasons.NotReady, reasons.ReadinessProbe:
		return IsPodFailing(h) && waited >= protect.MinWatchTime
	}
	return IsPodFailing(h)
}

// StartTime is how long a starting pod may be unready before it counts as failing.
const StartTime = 15 * time.Second

// unreadyReasons are those of a pod that exists, has no error, and is not ready.
var unreadyReasons = []string{reasons.ContainerCreating, reasons.PodInitializing, reasons.NotReady, reasons.ReadinessProbe}

// MarkSlowStarts changes the state of a host from Updating to NotReady if its new pod has not been ready for StartTime. The host then has a
// problem, as it has with the same pod outside an update. A host itself reports Updating until its pod has an error or misses its deadline.
func MarkSlowStarts(why *whyinfo.Why, now time.Time) {
	for i := range why.Hosts {
		h := &why.Hosts[i]
		awaitsNewPod := h.State == reasons.Updating && h.Current && slices.Contains(unreadyReasons, h.Reason)
		if awaitsNewPod && h.Since != nil && now.Sub(h.Since.Time) >= StartTime {
			h.State = reasons.NotReady
		}
	}
}
