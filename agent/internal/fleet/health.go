package fleet

import (
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// ReportHealth calls set for each condition about this host's connections to the fleet, with an empty message if it does not apply.
func (f *Connection) ReportHealth(set func(row condition.Row, reason, message string, findings ...finding.Finding)) {
	if f.Replication == nil {
		return
	}
	h := f.Replication.Health()
	joinFailing, unreachable := h.Findings()
	set(condition.NotJoined, reasons.JoinFailed, h.NotJoined)
	set(condition.PeerCannotJoin, reasons.JoinFailed, h.JoinFailing, joinFailing)
	set(condition.PeerUnreachable, reasons.CheckFailed, h.Unreachable, unreachable)
	set(condition.ObjectsOutdated, reasons.ReplicationFailed, h.Outdated)
	set(condition.ClockSkewed, reasons.ClockDiffers, describeOffset(h.ClockOffset))
}

// Patience returns how much longer than usual other hosts may take, because of overload.
func (f *Connection) Patience() time.Duration {
	if f.Replication == nil {
		return 0
	}
	return f.Membership.Patience()
}

// ClockOffset returns how far this host's clock is ahead of the fleet's.
func (f *Connection) ClockOffset() time.Duration {
	if f.Replication == nil {
		return 0
	}
	return f.Replication.Health().ClockOffset
}

func describeOffset(offset time.Duration) string {
	if offset == 0 {
		return ""
	}
	direction := "ahead of"
	if offset < 0 {
		direction = "behind"
	}
	return fmt.Sprintf("this host's clock is %s %s the other hosts", duration.HumanDuration(offset.Abs().Round(10*time.Second)), direction)
}

// WriteWarning returns the warning for a write on this host; "" if there is none. It extends api.Fleet.
func (f *Connection) WriteWarning() string {
	if f.Replication == nil || !f.Replication.Isolated() {
		return ""
	}
	return f.Settings.Node + " cannot reach any other host. Changes stay on this host until it reconnects, and changes made elsewhere may then " +
		"overwrite them; see picket status"
}
