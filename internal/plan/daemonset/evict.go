package daemonset

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// evictions is the effect of NoExecute taints that are tolerated for a limited time.
type evictions struct {
	timers map[string]Eviction // the caller must save them; nil when there are none
	reason cause               // why the pod is evicted; zero if it may run
	next   time.Time           // when the next timer expires; zero if none is running
}

// runEvictionTimers updates the timers. As in Kubernetes' taint manager, a timer starts when its taint is first seen, the first matching
// toleration sets the limit, and the earliest end counts. A timer stays expired until its taint is removed or is tolerated without limit.
// No timer starts if the DaemonSet is not placed on the host.
func runEvictionTimers(placed bool, taints []corev1.Taint, tolerations []corev1.Toleration, before map[string]Eviction, now time.Time) evictions {
	var out evictions
	for i := range taints {
		taint := &taints[i]
		limit, limited := toleratedFor(taint, tolerations)
		if !limited {
			continue
		}
		key := taint.ToString()
		timer, known := before[key]
		if !known && !placed {
			continue
		}
		if !known || timer.Since.After(now) { // the clock was set back: an hour's jump must not add an hour
			timer.Since = now
		}
		end := timer.Since.Add(limit)
		if now.Before(end) && !timer.Evicted {
			out.next = earliest(out.next, end)
		} else {
			timer.Evicted = true
			if out.reason.code == CodeNone {
				out.reason = cause{code: CodeEvicted, detail: key, localDetail: limit.String()}
			}
		}
		if out.timers == nil {
			out.timers = map[string]Eviction{}
		}
		out.timers[key] = timer
	}
	return out
}

// toleratedFor returns how long a NoExecute taint is tolerated. limited is false if it is tolerated forever or not at all.
func toleratedFor(taint *corev1.Taint, tolerations []corev1.Toleration) (limit time.Duration, limited bool) {
	if taint.Effect != corev1.TaintEffectNoExecute {
		return 0, false
	}
	used := slices.IndexFunc(tolerations, func(t corev1.Toleration) bool { return t.ToleratesTaint(discardLogger, taint, true) })
	if used < 0 || tolerations[used].TolerationSeconds == nil {
		return 0, false
	}
	return toDuration(*tolerations[used].TolerationSeconds), true
}

// maxSeconds is the longest time.Duration in seconds.
const maxSeconds = int64(1<<63-1) / int64(time.Second)

// toDuration converts seconds from a manifest, clamped to the range from 0 to the maximum Duration.
func toDuration(n int64) time.Duration {
	return time.Duration(min(max(n, 0), maxSeconds)) * time.Second
}

// earliest returns the earlier of two times; zero means never.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() {
		return b
	}
	if !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
