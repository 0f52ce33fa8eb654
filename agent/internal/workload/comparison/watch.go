package comparison

import (
	"context"
	"maps"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/internal/protocol/anomaly"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// watch follows the successive pods of one DaemonSet.
type watch struct {
	state.Comparison
	name              types.NamespacedName
	current, previous *meter // nil if there was no such pod since the agent started
	unsaved           bool
}

// Measure measures all pods once, and compares those that soak. One goroutine calls it every anomaly.Interval, and after a signal on Wake.
func (m *Manager) Measure(ctx context.Context) {
	m.mu.Lock()
	subjects := maps.Clone(m.subjects)
	m.mu.Unlock()
	for name, w := range m.watches {
		if subjects[name].owner.UID != w.Owner {
			m.forget(w)
		}
	}
	for name, s := range subjects {
		if m.watches[name] == nil {
			m.watches[name] = m.load(name, s.owner.UID)
		}
		w := m.watches[name]
		m.advance(ctx, w, s)
		m.publish(ctx, w)
	}
}

// Close ends all measurements. Call it after the last call of Measure.
func (m *Manager) Close() error {
	for _, w := range m.watches {
		w.current.close()
	}
	return nil
}

func (m *Manager) load(name types.NamespacedName, owner types.UID) *watch {
	saved, err := m.State.LoadComparison(name.String())
	if err != nil {
		m.Log.Warn("cannot read the saved comparison of a pod", "daemonset", name, "error", err)
	}
	if err != nil || saved.Owner != owner {
		saved = state.Comparison{Owner: owner}
	}
	return &watch{name: name, Comparison: saved}
}

func (m *Manager) forget(w *watch) {
	w.current.close()
	delete(m.watches, w.name)
	m.mu.Lock()
	delete(m.results, w.name)
	m.mu.Unlock()
	if w.Pod == "" && w.Ran == nil {
		return // nothing was saved
	}
	if err := m.State.DeleteComparison(w.name.String()); err != nil {
		m.Log.Warn("cannot delete the saved comparison of a pod", "daemonset", w.name, "error", err)
	}
}

// advance takes one step of a watch.
func (m *Manager) advance(ctx context.Context, w *watch, s subject) {
	w.rememberRevisions(s)
	if w.current != nil && w.current.subject.pod != s.pod {
		w.current.close()
		w.previous, w.current = w.current, nil
	}
	if s.pod == "" {
		return
	}
	if w.current == nil {
		w.current = &meter{env: m.Env, podLogs: m.localPods.Pods.Config.PodLogs, since: m.Now()}
	}
	if w.current.subject == s && m.Now().Sub(w.current.measured) < anomaly.Interval/2 {
		return // another pod has caused this call
	}
	w.current.measure(ctx, s)
	switch s.phase {
	case phaseCompared:
		// A relabeled pod is not new, so it begins no comparison.
		if w.Pod != s.pod && !s.kept {
			w.begin(ctx, s.pod, m.Now())
		}
		if w.Pod == s.pod {
			m.compare(ctx, w, s)
		}
	case phasePassed:
		if w.Unproven {
			w.Unproven, w.unsaved = false, true
		}
		w.previous = nil
	case phaseWaiting:
	}
}

// begin chooses the baseline for a new pod. A correction of a change is compared with the pod before that change.
func (w *watch) begin(ctx context.Context, pod types.UID, now time.Time) {
	old := w.previous
	switch {
	case w.Unproven: // the old pod has not passed its wave, so its baseline remains
	case old == nil:
		w.Old, w.OldRevision, w.NoBaseline = anomaly.Activity{}, "", "picketd has observed no old pod on this host"
	case !old.subject.works:
		w.Old, w.OldRevision, w.NoBaseline = anomaly.Activity{}, "", "the old pod was down"
	case w.hasBetterBaseline(old, now): // the last baseline remains
	default:
		w.Old, w.OldRevision, w.NoBaseline = old.conclude(ctx), old.subject.revision, ""
	}
	if !w.Unproven {
		w.Began = w.current.created()
	}
	w.Pod, w.Unproven = pod, true
	w.Started, w.Result = time.Time{}, anomaly.Result{}
	w.previous = nil
	w.unsaved = true
}

// hasBetterBaseline reports whether an undo has just restored the revision of the last baseline.
func (w *watch) hasBetterBaseline(old *meter, now time.Time) bool {
	const validFor = time.Hour
	if old.subject.revision != w.OldRevision {
		return false
	}
	ranBriefly := old.Traffic.Span() < w.Old.Traffic.Span()/2
	isBaselineRecent := now.Sub(w.Began) < validFor
	return ranBriefly && isBaselineRecent
}

// compare updates the result of a pod that has been available.
func (m *Manager) compare(ctx context.Context, w *watch, s subject) {
	now := m.Now()
	if w.Started.IsZero() && !s.available {
		return
	}
	if w.Started.IsZero() || w.Started.After(now) { // or the clock was set back
		w.Started, w.unsaved = now, true
	}
	w.current.readLogs(ctx, now)
	neighbors, err := m.troubledNeighbors(ctx, w.name, w.Began, w.Result.FailingNeighbors)
	if err != nil {
		return // the agent is stopping
	}
	isReturn, err := m.isReturn(ctx, w, s.revision)
	if err != nil {
		return // the agent is stopping
	}
	r := anomaly.Compare(anomaly.Input{
		Old: w.Old, New: w.current.Activity, NoBaseline: w.NoBaseline,
		Began: w.Began, Started: w.Started, Observed: w.current.since, Soak: s.soak, Neighbors: neighbors,
		IsReturn: isReturn, Pressure: s.pressure,
	}, now).Sustaining(w.Result)
	was, is := w.Result.State(), r.State()
	isFromEarlierAgent := w.Result.At.Before(w.current.since)
	if isFromEarlierAgent && was == anomaly.Anomalous && is == anomaly.Pending {
		return // a restarted agent cannot tell yet whether the anomaly has ended
	}
	beginsToWarn := len(r.Findings()) > 0 && len(w.Result.Findings()) == 0
	beginsToHold := is == anomaly.Anomalous && was != is
	w.Result = r
	if was != is || beginsToWarn {
		w.unsaved = true
	}
	if beginsToWarn || beginsToHold {
		text := "pod " + s.podName + " has an anomaly: " + strings.Join(r.Findings(), "; ")
		m.Log.Warn(text, "daemonset", w.name)
		m.Events.Record(s.owner, corev1.EventTypeWarning, reasons.Anomaly, text)
	}
}

// publish saves a watch, and lets the loop plan again if its fact has changed. The next call retries a failed save.
func (m *Manager) publish(ctx context.Context, w *watch) {
	if w.unsaved {
		err := m.State.SaveComparison(w.name.String(), w.Comparison)
		w.unsaved = err != nil
		if err != nil {
			m.Log.Error("cannot save the comparison of a pod", "daemonset", w.name, "error", err)
		}
	}
	m.mu.Lock()
	before, after := m.results[w.name], result{pod: w.Pod, loaded: true, unproven: w.Unproven, Result: w.Result}
	m.results[w.name] = after
	m.mu.Unlock()
	if before.loaded && before.plansLike(after, m.Now()) {
		return
	}
	_ = m.Do(ctx, func() error { // fails only when the agent stops
		if d, ok := m.specs.Entries[w.name]; ok {
			d.MarkDirty()
		}
		return nil
	})
}
