package reasons

// Host resources and services.
const (
	// Appears as: Node condition (reason `CannotWrite`), Warning event on the Node
	// Cause: picketd cannot write to the audit log.
	// Fix: Free disk space, or correct `audit.file` and its permissions.
	AuditLogFailed = "AuditLogFailed"
	CannotWrite    = "CannotWrite"

	// Appears as: Node condition (reason `NoResponse`)
	// Cause: No [DNS server](../kubernetes.md#resolve-service-names) in `runtime.clusterDNS` has answered for about 30 seconds.
	// Fix: Follow the message.
	ClusterDNSUnavailable = "ClusterDNSUnavailable"

	// Appears as: problem in `picket status`
	// Cause: A DaemonSet [installs a CNI plugin](../kubernetes.md#install-a-network-plugin-from-a-daemonset) that the host is not
	// configured to use.
	// Fix: Set the keys in the message and restart picketd, or exclude the host from the DaemonSet.
	CNIPluginUnused = "CNIPluginUnused"

	// Appears as: Warning event on the Service
	// Cause: The Service got a new cluster IP because of an [address conflict](../design/pod-network.md#address-conflicts).
	// Fix: Restart the pods that use the previous address, for example from an environment variable.
	ClusterIPChanged = "ClusterIPChanged"

	// Appears as: Node condition (reason `RuncUsed`)
	// Cause: containerd's [default runtime](../install.md#select-a-container-runtime) does not work, so containers run with runc.
	// Fix: Follow the message.
	DefaultRuntimeUnusable = "DefaultRuntimeUnusable"
	RuncUsed               = "RuncUsed"

	// Appears as: Node condition (reason `KubeletHasDiskPressure`)
	// Cause: The disk of `dataDir` or of containerd is low on space or inodes.
	// Fix: [Free disk space](../resource-pressure.md).
	_                      = "DiskPressure"
	KubeletHasDiskPressure = "KubeletHasDiskPressure"

	// Appears as: Warning event on the Node
	// Cause: picketd has moved its rules in the chain `FORWARD` behind a rule that was appended later, so that rule now also applies to
	// pods. Each rule gets an event, up to 20 rules in 10 seconds.
	// Fix: None, if the rule is meant for pods. Otherwise [exempt the pods from it](../network.md#firewall-rules-for-pods).
	FirewallRulesMoved = "FirewallRulesMoved"

	// Appears as: Warning event on the Node
	// Cause: The image disk is above `runtime.imageGCHighThresholdPercent`, and removing unused images did not free enough space.
	// Fix: Remove other data from the disk, or enlarge it.
	FreeDiskSpaceFailed = "FreeDiskSpaceFailed"

	// Appears as: Warning event on the Node, every hour; warning of `picketd check`
	// Cause: The host [forwards packets](../network.md#forwarding) between all its networks, although no file in `/etc/sysctl.d` asks for
	// that and the policy of `FORWARD` does not restrict it.
	// Fix: Follow the message.
	HostForwardsAll = "HostForwardsAll"

	// Appears as: Node condition, Warning event on the Node
	// Cause: Removing unused images has failed at least twice in a row.
	// Fix: Check `journalctl -u containerd` on the host.
	ImageGCFailed = "ImageGCFailed"

	// Appears as: Node condition (reason `InvalidArchive`), Warning event on the Node
	// Cause: A file in `runtime.imagesDir` is incomplete, or is not an image archive.
	// Fix: Replace or remove the file.
	ImageImportFailed = "ImageImportFailed"
	InvalidArchive    = "InvalidArchive"

	// Appears as: Node condition
	// Cause: A door has unused imported images, and little space: two more archives of the size of its largest import would not fit, the
	// last archive did not fit, or the disk is above `runtime.imageGCHighThresholdPercent`.
	// Fix: [Remove imported images](../registries.md#remove-imported-images).
	ImportsFillDisk = "ImportsFillDisk"

	// Appears as: problem in `picket status` and the dashboard
	// Cause: The DaemonSet has an invalid `picket.io/overrides` or `picket.io/from-node`. Doors reject such a value, but a door of an
	// earlier release has stored it.
	// Fix: Correct or remove the annotation. `picket get ds NAME -o yaml | picket check -` lists all errors.
	InvalidOverrides = "InvalidOverrides"

	// Appears as: Node condition (reason `KubeletHasInsufficientMemory`)
	// Cause: The host is low on memory.
	// Fix: Set memory limits. See [Resource pressure](../resource-pressure.md).
	_                            = "MemoryPressure"
	KubeletHasInsufficientMemory = "KubeletHasInsufficientMemory"

	// Appears as: Node condition (reason `ErrorPersists`)
	// Cause: picketd has logged the same error for at least 10 seconds, at intervals of at most 90 seconds. Or a kubelet that started later
	// shares `/var/log/pods` with picketd. Or picketd cannot [close a directory](host-changes.md#who-can-read-the-files) to other users, as
	// on a read-only mount.
	// Fix: Correct the reported error.
	OperationFailing = "OperationFailing"
	ErrorPersists    = "ErrorPersists"

	// Appears as: Node condition (reason `KubeletHasInsufficientPID`)
	// Cause: The host is low on process IDs.
	// Fix: Limit the processes that have the most threads, or raise `kernel.pid_max`.
	_                         = "PIDPressure"
	KubeletHasInsufficientPID = "KubeletHasInsufficientPID"

	// Appears as: Node condition (reason `OutsidePodRange`)
	// Cause: Pods started before the host got its current pod range.
	// Fix: Follow the message.
	PodAddressesOutdated = "PodAddressesOutdated"
	OutsidePodRange      = "OutsidePodRange"

	// Appears as: Node condition (reason `SetupFailed`), Warning event on the Node
	// Cause: picketd cannot serve the pod API, or cannot remove its route.
	// Fix: See [Hosts without the API](../design/pod-api.md#hosts-without-the-api).
	PodAPIUnavailable = "PodAPIUnavailable"
	SetupFailed       = "SetupFailed"

	// Appears as: Node condition (reason `NetworkPluginNotReady`)
	// Cause: The CNI configuration in `runtime.cniConf`, or one of its plugins, is missing or invalid. New pods without `hostNetwork` are
	// Pending.
	// Fix: [Install the network plugin](../kubernetes.md#install-a-network-plugin-from-a-daemonset), check its pod on the host, or
	// correct your own configuration.
	PodNetworkNotReady    = "PodNetworkNotReady"
	NetworkPluginNotReady = "NetworkPluginNotReady"

	// Appears as: Warning event on the pod
	// Cause: The pod waits for this network.
	// Shares the fix of: PodNetworkNotReady
	NetworkNotReady = "NetworkNotReady"

	// Appears as: Node condition (reason `ForwardingRefused`)
	// Cause: The host's firewall or kernel settings block the traffic of pods. Or pods on the built-in bridge still use the range of
	// `runtime.cniConf`.
	// Fix: Follow [If the firewall blocks pods](../network.md#if-the-firewall-blocks-pods).
	PodNetworkRefused = "PodNetworkRefused"
	ForwardingRefused = "ForwardingRefused"

	// Appears as: Warning event on the Node, reason of [`PodRangeProblem`](#podrangeproblem)
	// Cause: The host has lost its [pod range](../kubernetes.md#give-each-host-a-pod-range). The condition lasts while pods or network
	// interfaces still use that range.
	// Fix: Delete the listed pods. With a network plugin, reboot the host instead.
	PodRangeChanged = "PodRangeChanged"

	// Appears as: reason of [`PodRangeProblem`](#podrangeproblem), Warning event on the Node of a door
	// Cause: The host has waited 90 seconds for a free pod range, or a door cannot save ranges.
	// Fix: Check that a door is running, reachable and synced with its peers, and that its disk has room.
	PodRangeNotAssigned = "PodRangeNotAssigned"

	// Appears as: Node condition
	// Cause: The host has no [pod range](../kubernetes.md#give-each-host-a-pod-range), or cannot use it as intended.
	// Fix: Look up its reason: [`PodRangeChanged`](#podrangechanged), [`PodRangeNotAssigned`](#podrangenotassigned),
	// [`PodRangesExhausted`](#podrangesexhausted), [`PodRangeOverlap`](#podrangeoverlap) or
	// [`PodRangeOutsideClusterCIDR`](#podrangeoutsideclustercidr).
	PodRangeProblem = "PodRangeProblem"

	// Appears as: reason of [`PodRangeProblem`](#podrangeproblem)
	// Cause: No ClusterCIDR has a free range.
	// Fix: Follow the message, or set the range yourself.
	PodRangesExhausted = "PodRangesExhausted"

	// Appears as: reason of [`PodRangeProblem`](#podrangeproblem)
	// Cause: The range overlaps a ServiceCIDR, the host's address, `runtime.podCIDR`, `podAPI.address` or another host's range.
	// Fix: Follow the message.
	PodRangeOverlap = "PodRangeOverlap"

	// Appears as: reason of [`PodRangeProblem`](#podrangeproblem)
	// Cause: The range is from a deleted ClusterCIDR.
	// Fix: Create the ClusterCIDR again, or [give the host a new range](../kubernetes.md#change-the-ranges).
	PodRangeOutsideClusterCIDR = "PodRangeOutsideClusterCIDR"

	// Appears as: Node condition (reason `SetupFailed`)
	// Cause: The pod range [overlaps a network](../network.md#if-the-pod-range-overlaps-a-network), or picketd cannot add its iptables
	// rules.
	// Fix: Follow the link, or install iptables if it is missing.
	PodRangeUnusable = "PodRangeUnusable"

	// Appears as: Node condition (reason `RefusedRepeatedly`)
	// Cause: The pod API keeps rejecting or throttling the requests of a pod.
	// Fix: See [Rejected requests](../design/pod-api.md#rejected-requests).
	PodRequestsRefused = "PodRequestsRefused"
	RefusedRepeatedly  = "RefusedRepeatedly"

	// Appears as: Node condition (reason `PodRouteDiverted`)
	// Cause: [A VPN takes the packets for pods](../network.md#if-a-vpn-takes-the-packets-for-pods).
	// Fix: Follow the message.
	PodRouteDiverted = "PodRouteDiverted"

	// Appears as: Node condition
	// Cause: The host has [DiskPressure](#diskpressure), and these pods use the most of that disk. See
	// [Full or failing disks](../resource-pressure.md#full-or-failing-disks).
	// Fix: Run the command that `picket status` shows. To keep the daemon from filling the disk again meanwhile, run
	// `picket stop ds/NAME --host HOST`.
	PodsFillDisk = "PodsFillDisk"

	// Appears as: Node condition (reason `LoginRequired`)
	// Cause: A client without a login has asked this host for `/sd/daemons`, and did not get the pods whose `prometheus.io/path` has a
	// query.
	// Fix: [Give Prometheus a login, or move the query](../metrics.md#a-path-with-a-query). The condition ends with the next request that
	// gets all targets, or five minutes after the last request.
	ScrapeTargetsWithheld = "ScrapeTargetsWithheld"
	LoginRequired         = "LoginRequired"

	// Appears as: Node condition (reason `AddressOrPortTaken`)
	// Cause: Two Services [have the same cluster IP or node port](../design/pod-network.md#address-conflicts). Or a Service has a host's address, or
	// cannot get an address from a ServiceCIDR.
	// Fix: Change or remove the Service's `clusterIP` or `nodePort`. To accept its current address, run
	// `picket annotate service NAME picket.io/cluster-ip-origin-`. If the ranges are full or deleted, create a ServiceCIDR.
	ServiceConflict    = "ServiceConflict"
	AddressOrPortTaken = "AddressOrPortTaken"

	// Appears as: Node condition (reason `NoPodRange` or `OutsidePodRange`)
	// Cause: Other hosts send no traffic to a Service's pods on this host, because their addresses are not from the host's pod range.
	// Fix: See [Pods on other hosts](../design/pod-network.md#pods-on-other-hosts). A network plugin must assign addresses from the Node's
	// `spec.podCIDRs`. Then replace the pods.
	ServiceEndpointsOmitted = "ServiceEndpointsOmitted"
	NoPodRange              = "NoPodRange"

	// Appears as: Node condition (reason `NoProxyConnected`)
	// Cause: A Service has a cluster IP, but no proxy has run on this host for about 45 seconds, or for two minutes after picketd has
	// started.
	// Fix: [Run kube-proxy](../kubernetes.md#run-kube-proxy), or create the Services again with `clusterIP: None`.
	ServiceProxyMissing = "ServiceProxyMissing"
	NoProxyConnected    = "NoProxyConnected"
)
