package reasons

// Taints.
const (
	// Appears as: taint (NoSchedule)
	// Cause: The host has the condition [DiskPressure](#diskpressure).
	// Fix: Fix the condition. The pods of DaemonSets tolerate these three taints.
	_ = "node.kubernetes.io/disk-pressure"

	// Appears as: taint (NoSchedule)
	// Cause: The host has the condition [MemoryPressure](#memorypressure).
	// Shares the fix of: node.kubernetes.io/disk-pressure
	_ = "node.kubernetes.io/memory-pressure"

	// Appears as: taint (NoSchedule)
	// Cause: The host has the condition [PIDPressure](#pidpressure).
	// Shares the fix of: node.kubernetes.io/disk-pressure
	_ = "node.kubernetes.io/pid-pressure"

	// Appears as: taint (NoSchedule)
	// Cause: The host is unreachable. The taint is only informational, and does not affect any pod.
	// Fix: See [NodeStatusUnknown](#nodestatusunknown).
	_ = "node.kubernetes.io/unreachable"

	// Appears as: taint (NoSchedule)
	// Cause: A user has cordoned the host. The pods of DaemonSets tolerate this taint.
	// Fix: Run `picket uncordon HOST`.
	_ = "node.kubernetes.io/unschedulable"
)
