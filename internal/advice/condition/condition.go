// Package condition has one row for each Node condition that picketd reports. The agent, picket status and the dashboard read the rows,
// and pods cannot write a condition that has a row.
//
// A new condition needs a row in table.go, a call of hosts.Manager.SetProblem, and a constant with a comment in package reasons. The tests
// in test/reference fail if the row is unused or the comment is missing.
package condition

import (
	"cmp"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// Row describes a Node condition.
type Row struct {
	Type corev1.NodeConditionType
	// Title is the heading of the problem in the dashboard.
	Title string
	// Command repairs the problem or shows its details. HOST stands for the name of the host. The default is picket describe node.
	Command string
	// Message replaces a kubelet's message in the health report. The Node keeps that message for tools that expect it.
	Message string
	// List means that each line of the message is a problem of its own, which several hosts may report.
	List bool
	// DuringReboot means that a host can have the condition because it stops or starts, so that it is no problem during a planned reboot.
	DuringReboot bool
}

var rows = map[corev1.NodeConditionType]Row{}

func define(r Row) Row {
	if _, taken := rows[r.Type]; taken || r.Type == "" || r.Title == "" {
		panic("the row of the condition " + string(r.Type) + " needs a unique type and a title")
	}
	rows[r.Type] = r
	return r
}

// Lookup returns the row of a type. A condition of a daemon or of a newer release gets the zero Row, which has the defaults.
func Lookup(kind corev1.NodeConditionType) (r Row, found bool) {
	r, found = rows[kind]
	return r, found
}

// CommandFor returns the command for a host.
func (r Row) CommandFor(host string) string {
	return strings.ReplaceAll(cmp.Or(r.Command, "picket describe node HOST"), "HOST", host)
}

// WithHost returns the message of the condition Ready of an unreachable host.
func WithHost(host, text string) string { return host + ": " + text }

// WithoutHost returns the text that was given to WithHost. Other messages are unchanged.
func WithoutHost(host, message string) string { return strings.TrimPrefix(message, WithHost(host, "")) }
