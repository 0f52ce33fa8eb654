package rollout

import (
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/internal/spec/protect"
)

// This file collects the input of the planner.

// plannerView returns the planner's view of a DaemonSet, without the statuses of other hosts.
func (m *Manager) plannerView(name types.NamespacedName, d *specs.Entry) daemonset.View {
	v := daemonset.View{DaemonSet: d.Object}
	if d.Object == nil {
		return v
	}
	m.progress.RefreshView(name, d)
	if len(d.Waves) > 0 {
		v.Waves, v.TooOld = d.Waves, m.progress.HostsWithoutWaves(d)
	}
	v.Earlier, v.Ran = daemonset.Earlier(d.Object, d.Revisions)
	v.History, v.Fallback = d.Revisions, daemonset.Fallback(d.Revisions)
	v.RolledBackFrom = daemonset.RolledBackFrom(d.Object, d.Revisions)
	v.Generation, v.Revision = d.Object.Generation, specs.CurrentRevision(d.Revisions)
	v.Config, v.Common, v.Digest, v.Window = d.RestartConfig(), d.Common, d.Digest, d.Window(m.Now())
	if protect.IsOn(d.Object.Annotations) && m.progress.WaveOf(d, m.Node.Name) == 1 {
		v.Contact = m.lastContactOutsideWave(d)
	}
	return v
}

// lastContactOutsideWave returns daemonset.View.Contact.
func (m *Manager) lastContactOutsideWave(d *specs.Entry) (last time.Time) {
	for _, member := range m.Fleet.Members().Members {
		if member.Listed && member.Heard.After(last) && m.progress.WaveOf(d, member.Node) != 1 {
			last = member.Heard
		}
	}
	return last
}

// hasNewSecrets reports whether an update may bring a Secret that the waves have not tried with the revision, although the revision was
// available on all hosts before.
func (m *Manager) hasNewSecrets(d *specs.Entry, v daemonset.View, o daemonset.Observed) bool {
	if v.Config == "" {
		return false
	}
	hasOldSecrets := func(s daemonset.Status) bool { return s.OnlyConfig && s.Revision == v.Revision && !s.Updated }
	for _, other := range v.Others {
		if s := other.Status; s.Placed && hasOldSecrets(s) {
			return true
		}
	}
	if m.specs.LastRestart(d) != "" {
		return true
	}
	if here := daemonset.Place(d.Object, m.Node.Current); here.ShouldContinue && !here.ShouldRun {
		return false // no update replaces this host's pod
	}
	return slices.ContainsFunc(o.Pods, func(p daemonset.Pod) bool { return p.Config != v.Config })
}
