// Package stopped describes the daemons that users have stopped on single hosts. Each host owns its stops, and shows them on its Node.
package stopped

import (
	"encoding/json"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// Annotation is a List as JSON.
const Annotation = "picket.io/stopped"

// Action is what a user does to a daemon on a host.
type Action string

// These are the actions.
const (
	ActionStop    Action = "stop"
	ActionStart   Action = "start"
	ActionRestart Action = "restart"
)

// Past returns the action as a past participle.
func (a Action) Past() string {
	if a == ActionStop {
		return "stopped"
	}
	return string(a) + "ed"
}

// Stop keeps the pods of a DaemonSet off a host. It applies to the name, so it outlasts the deletion of the DaemonSet.
type Stop struct {
	Namespace string    `json:"namespace"`
	DaemonSet string    `json:"daemonSet"`
	User      string    `json:"user"`
	Since     time.Time `json:"since"`
}

// String returns "stopped by USER at TIME".
func (s Stop) String() string {
	return "stopped by " + s.User + " at " + s.Since.UTC().Format(time.RFC3339)
}

// List has the stops of one host.
type List []Stop

// On returns the stops of a host.
func On(node *corev1.Node) (list List) {
	text, found := node.Annotations[Annotation]
	if !found || json.Unmarshal([]byte(text), &list) != nil { // only the agent writes the annotation
		return nil
	}
	return list
}

// Encode returns the value of Annotation; "" for an empty list.
func (l List) Encode() string {
	if len(l) == 0 {
		return ""
	}
	text, _ := json.Marshal(l) // its times come from a clock or from JSON
	return string(text)
}

// Of returns the stop of a DaemonSet, or nil.
func (l List) Of(namespace, name string) *Stop {
	for _, s := range l {
		if s.isOf(namespace, name) {
			return &s
		}
	}
	return nil
}

// Without returns a copy of the list that lacks the stop of a DaemonSet.
func (l List) Without(namespace, name string) List {
	return slices.DeleteFunc(slices.Clone(l), func(s Stop) bool { return s.isOf(namespace, name) })
}

func (s Stop) isOf(namespace, name string) bool {
	return s.Namespace == namespace && s.DaemonSet == name
}
