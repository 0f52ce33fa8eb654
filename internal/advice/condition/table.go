package condition

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// The conditions of a kubelet. Every Node has them.
var (
	Ready        = define(Row{Type: corev1.NodeReady, Title: "Host is not ready"})
	DiskPressure = define(Row{
		Type: corev1.NodeDiskPressure, Title: "Disk pressure",
		Command: "df -h; df -i  # on HOST",
		Message: "the disk that holds dataDir or containerd's data is low on space or inodes (DiskPressure)",
	})
	MemoryPressure = define(Row{
		Type: corev1.NodeMemoryPressure, Title: "Memory pressure",
		Command: "free -m; ps aux --sort=-rss | head  # on HOST",
		Message: "the host is low on memory (MemoryPressure)",
	})
	PIDPressure = define(Row{
		Type: corev1.NodePIDPressure, Title: "PID pressure",
		Command: "ps -eo nlwp,cmd --sort=-nlwp | head  # on HOST",
		Message: "the host is low on process IDs (PIDPressure)",
	})
)

// picket's own conditions, in alphabetical order. They exist only while they are true.
var (
	AuditLogFailed              = define(Row{Type: reasons.AuditLogFailed, Title: "Audit log failed"})
	AuthorityReplaced           = define(Row{Type: reasons.AuthorityReplaced, Title: "Authority replaced"})
	CertificateProblem          = define(Row{Type: reasons.CertificateProblem, Title: "Certificate problem"})
	ClockSkewed                 = define(Row{Type: reasons.ClockSkewed, Title: "Clock skewed", Command: "timedatectl set-ntp true  # on HOST"})
	ClusterDNSUnavailable       = define(Row{Type: reasons.ClusterDNSUnavailable, Title: "Cluster DNS unavailable", DuringReboot: true})
	ConfigurationInvalid        = define(Row{Type: reasons.ConfigurationInvalid, Title: "Configuration invalid"})
	DashboardCertificateInvalid = define(Row{Type: reasons.DashboardCertificateInvalid, Title: "Dashboard certificate invalid"})
	DataMissing                 = define(Row{Type: reasons.DataMissing, Title: "Data missing", Command: "picket recover  # on HOST"})
	DefaultRuntimeUnusable      = define(Row{
		Type: reasons.DefaultRuntimeUnusable, Title: "Default runtime unusable",
		Command: "containerd config dump | grep -i runtime  # on HOST",
	})
	FleetNameChanged  = define(Row{Type: reasons.FleetNameChanged, Title: "Fleet name changed"})
	FleetNameMismatch = define(Row{Type: reasons.FleetNameMismatch, Title: "Fleet name mismatch"})
	GossipKeysInvalid = define(Row{Type: reasons.GossipKeysInvalid, Title: "Gossip keys invalid"})
	HostPortConflict  = define(Row{Type: reasons.HostPortConflict, Title: "Host port conflict", Command: "ss -tulpn  # on HOST"})
	ImageGCFailed     = define(Row{Type: reasons.ImageGCFailed, Title: "Image GC failed"})
	ImageImportFailed = define(Row{Type: reasons.ImageImportFailed, Title: "Image import failed"})
	ImportsFillDisk   = define(Row{Type: reasons.ImportsFillDisk, Title: "Imported images fill the disk", Command: "picket image prune --host=HOST"})
	IssuerUnavailable = define(Row{Type: reasons.IssuerUnavailable, Title: "OIDC issuer unavailable", DuringReboot: true})
	JoinTokenPending  = define(Row{
		Type: reasons.JoinTokenPending, Title: "Join token pending",
		Command: "journalctl -u picketd -p warning  # on HOST; picketd retries until you fix the cause, or replace or remove the token file",
	})
	KeysOutdated         = define(Row{Type: reasons.KeysOutdated, Title: "Keys outdated"})
	LabelsIgnored        = define(Row{Type: reasons.LabelsIgnored, Title: "Labels ignored"})
	ListenAddressMissing = define(Row{Type: reasons.ListenAddressMissing, Title: "Listen address missing", DuringReboot: true})
	ManifestsInvalid     = define(Row{Type: manifest.ConditionInvalid, Title: "Manifests invalid"})
	ManifestsOutdated    = define(Row{Type: manifest.ConditionOutdated, Title: "Manifests outdated"})
	NameTakenTwice       = define(Row{Type: reasons.NameTakenTwice, Title: "Name taken twice"})
	NeighborTableSmall   = define(Row{Type: reasons.NeighborTableSmall, Title: "Neighbor table too small"})
	NotJoined            = define(Row{
		Type: reasons.NotJoined, Title: "Not joined", DuringReboot: true,
		Command: "picketd check  # on HOST, after you fix the firewall or picketd.yaml",
	})
	ObjectsOutdated = define(Row{
		Type: reasons.ObjectsOutdated, Title: "Objects outdated", DuringReboot: true,
		Command: "journalctl -u picketd -p warning  # on HOST",
	})
	OperationFailing = define(Row{
		Type: reasons.OperationFailing, Title: "Operation failing",
		Command: "journalctl -u picketd -p warning  # on HOST",
	})
	Overloaded = define(Row{
		Type: reasons.Overloaded, Title: "Fleet overloaded", DuringReboot: true,
		Command: "picket top nodes --sort-by=cpu",
	})
	PeerCannotJoin = define(Row{
		Type: reasons.PeerCannotJoin, Title: "Peer cannot join", DuringReboot: true,
		Command: "picket status  # on HOST",
	})
	PeerUnreachable = define(Row{
		Type: reasons.PeerUnreachable, Title: "Peer unreachable", DuringReboot: true,
		Command: "date -u; picketd check  # on HOST, then on the other host",
	})
	PodAPIUnavailable    = define(Row{Type: reasons.PodAPIUnavailable, Title: "Pod API unavailable"})
	PodAddressesOutdated = define(Row{
		Type: reasons.PodAddressesOutdated, Title: "Pod addresses outdated",
		Command: "picket get pods -A -o wide --field-selector spec.nodeName=HOST",
	})
	PodNetworkNotReady = define(Row{
		Type: reasons.PodNetworkNotReady, Title: "Pod network not ready", DuringReboot: true,
		Command: "picket get pods -A --field-selector spec.nodeName=HOST  # check the network plugin's pod, or apply its DaemonSet",
	})
	PodNetworkRefused  = define(Row{Type: reasons.PodNetworkRefused, Title: "Pod network refused"})
	PodRangeProblem    = define(Row{Type: reasons.PodRangeProblem, Title: "Pod range problem"})
	PodRangeUnusable   = define(Row{Type: reasons.PodRangeUnusable, Title: "Pod range unusable"})
	PodRequestsRefused = define(Row{Type: reasons.PodRequestsRefused, Title: "Pod API requests are rejected", List: true, DuringReboot: true})
	PodRouteDiverted   = define(Row{Type: reasons.PodRouteDiverted, Title: "Pod route diverted"})
	PodsFillDisk       = define(Row{Type: reasons.PodsFillDisk, Title: "Pods fill the disk", Command: "df -h; df -i  # on HOST"})
	PodsUnstable       = define(Row{Type: daemonset.NodePodsUnstable, Title: "Pods unstable", DuringReboot: true})
	ProxyInvalid       = define(Row{Type: reasons.ProxyInvalid, Title: "Proxy invalid", Command: "systemctl cat picketd containerd  # on HOST"})
	RestartNeeded      = define(Row{
		Type: reasons.RestartNeeded, Title: "Restart needed",
		Command: "systemctl restart picketd  # on HOST; its containers keep running",
	})
	ScrapeTargetsWithheld = define(Row{
		Type: reasons.ScrapeTargetsWithheld, Title: "Scrape targets withheld",
		Command: "man picketd.yaml  # on HOST; see metrics.webConfig",
	})
	SecretsLocked   = define(Row{Type: reasons.SecretsLocked, Title: "Secrets locked"})
	ServiceConflict = define(Row{
		Type: reasons.ServiceConflict, Title: "Service conflict",
		Command: "picket get services -A",
	})
	ServiceEndpointsOmitted = define(Row{
		Type: reasons.ServiceEndpointsOmitted, Title: "Service endpoints omitted",
		Command: "picket get endpoints -A",
	})
	ServiceProxyMissing = define(Row{
		Type: reasons.ServiceProxyMissing, Title: "Service proxy missing", DuringReboot: true,
		Command: "picket get pods -A --field-selector spec.nodeName=HOST",
	})
	SnapshotFailed  = define(Row{Type: reasons.SnapshotFailed, Title: "Snapshot failed", Command: "df -h; df -i; dmesg | tail  # on HOST"})
	StateDamaged    = define(Row{Type: reasons.StateDamaged, Title: "State damaged"})
	StateKeyInvalid = define(Row{Type: reasons.StateKeyInvalid, Title: "State key invalid"})
	StateSetAside   = define(Row{Type: reasons.StateSetAside, Title: "State set aside"})
	StorageFailed   = define(Row{
		Type: reasons.StorageFailed, Title: "Storage failed",
		Command: "df -h; df -i; dmesg | tail  # on HOST",
	})
	UnmanagedContainers = define(Row{Type: reasons.UnmanagedContainers, Title: "Unmanaged containers"})
	WriteOverwritten    = define(Row{
		Type: reasons.WriteOverwritten, Title: "Write overwritten", List: true,
		Command: "picket get events -A --field-selector reason=Overwritten",
	})
)
