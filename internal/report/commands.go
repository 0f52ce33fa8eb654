package report

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// conditionCommands has the next command for the Node conditions that have a better one than picket describe node. HOST stands for
// the name of the host.
var conditionCommands = map[corev1.NodeConditionType]string{
	"DiskPressure":     "df -h; df -i  # on HOST",
	"MemoryPressure":   "free -m; ps aux --sort=-rss | head  # on HOST",
	"NotJoined":        "picketd check  # on HOST, after you have corrected the firewall or picketd.yaml",
	"ObjectsOutdated":  "journalctl -u picketd -p warning  # on HOST",
	"OperationFailing": "journalctl -u picketd -p warning  # on HOST",
	"PIDPressure":      "ps -eo nlwp,cmd --sort=-nlwp | head  # on HOST",
	"PeerCannotJoin":   "picket status  # on HOST",
	"PeerUnreachable":  "nft list ruleset; ip link  # on HOST, then on the other host",
	"RestartNeeded":    "systemctl restart picketd  # on HOST; its containers keep running",
	"StorageFailed":    "df -h; df -i; dmesg | tail  # on HOST",
	"WriteOverwritten": "picket get events -A --field-selector reason=Overwritten",
}

// conditionCommand returns the command that repairs a condition of a host, or shows its details.
func conditionCommand(kind corev1.NodeConditionType, host string) string {
	if command, ok := conditionCommands[kind]; ok {
		return strings.ReplaceAll(command, "HOST", host)
	}
	return "picket describe node " + host
}

// plainMessages replaces the kubelet's messages, which Nodes keep for tools that expect them.
var plainMessages = map[string]string{
	"kubelet has disk pressure":                 "the disk of dataDir or of containerd is low on space or inodes (DiskPressure)",
	"kubelet has insufficient memory available": "the host is low on memory (MemoryPressure)",
	"kubelet has insufficient PID available":    "the host is low on process IDs (PIDPressure)",
}
