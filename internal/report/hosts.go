package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/cluster/pki"
)

// addHosts counts the hosts, and adds the problems in their Node conditions.
func (s *Status) addHosts(nodes []corev1.Node) {
	s.Hosts.Total = len(nodes)
	for i := range nodes {
		n := &nodes[i]
		if n.Spec.Unschedulable {
			s.Hosts.Cordoned++
		}
		pressure, daemons, rebooting := false, DaemonConditions(n), IsRebooting(n)
		ready := corev1.NodeCondition{Status: corev1.ConditionUnknown, Message: "no status reported yet"}
		for _, c := range n.Status.Conditions {
			switch d, fromDaemon := daemons[c.Type]; {
			case c.Type == corev1.NodeReady:
				ready = c
			case rebooting && (fromDaemon || slices.Contains(bootConditions, c.Type)):
			case c.Type == "NotJoined" && len(s.Rebooting) > 0 && len(s.Rebooting) == len(nodes)-1: // all other hosts are rebooting
			case fromDaemon:
				if d.Bad {
					s.add(daemonProblem(n.Name, d.Daemon, c))
				}
			case c.Status == corev1.ConditionTrue && c.Type == daemonset.NodePodsUnstable:
				s.add(unstablePods(n.Name, c))
			case c.Status == corev1.ConditionTrue && c.Type == conditionPodRequests:
				s.addRefusedRequests(n.Name, c)
			case c.Status == corev1.ConditionTrue:
				pressure = pressure || strings.HasSuffix(string(c.Type), "Pressure")
				for _, message := range conditionMessages(c) {
					s.addCondition(n.Name, c, message)
				}
			}
		}
		if pressure {
			s.Hosts.Pressure++
		}
		s.addAvailability(n, ready)
	}
}

// conditionMessages returns the message of a condition, or each of the lost writes that it lists: several hosts may report the same one.
func conditionMessages(c corev1.NodeCondition) []string {
	if c.Type == "WriteOverwritten" {
		return strings.Split(c.Message, "\n")
	}
	return []string{c.Message}
}

func (s *Status) addReady(host string, ready corev1.NodeCondition) {
	p := Problem{Hosts: []string{host}, Reason: ready.Reason, Message: strings.TrimPrefix(ready.Message, host+": "), Since: timeOrNil(ready.LastTransitionTime)}
	switch ready.Status {
	case corev1.ConditionTrue:
		s.Hosts.Ready++
		return
	case corev1.ConditionFalse:
		s.Hosts.NotReady++
		p.Command = "journalctl -u picketd -u containerd  # on " + host
		switch ready.Reason {
		case "ContainerdUnreachable":
			p.Command = "systemctl status containerd  # on " + host + "; then start or restart containerd"
		case "NodeDeleted":
			p.Command = "picket admit " + host + "  # on a door, to let the host rejoin"
		case "PicketdOutdated":
			p.Command = "picketd --version  # on " + host + "; then install the release that the other hosts run"
		}
	default:
		s.Hosts.NotHeard++
		p.Command = "picket status  # on " + host
		if ready.Reason == "NodeDown" {
			p.Command += ", after you start it"
		}
		p.Command += "; if the host is permanently gone, run: picket delete node " + host
	}
	s.add(p)
}

// addCondition adds the problem of a Node condition. The message of a Peer... condition begins with the name of the suspected host. The
// problem is listed once under that host, although all its neighbours may report it.
func (s *Status) addCondition(host string, c corev1.NodeCondition, message string) {
	message = cmp.Or(plainMessages[message], message)
	suspect, rest, found := strings.Cut(message, ": ")
	if found && strings.HasPrefix(string(c.Type), "Peer") && len(validation.IsDNS1123Subdomain(suspect)) == 0 {
		listed := func(p Problem) bool { return p.Reason == string(c.Type) && slices.Contains(p.Hosts, suspect) }
		if s.isRebooting(suspect) || slices.ContainsFunc(s.Problems, listed) {
			return
		}
		if message = rest; suspect != host {
			message = "reported by " + host + ": " + rest
		}
		host = suspect
	}
	s.add(Problem{
		Hosts: []string{host}, Reason: string(c.Type), Message: message, Since: timeOrNil(c.LastTransitionTime), Command: conditionCommand(c, host), groupByMessage: true,
	})
}

// HasNotJoined reports whether the status comes from a host that should be in a fleet and has not reached any other host.
func (s *Status) HasNotJoined() bool {
	return s.Hosts.Total == 1 && slices.ContainsFunc(s.Problems, func(p Problem) bool { return p.Reason == "NotJoined" })
}

