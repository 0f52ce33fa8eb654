// Package finding has the facts about a problem for which Kubernetes' types have no field. Agents publish them in an annotation, so that
// the health report does not depend on the wording of messages.
package finding

import (
	"encoding/json"
	"strings"
)

// Annotation is JSON. On a Node it maps the types of conditions to lists of Finding. On a daemonset.Why it has Images.
const Annotation = "picket.io/findings"

// Finding is one of the problems that a Node condition reports.
type Finding struct {
	// Message is only shown. It need not name Host or DaemonSet, because the report lists the problem under them.
	Message string `json:"message"`
	// Host probably has the fault, which its neighbours may also report.
	Host  string `json:"host,omitempty"`
	Cause Cause  `json:"cause,omitempty"`
	// Namespace is that of the DaemonSet or Pod that has the problem.
	Namespace string `json:"namespace,omitempty"`
	DaemonSet string `json:"daemonSet,omitempty"`
	Pod       string `json:"pod,omitempty"`
	// Path is the directory of VolumeFillsDisk.
	Path string `json:"path,omitempty"`
}

// Cause is a cause that needs another command than that of its condition. The report ignores a cause that it does not know.
type Cause string

// These are the causes of a failed connection check.
const (
	PortBlocked      Cause = "PortBlocked"
	LargePacketsLost Cause = "LargePacketsLost"
)

// These causes name what fills a disk: files that go with their pod, or a directory that outlasts it.
const (
	OwnFilesFillDisk Cause = "OwnFilesFillDisk"
	VolumeFillsDisk  Cause = "VolumeFillsDisk"
)

// These causes name what a host needs.
const (
	ClockBehind  Cause = "ClockBehind"
	NeedsBackup  Cause = "NeedsBackup"
	NeedsDoorKit Cause = "NeedsDoorKit"
	NeedsRenewer Cause = "NeedsRenewer"
	NeedsRestart Cause = "NeedsRestart"
	NeedsToken   Cause = "NeedsToken"
)

// NeedsCertificate returns the cause for a host from picket init or picket join that has no usable certificate.
func NeedsCertificate(door bool) Cause {
	if door {
		return NeedsDoorKit
	}
	return NeedsToken
}

// Of returns the findings of a condition that has one message; none if it has no special cause.
func Of(message string, cause Cause) []Finding {
	if cause == "" {
		return nil
	}
	return []Finding{{Message: message, Cause: cause}}
}

// Message returns the message of a condition: one line for each finding.
func Message(findings ...Finding) string {
	lines := make([]string, len(findings))
	for i, f := range findings {
		switch {
		case f.Host != "":
			lines[i] = f.Host + ": "
		case f.DaemonSet != "":
			lines[i] = "DaemonSet " + f.Namespace + "/" + f.DaemonSet + ": "
		}
		lines[i] += f.Message
	}
	return strings.Join(lines, "\n")
}

// Images describes a revision with a wrong image name.
type Images struct {
	// NotFound lists the references that their registries do not have.
	NotFound []string `json:"notFound"`
	// PullFails lists the hosts that keep their old pod because they cannot pull an image of the new pod.
	PullFails []string `json:"pullFails,omitempty"`
}

// Value is the content of Annotation.
type Value interface{ map[string][]Finding | Images }

// Encode returns the value of Annotation.
func Encode[V Value](v V) string {
	text, _ := json.Marshal(v) // it has only strings
	return string(text)
}

// Decode returns the content of Annotation. ok is false if the annotation is missing or invalid.
func Decode[V Value](annotations map[string]string) (v V, ok bool) {
	text, found := annotations[Annotation]
	if !found || json.Unmarshal([]byte(text), &v) != nil {
		return *new(V), false
	}
	return v, true
}
