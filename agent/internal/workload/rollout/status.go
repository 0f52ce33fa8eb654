package rollout

import (
	"slices"

	"k8s.io/apimachinery/pkg/labels"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/network/endpoints"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// This file decides when this host's status is sent, and to which hosts.

// mustFlush reports whether a status must not be held back: this host is shutting down, or proxies send traffic to a pod that is not ready.
func (m *Manager) mustFlush(d *specs.Entry, s daemonset.Status) bool {
	if m.hosts.Status.GoingDown {
		return true
	}
	if !d.InvalidatesEndpoint(s) {
		return false
	}
	// Proxies send traffic only to a pod that a Service selects.
	podLabels := d.Object.Spec.Template.Labels
	h := m.localPods.Pods.ByUID[s.PodUID]
	if h != nil {
		podLabels = labels.Merge(podLabels, h.Pod.Labels) // with those of its Node
	}
	return endpoints.AnySelects(m.Cache, d.Object.Namespace, podLabels)
}

// MaxDirect is the largest fleet in which hosts acknowledge a new view directly. All hosts do so at the same time, and each needs a
// connection to each waiting host. In a larger fleet, relaying through neighbours is faster.
const MaxDirect = 10

// MaxDirectNext limits the next hosts that get a status directly, because each costs a TLS handshake. Neighbours relay it to the others.
const MaxDirectNext = 4

// DirectRecipients returns the hosts that get this host's status directly: the hosts whose turn is next and, when this host acknowledges a
// new view, the host where the DaemonSet was written, because users watch the update there.
func (m *Manager) DirectRecipients(d *specs.Entry, decision daemonset.Decision) []string {
	next := slices.Clip(decision.Next[:min(len(decision.Next), MaxDirectNext)])
	before, after := d.OwnStatus, decision.Status

	// Under the same view, only the next hosts wait for a status, and only for a status that can end their wait.
	if after.View == before.View {
		stillAwaitsTurn := after.WaitsForTurn() && before.Available
		holdsUpNext := after.Updating || stillAwaitsTurn
		if holdsUpNext && after.Stuck == before.Stuck {
			return nil
		}
		return next
	}

	// The status acknowledges a new view. That is urgent only if a host waits for its turn or for a wave.
	hasPendingWaves := len(d.Waves) > 0 && d.IsPending()
	if len(next) == 0 && !hasPendingWaves {
		return next
	}
	if len(m.hosts.Roster) > MaxDirect {
		return nil
	}
	return append(next, m.specs.OriginOf(d))
}
