package reasons

// Hosts that wait for their turn.
//
// `picket why` gives these reasons for a host that waits during a rollout. They need no action unless they last.
const (
	// The host waits for: Its turn, which is about to start. It has prepared its new pod, and the host that answers `picket why` knows of
	// nothing that delays it.
	// If it lasts: Send `picket why` to the waiting host, which shows the host that it waits for.
	AwaitingTurn = "AwaitingTurn"

	// The host waits for: A host whose turn comes earlier.
	Before = "Before"

	// The host waits for: The other hosts to acknowledge its updated entry in the member list.
	// If it lasts: Check `picket status` for connection problems.
	Raising = "Raising"

	// The host waits for: A host that does not have it in its member list yet.
	// If it lasts: The same as for `Raising`.
	Stranger = "Stranger"

	// The host waits for: A host that the rollout had skipped, and that is reachable again or had already received the new revision.
	// If it lasts: Check that a door is reachable.
	Returned = "Returned"

	// The host waits for: A host that has not reported a status for the DaemonSet.
	// If it lasts: See [HostBehind](#hostbehind).
	Unheard = "Unheard"

	// The host waits for: A host that is replacing its pod, and that has the state `Updating`.
	// If it lasts: To update more hosts at a time, raise `maxUnavailable`.
	Updating = "Updating"

	// The host waits for: The start of its wave, which a Normal event with this reason records on the DaemonSet.
	// If it lasts: Check whether the rollout is [held](#waveheld).
	Wave = "Wave"
)
