package rollout

import (
	"errors"
	"fmt"
	"reflect"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// This file saves the planner's memory, which must outlast the agent.

func (m *Manager) saveMemory(name types.NamespacedName, d *specs.Entry, memory state.Memory) error {
	if reflect.DeepEqual(memory, d.Memory) && !d.MemoryUnsaved {
		return nil
	}
	kept := &memory
	if reflect.DeepEqual(memory, state.Memory{}) {
		kept = nil // deletes the record
	}
	if err := m.State.SaveMemory(name.String(), kept); err != nil {
		return fmt.Errorf("cannot save the rollout state: %w", err)
	}
	d.Memory, d.MemoryUnsaved = memory, false
	return nil
}

// setAcknowledged keeps the views that the decision acknowledges. The planner needs them to establish that each peer knows this host.
func (m *Manager) setAcknowledged(d *specs.Entry, decision daemonset.Decision, now time.Time) {
	d.Acknowledged = decision.Said

	// A plan that has not applied the update rule keeps the old entry. It has not dealt with a lost disk, so the next plan must do that.
	if decision.Said.Entry == m.hosts.Roster[m.Node.Name].Number {
		d.OtherBumps = m.otherBumps
	}
	if decision.Status.View != d.OwnStatus.View {
		d.ScheduleConfirmation(now)
	}
}

// saveAcknowledged saves which views this host has acknowledged, after it has done so, and the host ports of the DaemonSet. Without them,
// a restarted agent would not recognize the last view of a host that has died since, and might give the ports to another DaemonSet.
func (m *Manager) saveAcknowledged(name types.NamespacedName, d *specs.Entry, placed bool) {
	memory := d.Memory
	memory.Said, memory.Ports = d.Acknowledged, m.localPods.PortsOf(name, placed)
	memory.HeldPorts = pods.RememberPorts(memory.HeldPorts, memory.Ports)
	if err := m.saveMemory(name, d, memory); err != nil {
		m.Log.Error("cannot save the state of the rollout", "daemonset", name, "error", err)
	}
}

// retryDisk clears a failed start as soon as the planner's memory and the pod records can be saved again.
func (m *Manager) retryDisk(name types.NamespacedName, d *specs.Entry, now time.Time) {
	if d.Failed.Reason == "" {
		return
	}
	if now.Before(d.Failed.Retry) {
		d.WakeUpBy(d.Failed.Retry)
		return
	}
	d.MemoryUnsaved = true // write it although it has not changed
	err := m.saveMemory(name, d, d.Memory)
	for _, h := range m.localPods.Pods.ByOwner.Of(name) {
		err = errors.Join(err, m.localPods.Pods.Records.Save(h.Record, true))
	}
	if err != nil {
		d.Failed.Retry = now.Add(specs.RetryStartAfter)
		d.WakeUpBy(d.Failed.Retry)
		return
	}
	d.Failed = specs.FailedStart{}
}
