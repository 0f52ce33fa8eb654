package reasons

// Connections between hosts.
const (
	// Appears as: Node condition (reason `ClockDiffers`)
	// Cause: The host's clock differs from those of most other hosts by more than 30 seconds. Of two hosts, the door counts as correct.
	// Fix: See [A clock is wrong](../certificates.md#a-clock-is-wrong).
	ClockSkewed  = "ClockSkewed"
	ClockDiffers = "ClockDiffers"

	// Appears as: Node condition (reason `HostRunsPods`), Warning event on the Node
	// Cause: [`cluster.name`](../design/hosts.md#the-fleets-name) changed while the host was running pods. picketd ignores the new name, in case
	// it is a typo.
	// Fix: Follow the message.
	FleetNameChanged = "FleetNameChanged"
	HostRunsPods     = "HostRunsPods"

	// Appears as: Node condition (reason `CertificatesOfAnotherFleet`)
	// Cause: [`cluster.name`](../design/hosts.md#the-fleets-name) differs from the name in the host's certificates.
	// Fix: Follow the message.
	FleetNameMismatch          = "FleetNameMismatch"
	CertificatesOfAnotherFleet = "CertificatesOfAnotherFleet"

	// Appears as: Warning event on the Node
	// Cause: At startup, picketd could not ask the hosts in `cluster.join` which fleet name they use.
	// Fix: Correct the reported error, and restart picketd.
	FleetNameUnknown = "FleetNameUnknown"

	// Appears as: Warning event on the Node
	// Cause: An earlier `picket join` was interrupted, and picketd cannot remove the incomplete files.
	// Fix: Make the directory in `api.pki` writable, restart picketd, and [join](../hosts.md#join-hosts) again.
	JoinNotUndone = "JoinNotUndone"

	// Appears as: Node condition (reason `NotJoinedYet`)
	// Cause: The host [cannot join](../troubleshooting/README.md#a-host-does-not-join) with its token file.
	// Fix: Correct the cause, or replace or remove the file. picketd retries.
	JoinTokenPending = "JoinTokenPending"
	NotJoinedYet     = "NotJoinedYet"

	// Appears as: Node condition (reason `AddressNotAssigned`)
	// Cause: The host lacks an address on which picketd is configured to listen.
	// Fix: Follow the message.
	ListenAddressMissing = "ListenAddressMissing"
	AddressNotAssigned   = "AddressNotAssigned"

	// Appears as: Node condition
	// Cause: Two running hosts use the same name, for example because a machine was cloned.
	// Fix: Follow [PicketNameTakenTwice](../alerts.md#picketnametakentwice).
	NameTakenTwice = "NameTakenTwice"

	// Appears as: Warning event on the Node, reason of `NameTakenTwice`
	// Cause: The name is in use twice.
	// Shares the fix of: NameTakenTwice
	NodeNameTakenTwice = "NodeNameTakenTwice"

	// Appears as: problem in `picket status`
	// Cause: This plain host reaches no door.
	// Fix: Start a door, or repair the network. Otherwise see [The only door is lost](../recovery.md#the-only-door-is-lost).
	NoDoorReachable = "NoDoorReachable"

	// Appears as: Warning event on the Node
	// Cause: The host started with a new name, so picketd replaces its pods.
	// Fix: Do the last two steps of [Rename a host](../hosts.md#rename-a-host).
	NodeRenamed = "NodeRenamed"

	// Appears as: Node condition (reason `JoinFailed`)
	// Cause: The host has found no host of `cluster.join` for 12 seconds. After it has joined, an entry that does not answer is harmless.
	// Fix: See [The host finds no other host](../troubleshooting/README.md#the-host-finds-no-other-host).
	NotJoined  = "NotJoined"
	JoinFailed = "JoinFailed"

	// Appears as: Node condition (reason `TooManyHosts`)
	// Cause: The hosts on this host's network could fill four fifths of the kernel's neighbor (ARP) table. picketd checks this every five
	// minutes.
	// Fix: Follow the message on each host.
	NeighborTableSmall = "NeighborTableSmall"
	TooManyHosts       = "TooManyHosts"

	// Appears as: Node condition of a door (reason `TimeoutsExtended`)
	// Cause: For two minutes, an [overload](../concepts/architecture.md#overload) has extended the door's timeouts by more than 2 seconds.
	// Only fleets of ten or more hosts report this.
	// Fix: Follow the message.
	Overloaded       = "Overloaded"
	TimeoutsExtended = "TimeoutsExtended"

	// Appears as: Node condition (reason `ReplicationFailed`)
	// Cause: For 20 seconds, the host has rejected, or failed to fetch, changes that other hosts have.
	// Fix: Check for a [full disk](../resource-pressure.md#full-or-failing-disks), a
	// [rejected certificate](../certificates.md#hosts-reject-each-other), and a
	// [blocked TCP port 9746](../troubleshooting/README.md#a-port-is-blocked).
	ObjectsOutdated   = "ObjectsOutdated"
	ReplicationFailed = "ReplicationFailed"

	// Appears as: Node condition (reason `JoinFailed`)
	// Cause: Another host, which has a valid certificate or the gossip key, tries to join the fleet and fails.
	// Fix: See [NotJoined](#notjoined).
	PeerCannotJoin = "PeerCannotJoin"

	// Appears as: Node condition (reason `CheckFailed`)
	// Cause: A running host has failed a [connection check](../design/network.md#connection-checks) for 12 seconds.
	// Fix: Follow [A port is blocked](../troubleshooting/README.md#a-port-is-blocked). If the ports are open, a host may advertise an
	// address that other hosts cannot reach: [set `cluster.advertise` and `api.advertise`](../network.md#the-hosts-address).
	PeerUnreachable = "PeerUnreachable"
)
