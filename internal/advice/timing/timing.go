// Package timing derives from a DaemonSet how long its updates take, and which of its probes and grace periods are too long.
package timing

import (
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/protect"
)

// replaceTime is the assumed time in which a host stops a pod and starts the next. A manifest does not show it.
const replaceTime = 30 * time.Second

// Estimate is the expected duration of an update in which nothing fails, and no window or check delays a wave.
type Estimate struct {
	Soak   time.Duration // of all waves
	Starts int           // how many groups of pods start one after another
	Start  time.Duration // until such a group is available
	Hold   bool          // a wave also waits for a user
}

// OfUpdate returns the estimate for the number of hosts in each wave. ok is false without waves or hosts.
func OfUpdate(ds *appsv1.DaemonSet, hosts []int) (e Estimate, ok bool) {
	waves, remaining := daemonset.WavesOf(ds), 0
	for _, n := range hosts {
		remaining += n
	}
	if remaining == 0 || len(hosts) != len(waves) {
		return e, false
	}
	e.Start = replaceTime + availableAfter(ds, &ds.Spec.Template.Spec)
	parallel := parallelStarts(ds, remaining)
	for i, n := range withCanaries(hosts, protect.CanaryCount(ds.Annotations)) {
		if n == 0 {
			e.Hold = e.Hold || i == 0 // only later waves are skipped
			continue
		}
		e.Starts += (n + parallel - 1) / parallel
		remaining -= n
		othersWait := remaining > 0
		isProtectedCanary := i == 0 && protect.IsOn(ds.Annotations)
		if othersWait || isProtectedCanary {
			e.Soak += waves[i].Soak
		}
		e.Hold = e.Hold || (othersWait && waves[i].Hold)
	}
	return e, true
}

// WithoutWaves returns the estimate for a DaemonSet that has no waves.
func WithoutWaves(ds *appsv1.DaemonSet, hosts int) Estimate {
	parallel := parallelStarts(ds, hosts)
	return Estimate{Starts: (hosts + parallel - 1) / parallel, Start: replaceTime + availableAfter(ds, &ds.Spec.Template.Spec)}
}

// Total returns the duration without the wait for a user.
func (e Estimate) Total() time.Duration { return e.Soak + time.Duration(e.Starts)*e.Start }

// String returns "an update takes about 5m (soak time 3m, pod starts 4 x an estimated 30s)".
func (e Estimate) String() string {
	text := "an update takes about " + format(e.Total())
	if e.Hold {
		text += ", plus the wait for picket rollout promote"
	}
	return fmt.Sprintf("%s (soak time %s, pod starts %d x an estimated %s)", text, format(e.Soak), e.Starts, format(e.Start))
}

// withCanaries moves the canaries that no door has chosen yet from the last waves to the first.
func withCanaries(hosts []int, canaries int) []int {
	hosts = slices.Clone(hosts)
	for i := len(hosts) - 1; i > 0 && hosts[0] < canaries; i-- {
		n := min(hosts[i], canaries-hosts[0])
		hosts[0], hosts[i] = hosts[0]+n, hosts[i]-n
	}
	return hosts
}

// parallelStarts returns how many of the hosts replace their pods at the same time.
func parallelStarts(ds *appsv1.DaemonSet, hosts int) int {
	r := ds.Spec.UpdateStrategy.RollingUpdate
	if r == nil {
		return 1
	}
	unavailable, _ := intstr.GetScaledValueFromIntOrPercent(r.MaxUnavailable, hosts, true) // 0 if it is not set
	surge, _ := intstr.GetScaledValueFromIntOrPercent(r.MaxSurge, hosts, true)
	return max(1, unavailable, surge)
}

// format returns "5m" instead of "5m0s". The result is a valid value of a flag or an annotation.
func format(d time.Duration) string {
	return strings.Replace(strings.Replace(d.Round(time.Second).String(), "m0s", "m", 1), "h0m", "h", 1)
}
