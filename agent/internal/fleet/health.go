package fleet

import corev1 "k8s.io/api/core/v1"

// Conditions about this host's connections to the fleet. See cluster.Health.
const (
	conditionNotJoined       corev1.NodeConditionType = "NotJoined"
	conditionPeerCannotJoin  corev1.NodeConditionType = "PeerCannotJoin"
	conditionPeerUnreachable corev1.NodeConditionType = "PeerUnreachable"
	conditionObjectsOutdated corev1.NodeConditionType = "ObjectsOutdated"
)

// ReportHealth calls set for each of these conditions, with an empty message if it does not apply.
func (f *Connection) ReportHealth(set func(kind corev1.NodeConditionType, reason, message string)) {
	if f.Replication == nil {
		return
	}
	h := f.Replication.Health()
	set(conditionNotJoined, "JoinFailed", h.NotJoined)
	set(conditionPeerCannotJoin, "JoinFailed", h.JoinFailing)
	set(conditionPeerUnreachable, "CheckFailed", h.Unreachable)
	set(conditionObjectsOutdated, "ReplicationFailed", h.Outdated)
}

// WriteWarning returns the warning for a write on this host; "" if there is none. It extends api.Fleet.
func (f *Connection) WriteWarning() string {
	if f.Replication == nil || !f.Replication.Isolated() {
		return ""
	}
	return f.Settings.Node + " cannot reach any other host. Changes stay on this host until it reconnects, and changes made elsewhere may then " +
		"overwrite them; see picket status"
}
