package report

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
)

// DaemonCondition describes a Node condition that a daemon reports.
type DaemonCondition struct {
	Daemon string `json:"daemon"` // "namespace/name"
	Bad    bool   `json:"bad"`
}

// DaemonConditions returns the conditions of a Node that daemons report, by type.
func DaemonConditions(n *corev1.Node) map[corev1.NodeConditionType]DaemonCondition {
	reporters := n.Annotations[daemonset.AnnotationConditionReporters]
	if reporters == "" {
		return nil
	}
	all := map[corev1.NodeConditionType]DaemonCondition{}
	for pair := range strings.SplitSeq(reporters, ",") {
		kind, daemon, _ := strings.Cut(pair, "=")
		for _, c := range n.Status.Conditions {
			if string(c.Type) == kind {
				all[c.Type] = DaemonCondition{Daemon: daemon, Bad: c.Status != healthyStatus(kind)}
			}
		}
	}
	return all
}

// A condition does not declare its polarity, so its type decides.
var (
	positiveType = regexp.MustCompile(`(Ready|Healthy|Available)$`)
	negatedType  = regexp.MustCompile(`(Not|Updates?|Upgrades?)(Ready|Healthy|Available)$`)
)

func healthyStatus(kind string) corev1.ConditionStatus {
	if positiveType.MatchString(kind) && !negatedType.MatchString(kind) {
		return corev1.ConditionTrue
	}
	return corev1.ConditionFalse
}

// daemonProblem returns the problem of a daemon's bad condition. The text may come from a log, so it is reduced to one printable line.
func daemonProblem(host, daemon string, c corev1.NodeCondition) Problem {
	message := fmt.Sprintf("%s reports %s=%s", daemon, c.Type, c.Status)
	if c.Reason != "" {
		message += " (" + c.Reason + ")"
	}
	if c.Message != "" {
		message += ": " + c.Message
	}
	return Problem{
		Hosts: []string{host}, Reason: string(c.Type), Message: oneLine(message), Since: timeOrNil(c.LastTransitionTime), Command: "picket describe node " + host,
	}
}

// oneLine reduces a text from another host to one printable line.
func oneLine(text string) string {
	return strings.Join(strings.FieldsFunc(text, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }), " ")
}
