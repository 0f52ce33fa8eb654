package trial

import "time"

// Report is what a host sends about its attempt of the current revision. It is zero for a pod that has started and
// stayed available, so a good update sends no further status.
type Report struct {
	// Proven is set if the revision has been available on the host, although it is not available now.
	Proven bool
	// WasDown is set if the host had no available pod before the attempt, and has had none since. WasUnstable is set if the pod before the
	// attempt was unstable. No update was the cause of either.
	WasDown, WasUnstable bool
	// Disruptions counts the disruptions to which picket.io/max-restarts applies, up to 255. Cause is that of the last disruption, whether it
	// counts or not.
	Disruptions uint8
	Cause       Cause
	// Since is when the trouble began: the first disruption, or the time from which the host has waited for its pod.
	Since time.Time
	// FailsAt is when the progress deadline ends, unless a pod is available by then; zero if no deadline runs.
	FailsAt time.Time
	// Health describes the pod also outside an attempt.
	Health Health
}
