package manifest

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/picketd/picket/internal/plan/daemonset"
)

// The kinds that other packages refer to. kinds.go lists all kinds.
const (
	KindDaemonSet = "DaemonSet"
	KindConfigMap = "ConfigMap"
	KindSecret    = "Secret"
	KindNamespace = "Namespace"
	KindNode      = "Node"

	KindJob            = "Job"
	KindRuntimeClass   = "RuntimeClass"
	KindService        = "Service"
	KindServiceAccount = "ServiceAccount"
	KindServiceCIDR    = "ServiceCIDR"
)

// Ref identifies one object.
type Ref struct{ Kind, Namespace, Name string }

// String returns "daemonset/default/web", or "node/host-01" for kinds without namespaces.
func (r Ref) String() string {
	if r.Namespace == "" {
		return strings.ToLower(r.Kind) + "/" + r.Name
	}
	return strings.ToLower(r.Kind) + "/" + r.Namespace + "/" + r.Name
}

// Object is an object of one of these kinds: *appsv1.DaemonSet, *corev1.ConfigMap and so on. Default, Validate and Warnings also
// accept a *corev1.Pod.
type Object interface {
	runtime.Object
	metav1.Object
}

// File is the content of one manifest file.
type File struct {
	// Objects are as the user wrote them, with their namespace filled in. Apply merges them with the stored objects and sets the
	// defaults. Each has its own text in the last-applied annotation, as kubectl apply would send it.
	Objects []Object
	// Skipped are documents of kinds that have no effect here (Ingress, Deployment, ...).
	Skipped []Skipped
	// Warnings are about fields that will not be honoured.
	Warnings []Warning
}

// Skipped is a document that was left out on purpose.
type Skipped struct {
	Document   int // 1-based
	Line       int // of the document's first line
	APIVersion string
	Kind       string
	Name       string
}

// String returns "document 3 (line 41): ClusterRole fluentd (rbac.authorization.k8s.io/v1)".
func (s Skipped) String() string {
	return fmt.Sprintf("document %d (line %d): %s %s (%s)", s.Document, s.Line, printable(s.Kind), printable(s.Name), printable(s.APIVersion))
}

// Warning describes a field that picket does not honour, and what happens instead.
type Warning struct {
	Ref   Ref
	Field string // "spec.template.spec.containers[0].livenessProbe"
	Text  string
	Line  int // in the source; 0 when unknown
}

// String returns the text that kubectl prints after "Warning: ".
func (w Warning) String() string { return w.Field + ": " + w.Text }

// Error is one error in a manifest.
type Error struct {
	Source   string // file name or "request body"
	Document int    // 1-based; 0 for the whole file
	Line     int    // 0 when unknown
	Ref      Ref    // as far as known
	Field    string // "" for the whole document
	Text     string
	// Twice is set for a duplicate field or object. kubectl sends only the last one, so a server cannot detect it.
	Twice bool
	// Dropped is set if kubectl would silently apply only part of the file.
	Dropped bool
	// Altered is set if kubectl would silently send a different value than the file has.
	Altered bool
}

// Error returns "web.yaml:12: daemonset/default/web: spec.selector: Required value". Parts that are unknown are omitted.
func (e Error) Error() string {
	var b strings.Builder
	b.WriteString(printable(e.Source))
	switch {
	case e.Line > 0:
		fmt.Fprintf(&b, ":%d", e.Line)
	case e.Document > 0:
		fmt.Fprintf(&b, ": document %d", e.Document)
	}
	if e.Ref.Kind != "" {
		b.WriteString(": " + printable(e.Ref.String()))
	}
	if e.Field != "" {
		b.WriteString(": " + printable(e.Field))
	}
	b.WriteString(": " + oneLine(e.Text))
	return b.String()
}

// Errors are all errors of one source.
type Errors []Error

// Error returns one line for each error.
func (e Errors) Error() string {
	lines := make([]string, len(e))
	for i := range e {
		lines[i] = e[i].Error()
	}
	return strings.Join(lines, "\n")
}

// orNil keeps an empty list from becoming a non-nil error.
func (e Errors) orNil() error {
	if len(e) == 0 {
		return nil
	}
	return e
}

// oneLine replaces line breaks and control characters in texts that quote a document.
func oneLine(s string) string {
	return strings.Map(func(r rune) rune {
		if strconv.IsPrint(r) {
			return r
		}
		return ' '
	}, s)
}

// printable quotes file names and other texts that contain control characters, with which an attacker could forge log lines or
// control a terminal.
func printable(s string) string {
	if !utf8.ValidString(s) || strings.ContainsFunc(s, func(r rune) bool { return !strconv.IsPrint(r) }) {
		return strconv.Quote(s)
	}
	return s
}

// PodUnstable is the condition of a pod that fails repeatedly, see daemonset.PodUnstable.
const PodUnstable = daemonset.PodUnstable
