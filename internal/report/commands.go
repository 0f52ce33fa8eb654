package report

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// conditionCommands has the next command for the Node conditions that have a better one than picket describe node. HOST stands for
// the name of the host.
var conditionCommands = map[corev1.NodeConditionType]string{
	"NotJoined":       "picketd check  # on HOST, after you have corrected the firewall or picketd.yaml",
	"ObjectsOutdated": "journalctl -u picketd -p warning  # on HOST",
	"PeerCannotJoin":  "picket status  # on HOST",
	"PeerUnreachable": "nft list ruleset; ip link  # on HOST, then on the other host",

	"OperationFailing": "journalctl -u picketd -p warning  # on HOST",

	"RestartNeeded": "systemctl restart picketd  # on HOST; its containers keep running",

	"StorageFailed": "df -h; df -i; dmesg | tail  # on HOST",

	"WriteOverwritten": "picket get events -A --field-selector reason=Overwritten",
}

// conditionCommand returns the command that repairs a condition of a host, or shows its details.
func conditionCommand(kind corev1.NodeConditionType, host string) string {
	if command, ok := conditionCommands[kind]; ok {
		return strings.ReplaceAll(command, "HOST", host)
	}
	return "picket describe node " + host
}
