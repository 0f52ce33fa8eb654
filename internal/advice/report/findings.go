package report

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/spec/statusof"
)

// findingsOf returns the problems in a condition that is true.
func findingsOf(n *corev1.Node, c corev1.NodeCondition, row condition.Row) (list []finding.Finding) {
	all, _ := finding.Decode[map[string][]finding.Finding](n.Annotations)
	if sent := all[string(c.Type)]; len(sent) > 0 && !slices.ContainsFunc(sent, hasInvalidName) {
		return sent
	}
	messages := []string{cmp.Or(row.Message, c.Message)}
	if row.List {
		messages = strings.Split(c.Message, "\n")
	}
	for _, message := range messages {
		list = append(list, finding.Finding{Message: message})
	}
	return list
}

var plainPath = regexp.MustCompile(`^/[-\w./]+$`)

// hasInvalidName reports whether a finding is unsafe in a command. Any host can send a finding.
func hasInvalidName(f finding.Finding) bool {
	if f.Path != "" && !plainPath.MatchString(f.Path) {
		return true
	}
	return slices.ContainsFunc([]string{f.Host, f.Namespace, f.DaemonSet, f.Pod}, func(name string) bool {
		return name != "" && len(validation.IsDNS1123Subdomain(name)) > 0
	})
}

// causeCommands replace the command of a condition. picket's package depends on iptables, but a host may lack nft and ip.
var causeCommands = map[finding.Cause]string{
	finding.PortBlocked:      "nft list ruleset 2>/dev/null; iptables-save  # on HOST, then on the other host; look for a rule or policy that blocks the port",
	finding.LargePacketsLost: "grep . /sys/class/net/*/mtu  # on HOST, then on the other host; no MTU may exceed that of the network between them",
	finding.ClockBehind:      condition.ClockSkewed.Command,
	finding.NeedsBackup:      "picket restore BACKUP  # on HOST; without a backup, run: picket recover --accept-loss",
	finding.NeedsDoorKit:     makeDoor + "  # where the CA directory is",
	finding.NeedsRenewer:     "picket pki renewer --dir=picket-fleet && picket pki renew --dir=picket-fleet && picket pki deliver --dir=picket-fleet  # where the CA directory is",
	finding.NeedsRestart:     "systemctl restart picketd  # on HOST; it restores the file from its copy, and containers keep running",
	finding.NeedsToken:       "picket token create --host=HOST | ssh HOST picket join -  # on a door",
}

// addFinding adds a problem that a host reports with the condition c.
func (s *Status) addFinding(n *corev1.Node, c corev1.NodeCondition, row condition.Row, f finding.Finding) {
	host := n.Name
	if f.Cause == finding.NeedsDoorKit && (f.Host != "" || n.Annotations[pki.AnnotationDoor] != "true") {
		f.Cause = "" // a plain host must not get an administrator to make it a door
	}
	row.Command = withAddress(cmp.Or(causeCommands[f.Cause], row.Command), n)
	suspect := cmp.Or(f.Host, host)
	p := Problem{
		Hosts: []string{suspect}, Reason: string(c.Type), Message: f.Message, Since: timeOrNil(c.LastTransitionTime), Command: row.CommandFor(suspect),
		groupByMessage: true,
	}
	// The command of the pod that fills the disk replaces the general one.
	p.Consequence = c.Type == corev1.NodeDiskPressure && statusof.Node(n, condition.PodsFillDisk.Type).Status == corev1.ConditionTrue
	switch {
	case f.Host != "": // it is listed once, although all its neighbours may report it
		listed := func(o Problem) bool { return o.Reason == p.Reason && slices.Contains(o.Hosts, suspect) }
		if s.isRebooting(suspect) || slices.ContainsFunc(s.Problems, listed) {
			return
		}
		if suspect != host {
			p.Message = "reported by " + host + ": " + f.Message
		}
	case f.Cause == finding.OwnFilesFillDisk:
		p.Command = "picket delete pod " + f.Pod + NamespaceFlag(f.Namespace) + "  # it deletes these files, and a DaemonSet starts a new pod"
	case f.Cause == finding.VolumeFillsDisk && f.Path == "":
		p.Command = "picket status  # on " + host + "; it shows the directory"
	case f.Cause == finding.VolumeFillsDisk:
		p.Command = "du -ah " + f.Path + " | sort -h | tail  # on " + host + "; this is the daemon's data, so delete only what it does not need"
	case f.DaemonSet != "": // it gets one problem, with the message of its first host
		p.DaemonSet, p.groupByMessage = f.Namespace+"/"+f.DaemonSet, false
		p.Command = "picket logs ds/" + f.DaemonSet + NamespaceFlag(f.Namespace) + " --host " + host
	case f.Pod != "" && c.Type == condition.PodsUnstable.Type:
		p.Namespace, p.Pod, p.groupByMessage = f.Namespace, f.Pod, false
		p.Command = "picket describe pod " + f.Pod + NamespaceFlag(f.Namespace)
	case f.Pod != "":
		p.Command = "picket logs " + f.Pod + NamespaceFlag(f.Namespace)
	}
	s.add(p)
}
