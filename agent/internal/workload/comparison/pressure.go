package comparison

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/anomaly"
)

// This file records whether each pressure condition of the host began before or after the first pod of a new version. All of it runs in the
// loop. The record is a part of the planner's memory, so it is saved before that pod exists and can fill the disk.

// ObservePressure takes a measurement of the host's resources, and lets the loop plan the DaemonSets that may depend on it.
func (m *Manager) ObservePressure(sample nodes.PressureSample) {
	hasChanged := sample.Levels != m.pressure.Levels
	m.pressure = sample

	for _, d := range m.specs.Entries {
		isSoaking := d.OwnStatus.Code == daemonset.CodeSoaking
		if d.Memory.Pressure.IsOpen() && (hasChanged || isSoaking) {
			d.MarkDirty()
		}
	}
}

// PressureOf returns the planner's fact about the host's resources.
func (m *Manager) PressureOf(d *specs.Entry) anomaly.Pressure {
	w := m.currentPressureWatch(d)
	return anomaly.Pressure{IsWatched: w.IsOpen(), HasBegun: len(w.NewConditions()) > 0, Measured: m.pressure.At}
}

// NextPressureWatch returns the record to save before the actions of a plan are executed. A pod that replaces a pod of the same version,
// as after an eviction, continues the watch.
func (m *Manager) NextPressureWatch(d *specs.Entry, actions []daemonset.Action) state.PressureWatch {
	if !m.watchesPressure(d) {
		return state.PressureWatch{}
	}
	w := m.currentPressureWatch(d)
	revision := specs.CurrentRevision(d.Revisions)
	createsPod := slices.ContainsFunc(actions, func(a daemonset.Action) bool { return a.Kind == daemonset.Create && a.Revision == revision })
	if !createsPod {
		return w
	}

	config := d.RestartConfig()
	if w.Revision == revision && w.Config == config {
		return w
	}
	return state.PressureWatch{Revision: revision, Config: config, Origins: initialOrigins(w.Origins, m.pressure)}
}

func (m *Manager) watchesPressure(d *specs.Entry) bool { return m.isCompared(d) && !m.isWaveOver(d) }

// currentPressureWatch returns the saved record, updated with the last measurement.
func (m *Manager) currentPressureWatch(d *specs.Entry) state.PressureWatch {
	w := d.Memory.Pressure
	if !w.IsOpen() || !m.watchesPressure(d) {
		return state.PressureWatch{}
	}
	if !m.pressure.At.IsZero() {
		w.Origins = nextOrigins(w.Origins, m.pressure)
	}
	return w
}

type origins = map[corev1.NodeConditionType]state.PressureOrigin

// initialOrigins returns the conditions that a new version finds. previous belongs to the version before it, if that has not passed its
// wave. Without a measurement, the host may have any condition.
func initialOrigins(previous origins, sample nodes.PressureSample) origins {
	found := origins{}
	for p, level := range sample.Levels {
		condition := nodes.PressureNames[p].Condition
		switch {
		case previous[condition] == state.OriginNew, previous[condition] == state.OriginPrevious:
			found[condition] = state.OriginPrevious
		case level != nodes.Sufficient, sample.At.IsZero():
			found[condition] = state.OriginHost
		}
	}
	return found
}

// nextOrigins applies a measurement. A condition outlasts its shortage. The pressure of the previous version ends with the shortage,
// so that a correction is held if it uses up the resource again in that time.
func nextOrigins(last origins, sample nodes.PressureSample) origins {
	next := origins{}
	maps.Copy(next, last)
	for p, level := range sample.Levels {
		condition := nodes.PressureNames[p].Condition
		origin, isKnown := last[condition]
		switch {
		case level == nodes.Sufficient, level == nodes.Recovering && origin == state.OriginPrevious:
			delete(next, condition)
		case level == nodes.Short && !isKnown:
			next[condition] = state.OriginNew
		}
	}
	return next
}
