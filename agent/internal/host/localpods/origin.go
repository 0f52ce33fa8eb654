package localpods

import (
	"fmt"
	"maps"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/podspec"
)

// This file compares what pods took from the Node when they were created (daemonset.Origin) with the present Node, and publishes it.

const (
	// nodeTimeout is how long a new pod waits for labels that were set while this host was down, and nodeInterval how often it checks.
	nodeTimeout  = 3 * time.Second
	nodeInterval = 100 * time.Millisecond
)

// AwaitNode returns until when a DaemonSet without a pod waits for this host's first sync. A pod would keep an outdated Origin.
func (m *Manager) AwaitNode(name types.NamespacedName, d *specs.Entry, now time.Time) (until time.Time) {
	if _, varies := d.OriginFor(specs.CurrentRevision(d.Revisions), m.Node.Current); !varies || now.Sub(d.ChangedAt) >= nodeTimeout ||
		len(m.hosts.Roster) < 2 || m.Fleet.CatchUp.Has(cluster.InitialSync) || m.Pods.ByOwner.HasAny(name) {
		return until
	}
	return now.Add(nodeInterval)
}

// DiscardOutdatedWarm drops the warm pods that were prepared for other labels or annotations of the Node.
func (m *Manager) DiscardOutdatedWarm(name types.NamespacedName, d *specs.Entry) {
	for _, h := range m.Pods.ByOwner.AllWarm(name) {
		current := h.Pod.Labels[appsv1.ControllerRevisionHashLabelKey] == specs.CurrentRevision(d.Revisions)
		if current && daemonset.OriginOf(h.Pod) != daemonset.OriginFor(&d.Object.Spec.Template, m.Node.Current) {
			m.Pods.Discard(h.Pod.UID, "the Node's labels or annotations have changed")
		}
	}
}

// Observed returns the planner's input for a DaemonSet's pods. A pod whose own ConfigMaps and Secrets are current has the view's Config.
func (m *Manager) Observed(name types.NamespacedName, d *specs.Entry) daemonset.Observed {
	observed := m.Pods.Observed(name)
	for i := range observed.Pods {
		o := &observed.Pods[i]
		p := m.Pods.ByUID[types.UID(o.UID)].Pod
		origin := daemonset.OriginOf(p)
		o.Override = uint8(origin.Override)
		if m.specs.HasCurrentConfig(p) {
			o.Config = d.Config
		}
		next, varies := d.OriginFor(o.Revision, m.Node.Current)
		o.LabelsChanged = varies && origin != next && !lacksOnlyTopology(p, next)
	}
	for i := range observed.Warm {
		if w := &observed.Warm[i]; m.specs.HasCurrentConfig(m.Pods.ByUID[types.UID(w.UID)].Pod) {
			w.Config = d.Config
		}
	}
	return observed
}

// lacksOnlyTopology reports whether a pod differs from next only by a zone and a region that it does not use. Earlier releases did not
// copy them, and a rollout keeps such a pod.
func lacksOnlyTopology(p *corev1.Pod, next daemonset.Origin) bool {
	// Each key of picket.io/from-node is either copied or listed as missing.
	if daemonset.OriginOf(p) != (daemonset.Origin{Override: next.Override}) || p.Annotations[daemonset.AnnotationNotOnNode] != "" {
		return false
	}
	for _, c := range podspec.Containers(&p.Spec) {
		for _, e := range c.Env {
			if from := e.ValueFrom; from != nil && from.FieldRef != nil && strings.Contains(from.FieldRef.FieldPath, "'topology.kubernetes.io/") {
				return false
			}
		}
	}
	return true
}

// warnOfMissingKeys reports the keys of picket.io/from-node that a new pod lacks.
func warnOfMissingKeys(env *core.Env, p *corev1.Pod) {
	if keys := p.Annotations[daemonset.AnnotationNotOnNode]; keys != "" {
		env.Events.Record(events.ReferenceTo("v1", "Pod", p), corev1.EventTypeWarning, reasons.NodeKeyMissing, fmt.Sprintf(
			"Node %s has no label or annotation for these keys of picket.io/from-node, so the pod reads them as empty: %s. Set them on the Node, "+
				"and delete the pod", p.Spec.NodeName, keys))
	}
}

// UpdateCopied updates Report.Copied, and reports whether the copied values have changed.
func (m *Manager) UpdateCopied() bool {
	if m.copiedAt == m.Pods.Changes {
		return false
	}
	m.copiedAt = m.Pods.Changes
	if m.Node.Report.Copied == nil && !hasCopies(m.Pods.ByUID) {
		return false
	}
	copied := map[types.NamespacedName]string{}
	for name, value := range m.copied {
		if d := m.specs.Entries[name]; d != nil && d.Object != nil && d.OwnStatus.Placed {
			copied[name] = value // it stays while the pod is being replaced
		}
	}
	for name, h := range reportedPods(m.Pods.ByUID) {
		copied[name] = h.Pod.Annotations[daemonset.AnnotationCopied]
	}
	if maps.Equal(copied, m.copied) {
		return false
	}
	byName := map[string]string{}
	for name, value := range copied {
		byName[name.String()] = value
	}
	m.copied, m.Node.Report.Copied = copied, nodes.EncodeCopied(byName)
	return true
}

func hasCopies(all pods.Index) bool {
	for _, h := range all {
		if h.Pod.Annotations[daemonset.AnnotationCopied] != "" {
			return true
		}
	}
	return false
}

// reportedPods returns the pod that each DaemonSet's status describes: the oldest one that is not stopping, or else the oldest.
func reportedPods(all pods.Index) map[types.NamespacedName]*pods.Pod {
	reported := map[types.NamespacedName]*pods.Pod{}
	for _, h := range all.OldestFirst(func(h *pods.Pod) bool { return !h.Warm && !pods.IsBare(h.Pod) }) {
		if older := reported[pods.Owner(h.Pod)]; older == nil || (older.Stop != nil && h.Stop == nil) {
			reported[pods.Owner(h.Pod)] = h
		}
	}
	return reported
}
