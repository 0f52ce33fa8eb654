package nodes

import (
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/internal/fleetinfo"
)

// RebootReport is what a host reports about reboots. It is zero unless picketd is the machine's systemd service.
type RebootReport struct {
	Support fleetinfo.RebootSupport `json:"support,omitempty"`
	Need    fleetinfo.RebootNeed    `json:"need,omitempty"`
	Turn    RebootTurn              `json:"turn,omitzero"`
}

// RebootTurn announces that a host reboots for a Job. Package reboot decides whether the Node shows it.
type RebootTurn struct {
	UID      types.UID `json:"uid"`
	Job      string    `json:"job"` // namespace/name
	Since    time.Time `json:"since"`
	Deadline time.Time `json:"deadline"`
}
