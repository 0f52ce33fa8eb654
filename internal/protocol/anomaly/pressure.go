package anomaly

import (
	"strings"
	"time"
)

// Pressure is all that the planner knows of the host's resources. It needs no old pod, so it is independent of State.
type Pressure struct {
	// IsWatched is set from the creation of the new pod until the end of its wave.
	IsWatched bool
	// HasBegun is set while the host has a pressure condition that it did not have before the new pod.
	HasBegun bool
	// Measured is the time of the last measurement; zero if there was none since the agent started.
	Measured time.Time
}

// JudgePressure returns the signal for the Node conditions that have begun since the new pod was created; zero if there are none.
func JudgePressure(conditions []string) Signal {
	if len(conditions) == 0 {
		return Signal{}
	}
	message := "the host has " + strings.Join(conditions, " and ") + ", which began after the new pod was created"
	return Signal{}.withAnomaly(message, conditions[0]+" has begun") // a status has no room for more
}
