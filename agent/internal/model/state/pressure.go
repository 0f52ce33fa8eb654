package state

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// PressureOrigin is when a pressure condition of the host began.
type PressureOrigin string

// These are the origins.
const (
	OriginHost     PressureOrigin = "Host"     // before the change
	OriginPrevious PressureOrigin = "Previous" // under an earlier version that did not pass its wave
	OriginNew      PressureOrigin = "New"      // after the first pod of the watched version was created
)

// PressureWatch follows the host's pressure conditions from the first pod of a version until the end of the host's wave. It is zero at
// other times.
type PressureWatch struct {
	// Revision and Config identify the version, as in daemonset.View.
	Revision, Config string
	// Origins has the conditions that are true.
	Origins map[corev1.NodeConditionType]PressureOrigin
}

// IsOpen reports whether a version is being watched.
func (w PressureWatch) IsOpen() bool { return w.Revision != "" }

// NewConditions returns the sorted conditions that began under the watched version.
func (w PressureWatch) NewConditions() (conditions []string) {
	for condition, origin := range w.Origins {
		if origin == OriginNew {
			conditions = append(conditions, string(condition))
		}
	}
	slices.Sort(conditions)
	return conditions
}
