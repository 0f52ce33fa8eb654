package daemons

import (
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// Describe returns the state of a daemon on this host, without its exits. exists is false if the host knows neither the DaemonSet nor a
// pod of it.
func (m *Manager) Describe(name types.NamespacedName) (info *whyinfo.Daemon, exists bool) {
	info = &whyinfo.Daemon{Host: m.Node.Name, Stop: m.Node.Report.Stopped.Of(name.Namespace, name.Name), LastStop: m.pods.LastStops[name]}
	for _, h := range m.pods.ByOwner.Of(name) {
		if !h.HasEnded() {
			info.Pods = append(info.Pods, h.APIPod())
		}
	}

	d := m.entryOf(name)
	if d == nil {
		info.Message = "the DaemonSet does not exist"
		return info, len(info.Pods) > 0
	}
	info.Revisions = map[string]int64{}
	for _, r := range d.Revisions {
		info.Revisions[daemonset.RevisionHash(r)] = r.Revision
	}

	if placement := daemonset.Place(d.Object, m.Node.Current); !placement.ShouldRun {
		info.Message, info.Waits = placement.Reason, len(info.Pods) == 0
		return info, true
	}
	if status := d.OwnStatus; status.Placed {
		info.Message, info.Waits = status.Explain(name.Name), status.AwaitsFirstPod()
	}
	return info, true
}
