package reasons

// Host readiness.
const (
	// Appears as: Node condition
	// Cause: The condition is `True` while picketd runs and containerd responds, `False` if the host cannot run pods, and `Unknown` if it
	// is unreachable.
	// Fix: Look up its reason in this section.
	Ready = "Ready"

	// Appears as: reason of `Ready`
	// Cause: containerd does not respond on the socket in `runtime.address`, so the host cannot start containers.
	// Fix: Read `journalctl -u containerd`, and restart containerd. Restart picketd only if you change `runtime.address`.
	ContainerdUnreachable = "ContainerdUnreachable"

	// Appears as: reason of `Ready`, on the removed host only
	// Cause: The host was removed with `picket delete node`, but picketd still runs on it.
	// Fix: [Undo the removal](../hosts.md#undo-a-removal), or [uninstall picket](../install.md#uninstall).
	NodeDeleted = "NodeDeleted"

	// Appears as: reason of `Ready`
	// Cause: The host shut down cleanly and stopped its pods.
	// Fix: Start the host. If it is permanently gone, run `picket delete node HOST`.
	NodeDown = "NodeDown"

	// Appears as: reason of `Ready`
	// Cause: The host is shutting down or leaving the fleet.
	// Fix: If this lasts for minutes, run `systemctl list-jobs` on the host to see what blocks the shutdown.
	NodeShutdown = "NodeShutdown"

	// Appears as: reason of `Ready`
	// Cause: The host is reachable, but has not reported its status yet. This is normal for a few seconds after picketd starts.
	// Fix: If it lasts, check [TCP port 9746](../troubleshooting/README.md#a-port-is-blocked) and the host's `journalctl -u picketd`.
	NodeStatusNeverUpdated = "NodeStatusNeverUpdated"

	// Appears as: reason of `Ready`
	// Cause: The host is unreachable.
	// Fix: Follow [The host is unreachable](../troubleshooting/README.md#the-host-is-unreachable).
	NodeStatusUnknown = "NodeStatusUnknown"

	// Appears as: Warning event on the Node, reason of the pod condition `Ready`
	// Cause: The host's pods count as not ready, but may still be running.
	// Shares the fix of: NodeStatusUnknown
	NodeNotReady = "NodeNotReady"

	// Appears as: Warning event on the Node
	// Cause: The host is leaving the fleet, or was removed from it.
	// Fix: To join again, [undo the removal](../hosts.md#undo-a-removal).
	OutOfFleet = "OutOfFleet"

	// Appears as: reason of `Ready`, Warning event on the Node
	// Cause: The host's release is [too old for the fleet](../upgrades.md#downgrade).
	// Fix: Install the release that the other hosts run.
	PicketdOutdated = "PicketdOutdated"

	// Appears as: Warning event on the Node, reason of a failed Job
	// Cause: systemd rejected the [reboot](../jobs.md#reboot-hosts), picketd would not have started after it, or the host did not
	// [return healthy](../jobs.md#when-a-host-is-back).
	// Fix: Correct the cause, and run `picket reboot HOST` again.
	RebootFailed = "RebootFailed"

	// Appears as: problem in `picket status`
	// Cause: The host has not returned from its reboot within the progress deadline.
	// Fix: Follow [If a host does not return](../jobs.md#if-a-host-does-not-return).
	RebootOverdue = "RebootOverdue"
)