// unstablePods returns the problem that a host reports with the condition daemonset.NodePodsUnstable.
func unstablePods(host string, c corev1.NodeCondition) Problem {
	p := Problem{Hosts: []string{host}, Reason: string(c.Type), Message: c.Message, Since: timeOrNil(c.LastTransitionTime), Command: conditionCommand(c, host)}
	if pod, ok := daemonset.UnstablePodIn(c.Message); ok {
		p.Namespace, p.Pod, p.Command = pod.Namespace, pod.Name, "picket describe pod "+pod.Name+NamespaceFlag(pod.Namespace)
	}
	return p
}

// conditionCommands has the next command for the Node conditions that have a better one than picket describe node. HOST stands for
// the name of the host.
var conditionCommands = map[corev1.NodeConditionType]string{
	"DefaultRuntimeUnusable":  "containerd config dump | grep -i runtime  # on HOST",
	"DiskPressure":            "df -h; df -i  # on HOST",
	"JoinTokenPending":        "journalctl -u picketd -p warning  # on HOST; picketd retries until you fix the cause, or replace or remove the token file",
	"MemoryPressure":          "free -m; ps aux --sort=-rss | head  # on HOST",
	"NotJoined":               "picketd check  # on HOST, after you fix the firewall or picketd.yaml",
	"ObjectsOutdated":         "journalctl -u picketd -p warning  # on HOST",
	"OperationFailing":        "journalctl -u picketd -p warning  # on HOST",
	"PIDPressure":             "ps -eo nlwp,cmd --sort=-nlwp | head  # on HOST",
	"PeerCannotJoin":          "picket status  # on HOST",
	"PodNetworkNotReady":      "picket get pods -A --field-selector spec.nodeName=HOST  # check the network plugin's pod, or apply its DaemonSet",
	"PodAddressesOutdated":    "picket get pods -A -o wide --field-selector spec.nodeName=HOST",
	"RestartNeeded":           "systemctl restart picketd  # on HOST; its containers keep running",
	"ServiceConflict":         "picket get services -A",
	"ServiceEndpointsOmitted": "picket get endpoints -A",
	"ServiceProxyMissing":     "picket get pods -A --field-selector spec.nodeName=HOST",
	"StorageFailed":           "df -h; df -i; dmesg | tail  # on HOST",
	"WriteOverwritten":        "picket get events -A --field-selector reason=Overwritten",
}

// conditionCommand returns the command that repairs a condition of a host, or shows its details.
func conditionCommand(c corev1.NodeCondition, host string) string {
	command := cmp.Or(conditionCommands[c.Type], "picket describe node HOST")
	if c.Type == "PeerUnreachable" {
		command = connectionCommand(c.Message)
	}
	return strings.ReplaceAll(command, "HOST", host)
}

// connectionCommand returns the command for the cause of a failed connection check, which only the message has. The package depends on
// iptables, but a host may lack nft and ip.
func connectionCommand(message string) string {
	switch {
	case strings.Contains(message, "; open "):
		return "nft list ruleset 2>/dev/null; iptables-save  # on HOST, then on the other host; look for a rule or policy that blocks the port"
	case strings.Contains(message, "MTU"):
		return "grep . /sys/class/net/*/mtu  # on HOST, then on the other host; no MTU may exceed that of the network between them"
	}
	return "date -u; picketd check  # on HOST, then on the other host"
}

// plainMessages replaces the kubelet's messages, which Nodes keep for tools that expect them.
var plainMessages = map[string]string{
	"kubelet has disk pressure":                 "the disk that holds dataDir or containerd's data is low on space or inodes (DiskPressure)",
	"kubelet has insufficient memory available": "the host is low on memory (MemoryPressure)",
	"kubelet has insufficient PID available":    "the host is low on process IDs (PIDPressure)",
}

// addKeys reports the hosts whose gossip keys or authorities differ from the majority: their files are outdated, or a rotation is in
// progress.
func (s *Status) addKeys(nodes []corev1.Node) {
	s.addOutliers(nodes, pki.AnnotationGossipKeys, "OtherGossipKeys", "the gossip keys differ: this host has %s, but most hosts have %s")
	s.addOutliers(nodes, pki.AnnotationAuthorities, "OtherAuthorities", "the CA bundle (ca.crt) differs: this host has %s, but most hosts have %s")
}

// addOutliers reports the hosts whose annotation differs from the most common value. Hosts without the annotation are ignored.
func (s *Status) addOutliers(nodes []corev1.Node, annotation, reason, message string) {
	hosts, most := map[string]int{}, ""
	for _, n := range nodes {
		value := n.Annotations[annotation]
		if hosts[value]++; value != "" && (most == "" || hosts[value] > hosts[most]) {
			most = value
		}
	}
	for _, n := range nodes {
		if value := n.Annotations[annotation]; value != "" && value != most {
			s.add(Problem{Hosts: []string{n.Name}, Reason: reason, Message: fmt.Sprintf(message, value, most), Command: "picket describe node " + n.Name, groupByMessage: true})
		}
	}
}
