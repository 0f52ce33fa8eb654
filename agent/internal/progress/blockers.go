package progress

import (
	"slices"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// addBlockers completes the statuses of hosts that wait for their turn with the hosts that they wait for.
func (m *Manager) addBlockers(d *specs.Entry, statuses []daemonset.Status) {
	if !slices.ContainsFunc(statuses, func(s daemonset.Status) bool { return s.Code == daemonset.CodeAwaitingTurn }) {
		return
	}
	m.RefreshView(types.NamespacedName{Namespace: d.Object.Namespace, Name: d.Object.Name}, d) // a host without containerd does not plan
	v := daemonset.View{DaemonSet: d.Object, Revision: specs.CurrentRevision(d.Revisions), Common: d.Common, Digest: d.Digest, Waves: d.Waves}
	v.Others, v.Peers = m.PeersOf(d)
	v.AddBlockers(statuses, m.statusOf(d, m.Node.Name), m.Now())
}
