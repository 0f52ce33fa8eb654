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
	"github.com/picketd/picket/internal/protocol/anomaly"
	"github.com/picketd/picket/internal/spec/protect"
)

// Estimate is the expected duration of an update in which nothing fails, and no window or check delays a wave.
type Estimate struct {
	Soak  time.Duration // of all waves
	Turns int           // how many groups of hosts replace their pods one after another
	// Turn is the time of one such group. Unless IsMeasured, it has only the delays that the manifest shows.
	Turn       time.Duration
	IsMeasured bool
	Hold       bool // a wave also waits for a user
}

// newEstimate returns an Estimate with its Turn.
func newEstimate(ds *appsv1.DaemonSet, measured time.Duration) Estimate {
	least := availableAfter(ds, &ds.Spec.Template.Spec)
	return Estimate{Turn: max(measured, least), IsMeasured: measured >= max(least, 1)}
}

// OfUpdate returns the estimate for the number of hosts in each wave. measured is whyinfo.Rollout.Turn, or 0. ok is false without waves or
// hosts.
func OfUpdate(ds *appsv1.DaemonSet, hosts []int, measured time.Duration) (e Estimate, ok bool) {
	waves, remaining := daemonset.WavesOf(ds), 0
	for _, n := range hosts {
		remaining += n
	}
	if remaining == 0 || len(hosts) != len(waves) {
		return e, false
	}

	e = newEstimate(ds, measured)
	parallel := parallelStarts(ds, remaining)
	for i, n := range withCanaries(hosts, protect.CanaryCount(ds.Annotations)) {
		if n == 0 {
			e.Hold = e.Hold || i == 0 // only later waves are skipped
			continue
		}
		e.Turns += (n + parallel - 1) / parallel
		remaining -= n
		othersWait := remaining > 0
		isProtectedCanary := i == 0 && protect.IsOn(ds.Annotations)
		if othersWait || isProtectedCanary {
			e.Soak += soakOf(ds, waves[i])
		}
		e.Hold = e.Hold || (othersWait && waves[i].Hold)
	}
	return e, true
}

// soakOf returns the soak time of a wave, which a comparison that can hold the wave may prolong.
func soakOf(ds *appsv1.DaemonSet, w daemonset.Wave) time.Duration {
	if w.Soak == 0 || protect.AnomalyPolicy(ds.Annotations) != protect.AnomalyHold {
		return w.Soak
	}
	return max(w.Soak, anomaly.LeastTime)
}

// WithoutWaves returns the estimate for a DaemonSet that has no waves.
func WithoutWaves(ds *appsv1.DaemonSet, hosts int, measured time.Duration) Estimate {
	parallel := parallelStarts(ds, hosts)
	e := newEstimate(ds, measured)
	e.Turns = (hosts + parallel - 1) / parallel
	return e
}

// Total returns the duration without the wait for a user.
func (e Estimate) Total() time.Duration { return e.Soak + time.Duration(e.Turns)*e.Turn }

// String returns "an update takes about 3m8s (soak time 3m, pod replacements 4 x a measured 2.0s)". It is "" if no time is known.
func (e Estimate) String() string {
	hold := ""
	if e.Hold {
		hold = ", plus the wait for picket rollout promote"
	}

	switch {
	case e.IsMeasured:
		return fmt.Sprintf("an update takes about %s%s (soak time %s, pod replacements %d x a measured %s)",
			format(max(e.Total(), time.Second)), hold, format(e.Soak), e.Turns, formatTurn(e.Turn))
	case e.Total() > 0:
		return "an update takes more than " + format(e.Total()) + hold + " (no host has measured its pod replacement yet)"
	}
	return ""
}

// formatTurn keeps the tenths of a short turn, because they add up.
func formatTurn(d time.Duration) string {
	if d >= 10*time.Second {
		return format(d)
	}
	return fmt.Sprintf("%.1fs", d.Seconds())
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
