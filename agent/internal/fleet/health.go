package fleet

import (
	"github.com/picketd/picket/internal/condition"
	"github.com/picketd/picket/internal/finding"
)

// ReportHealth calls set for each condition about this host's connections to the fleet, with an empty message if it does not apply.
func (f *Connection) ReportHealth(set func(row condition.Row, reason, message string, findings ...finding.Finding)) {
	if f.Replication == nil {
		return
	}
	h := f.Replication.Health()
	joinFailing, unreachable := h.Findings()
	set(condition.NotJoined, "JoinFailed", h.NotJoined)
	set(condition.PeerCannotJoin, "JoinFailed", h.JoinFailing, joinFailing)
	set(condition.PeerUnreachable, "CheckFailed", h.Unreachable, unreachable)
	set(condition.ObjectsOutdated, "ReplicationFailed", h.Outdated)
}

// WriteWarning returns the warning for a write on this host; "" if there is none. It extends api.Fleet.
func (f *Connection) WriteWarning() string {
	if f.Replication == nil || !f.Replication.Isolated() {
		return ""
	}
	return f.Settings.Node + " cannot reach any other host. Changes stay on this host until it reconnects, and changes made elsewhere may then " +
		"overwrite them; see picket status"
}
