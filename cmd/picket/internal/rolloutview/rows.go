package rolloutview

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/instant"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// phase is where a host is in an update. Rows appear in this order.
type phase int

const (
	phaseReady phase = iota
	phaseWatching
	phaseFailing
	phaseAnomalous
	phaseStarting
	phaseStopping
	phasePreparing
	phaseAway
	phaseWaiting
)

// phaseTexts has the text of each phase that needs no details.
var phaseTexts = map[phase]string{
	phaseReady:     "ready",
	phaseWatching:  "watching",
	phaseStarting:  "starting the new pod",
	phaseStopping:  "stopping the old pod",
	phasePreparing: "preparing the new pod",
	phaseWaiting:   "waiting",
}

// isBusy reports whether the host leaves the phase by itself.
func (p phase) isBusy() bool {
	return slices.Contains([]phase{phaseWatching, phaseStarting, phaseStopping, phasePreparing}, p)
}

// row describes the hosts that are in the same phase.
type row struct {
	phase phase
	hosts []string
	wave  string // such as "canary"; "" if it says nothing
	text  string
	// since is when the phase began, and until is when it ends. Both are zero if they are unknown.
	since, until time.Time
	turn         time.Duration // how long the host has needed for its new pod; 0 if that is unknown
}

// rows returns a row for each host on which the DaemonSet is placed.
func (u Update) rows(now time.Time) (rows []row) {
	waves := waveLabels(u.Why.Waves)
	byWave := func(a, b whyinfo.Host) int { return cmp.Compare(a.Wave, b.Wave) }
	for _, h := range slices.SortedStableFunc(slices.Values(u.Why.Hosts), byWave) {
		if !h.Placed {
			continue
		}
		r := row{phase: phaseOf(h, now), hosts: []string{h.Host}, wave: waves[h.Wave]}
		r.text = cmp.Or(phaseTexts[r.phase], troubleOf(h))
		if h.Since != nil && r.phase != phasePreparing { // the time is that of the old pod
			r.since = h.Since.Time
		}
		if h.Until != nil {
			r.until = h.Until.Time
		}
		hadRevision := r.since.Before(u.Change.Time.Truncate(time.Second)) // as in a return to an earlier revision
		if h.Current && !hadRevision {
			r.turn = time.Duration(h.TurnSeconds * float64(time.Second))
		}
		rows = append(rows, r)
	}

	slices.SortStableFunc(rows, func(a, b row) int { return cmp.Compare(a.phase, b.phase) })
	return rows
}

// waveLabels returns the label of each wave, by its number. Later waves have one only if there are several.
func waveLabels(waves []whyinfo.Wave) map[int]string {
	labels := map[int]string{}
	if len(waves) == 0 {
		return labels
	}

	labels[1] = "canary"
	if len(whyinfo.WithHosts(waves)) <= 2 {
		return labels
	}
	for i := 1; i < len(waves); i++ {
		if waves[i].Hosts > 0 {
			labels[i+1] = fmt.Sprint("wave ", len(labels)+1)
		}
	}
	return labels
}

func phaseOf(h whyinfo.Host, now time.Time) phase {
	cannotStart := h.Reason == reasons.Aside || h.Reason == reasons.SurgePodFails
	isBetweenCrashes := h.Disruptions > 0 && h.State != reasons.Available
	hasFailed := h.State == reasons.Failed || h.Reason == reasons.Unstable
	podFails := report.HasError(h, now) || isBetweenCrashes || hasFailed
	newPodFails := h.Current && podFails

	switch {
	case h.State == reasons.Silent, h.State == reasons.Rebooting:
		return phaseAway
	case cannotStart, newPodFails:
		return phaseFailing
	case h.Reason == reasons.Anomaly:
		return phaseAnomalous
	case h.Reason == reasons.Terminating, h.Reason == reasons.Replacing:
		return phaseStopping
	case h.Current && (h.Reason == reasons.Soaking || h.Reason == reasons.Comparing):
		return phaseWatching
	case h.Current && h.State == reasons.Available:
		return phaseReady
	case h.Current, h.Reason == reasons.Surging, h.Reason == reasons.NoPod:
		return phaseStarting
	case h.Reason == reasons.Preparing:
		return phasePreparing
	}
	return phaseWaiting
}

// troubleOf returns a short text for a host in trouble. The command prints the whole cause above the rows.
func troubleOf(h whyinfo.Host) string {
	switch {
	case h.State == reasons.Silent:
		return "unreachable"
	case h.State == reasons.Rebooting:
		return "rebooting"
	case h.Reason == reasons.Anomaly:
		return "an anomaly holds the update"
	case h.Reason == reasons.Aside:
		return "cannot create the new pod"
	case h.Reason == reasons.ReadinessProbe:
		return "the new pod is not ready"
	}
	return "the new pod fails"
}

// mergeRows combines the matching rows that have the same phase, wave and text. Waiting hosts are combined across waves.
func mergeRows(rows []row, matches func(row) bool) (merged []row) {
	for _, r := range rows {
		if r.phase == phaseWaiting {
			r.wave = ""
		}
		i := slices.IndexFunc(merged, func(m row) bool { return m.phase == r.phase && m.wave == r.wave && m.text == r.text })
		if i < 0 || !matches(r) {
			merged = append(merged, r)
			continue
		}

		m := &merged[i]
		m.hosts = append(m.hosts, r.hosts...)
		m.since = instant.Sooner(m.since, r.since)
		m.until = instant.Max(m.until, r.until)
		m.turn = 0
	}
	return merged
}

// readyText returns "ready in 3s", or "ready" without a measurement.
func (r row) readyText() string {
	if r.turn == 0 {
		return phaseTexts[phaseReady]
	}
	return phaseTexts[phaseReady] + " in " + formatTook(r.turn)
}
