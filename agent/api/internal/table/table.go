// Package table prints objects as kubectl shows them.
package table

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/manifest/clustercidr"
	"github.com/picketd/picket/internal/protocol/wellknown"
	"github.com/picketd/picket/internal/spec/statusof"
)

// Printer prints objects of one kind as a table for kubectl. Columns and cells are those of Kubernetes' own printers.
type Printer struct {
	Columns []metav1.TableColumnDefinition
	Cells   func(obj manifest.Object, now time.Time) []any
}

func stringColumn(name, description string) metav1.TableColumnDefinition {
	return metav1.TableColumnDefinition{Name: name, Type: "string", Description: description}
}

func integerColumn(name, description string) metav1.TableColumnDefinition {
	return metav1.TableColumnDefinition{Name: name, Type: "integer", Description: description}
}

// wide shows a column only with -o wide.
func wide(c metav1.TableColumnDefinition) metav1.TableColumnDefinition {
	c.Priority = 1
	return c
}

var (
	nameColumn = metav1.TableColumnDefinition{Name: "Name", Type: "string", Format: "name", Description: "Name must be unique within a namespace."}
	ageColumn  = stringColumn("Age", "Time since the object was created.")
)

// PartialMetadata returns the object without spec, data and status.
func PartialMetadata(obj manifest.Object) *metav1.PartialObjectMetadata {
	m := metav1.PartialObjectMetadata{
		TypeMeta: metav1.TypeMeta{APIVersion: metav1.SchemeGroupVersion.String(), Kind: "PartialObjectMetadata"},
	}
	if accessor, ok := obj.(metav1.ObjectMetaAccessor); ok {
		if meta, ok := accessor.GetObjectMeta().(*metav1.ObjectMeta); ok {
			m.ObjectMeta = *meta
		}
	}
	return &m
}

// age is the time since t in the short form of kubectl ("5m", "3d").
func age(t metav1.Time, now time.Time) string {
	if t.IsZero() {
		return "<unknown>"
	}
	return duration.HumanDuration(now.Sub(t.Time))
}

func orNone(s string) string    { return cmp.Or(s, "<none>") }
func orUnknown(s string) string { return cmp.Or(s, "<unknown>") }

// containerCells returns the cells of the wide columns Containers and Images.
func containerCells(containers []corev1.Container) (names, images string) {
	var n, i []string
	for _, c := range containers {
		n, i = append(n, c.Name), append(i, c.Image)
	}
	return strings.Join(n, ","), strings.Join(i, ",")
}

// Plain prints objects that picket stores but does not use.
var Plain = Printer{
	Columns: []metav1.TableColumnDefinition{nameColumn, ageColumn},
	Cells: func(obj manifest.Object, now time.Time) []any {
		return []any{obj.GetName(), age(obj.GetCreationTimestamp(), now)}
	},
}

// ClusterCIDRs prints ClusterCIDRs.
var ClusterCIDRs = Printer{
	Columns: []metav1.TableColumnDefinition{
		nameColumn, stringColumn("PerNodeHostBits", "The host bits in the pod range of each host."),
		stringColumn("IPv4", "The IPv4 range."), stringColumn("IPv6", "The IPv6 range."), ageColumn,
	},
	Cells: func(obj manifest.Object, now time.Time) []any {
		c := obj.(*clustercidr.ClusterCIDR)
		return []any{c.Name, fmt.Sprint(c.Spec.PerNodeHostBits), cmp.Or(c.Spec.IPv4, "<none>"), cmp.Or(c.Spec.IPv6, "<none>"), age(c.CreationTimestamp, now)}
	},
}

// RuntimeClasses prints RuntimeClasses.
var RuntimeClasses = Printer{
	Columns: []metav1.TableColumnDefinition{nameColumn, stringColumn("Handler", "The runtime in containerd's configuration."), ageColumn},
	Cells: func(obj manifest.Object, now time.Time) []any {
		c := obj.(*nodev1.RuntimeClass)
		return []any{c.Name, c.Handler, age(c.CreationTimestamp, now)}
	},
}

// Leases prints Leases.
var Leases = Printer{
	Columns: []metav1.TableColumnDefinition{nameColumn, stringColumn("Holder", "Current holder of the lease."), ageColumn},
	Cells: func(obj manifest.Object, now time.Time) []any {
		l := obj.(*coordinationv1.Lease)
		return []any{l.Name, ptr.Deref(l.Spec.HolderIdentity, ""), age(l.CreationTimestamp, now)}
	},
}

// ConfigMaps prints ConfigMaps.
var ConfigMaps = Printer{
	Columns: []metav1.TableColumnDefinition{nameColumn, integerColumn("Data", "Number of keys."), ageColumn},
	Cells: func(obj manifest.Object, now time.Time) []any {
		cm := obj.(*corev1.ConfigMap)
		return []any{cm.Name, int64(len(cm.Data) + len(cm.BinaryData)), age(cm.CreationTimestamp, now)}
	},
}

// Secrets prints Secrets.
var Secrets = Printer{
	Columns: []metav1.TableColumnDefinition{nameColumn, stringColumn("Type", "Type of the secret."), integerColumn("Data", "Number of keys."), ageColumn},
	Cells: func(obj manifest.Object, now time.Time) []any {
		s := obj.(*corev1.Secret)
		return []any{s.Name, string(s.Type), int64(len(s.Data)), age(s.CreationTimestamp, now)}
	},
}

// Namespaces prints Namespaces.
var Namespaces = Printer{
	Columns: []metav1.TableColumnDefinition{nameColumn, stringColumn("Status", "Active or Terminating."), ageColumn},
	Cells: func(obj manifest.Object, now time.Time) []any {
		ns := obj.(*corev1.Namespace)
		return []any{ns.Name, string(ns.Status.Phase), age(ns.CreationTimestamp, now)}
	},
}

// Nodes prints Nodes.
var Nodes = Printer{
	Columns: []metav1.TableColumnDefinition{
		nameColumn,
		stringColumn("Status", "Whether the host is ready to run pods."),
		stringColumn("Roles", "Roles from the node's labels, and door if the host accepts writes."),
		ageColumn,
		stringColumn("Version", "Version of the agent."),
		wide(stringColumn("Internal-IP", "Address within the fleet.")),
		wide(stringColumn("External-IP", "External address of the host.")),
		wide(stringColumn("OS-Image", "Operating system.")),
		wide(stringColumn("Kernel-Version", "Kernel.")),
		wide(stringColumn("Container-Runtime", "Runtime and its version.")),
	},
	Cells: func(obj manifest.Object, now time.Time) []any {
		n := obj.(*corev1.Node)
		info := n.Status.NodeInfo
		return []any{
			n.Name, nodeStatus(n), nodeRoles(n), age(n.CreationTimestamp, now), info.KubeletVersion,
			nodeAddress(n, corev1.NodeInternalIP), nodeAddress(n, corev1.NodeExternalIP),
			orUnknown(info.OSImage), kernelVersion(info), orUnknown(info.ContainerRuntimeVersion),
		}
	},
}

func kernelVersion(info corev1.NodeSystemInfo) string {
	if info.Architecture == "" {
		return orUnknown(info.KernelVersion)
	}
	return orUnknown(info.KernelVersion) + " (" + info.Architecture + ")"
}

func nodeStatus(n *corev1.Node) string {
	status := "Unknown"
	if ready := statusof.Node(n, corev1.NodeReady); ready.Status == corev1.ConditionTrue {
		status = "Ready"
	} else if ready.Type != "" {
		status = "NotReady"
	}
	if n.Spec.Unschedulable {
		status += ",SchedulingDisabled"
	}
	if fleetinfo.IsRebooting(n.Annotations) {
		status += ",Rebooting"
	}
	return status
}

func nodeRoles(n *corev1.Node) string {
	var roles []string
	if n.Annotations[wellknown.AnnotationDoor] == "true" { // not a label, so that a new certificate moves no pods
		roles = append(roles, "door")
	}
	for key, value := range n.Labels {
		if role, ok := strings.CutPrefix(key, "node-role.kubernetes.io/"); ok && role != "" {
			roles = append(roles, role)
		} else if key == "kubernetes.io/role" && value != "" {
			roles = append(roles, value)
		}
	}
	slices.Sort(roles)
	return orNone(strings.Join(slices.Compact(roles), ","))
}

func nodeAddress(n *corev1.Node, kind corev1.NodeAddressType) string {
	for _, a := range n.Status.Addresses {
		if a.Type == kind {
			return a.Address
		}
	}
	return "<none>"
}

// Events prints events.
var Events = Printer{
	Columns: []metav1.TableColumnDefinition{
		stringColumn("Last Seen", "Time since the event last occurred."),
		stringColumn("Type", "Normal or Warning."),
		stringColumn("Reason", "A short, machine understandable reason."),
		stringColumn("Object", "Object that the event is about."),
		wide(stringColumn("Subobject", "Field or container that the event is about.")),
		wide(stringColumn("Source", "Component that reported the event.")),
		stringColumn("Message", "Description of the event."),
		wide(stringColumn("First Seen", "Time since the event first occurred.")),
		wide(integerColumn("Count", "Number of times that the event occurred.")),
		wide(nameColumn),
	},
	Cells: func(obj manifest.Object, now time.Time) []any {
		e := obj.(*corev1.Event)
		first, last, count := eventTimes(e)
		object := strings.ToLower(e.InvolvedObject.Kind)
		if e.InvolvedObject.Name != "" {
			object += "/" + e.InvolvedObject.Name
		}
		return []any{
			age(last, now), e.Type, e.Reason, object, e.InvolvedObject.FieldPath, eventSource(e),
			strings.TrimSpace(e.Message), age(first, now), int64(count), e.Name,
		}
	},
}

// eventTimes reads both generations of the event API: first and last timestamp, or event time and series.
func eventTimes(e *corev1.Event) (first, last metav1.Time, count int32) {
	first, last, count = e.FirstTimestamp, e.LastTimestamp, e.Count
	if first.IsZero() {
		first = metav1.Time{Time: e.EventTime.Time}
	}
	if e.Series != nil {
		last, count = metav1.Time{Time: e.Series.LastObservedTime.Time}, e.Series.Count
	} else if last.IsZero() {
		last = first
	}
	return first, last, max(count, 1)
}

func eventSource(e *corev1.Event) string {
	component, host := e.Source.Component, e.Source.Host
	if component == "" {
		component, host = e.ReportingController, e.ReportingInstance
	}
	if host != "" {
		return component + ", " + host
	}
	return component
}

// selectorText prints a label selector as kubectl does.
func selectorText(s *metav1.LabelSelector) string {
	selector, err := metav1.LabelSelectorAsSelector(s)
	if err != nil {
		return "<error>"
	}
	return orNone(selector.String())
}

// SafeCells returns the cells of an object without the control characters that kubectl would pass to the terminal. A pod writes the
// message of an Event, for example. kubectl itself handles ESC and line breaks.
func (p *Printer) SafeCells(obj manifest.Object, now time.Time) []any {
	isUnsafe := func(r rune) bool {
		return unicode.In(r, unicode.Cc, unicode.Bidi_Control) && !strings.ContainsRune("\x1b\t\n\f\r", r)
	}
	cells := p.Cells(obj, now)
	for i, cell := range cells {
		if text, ok := cell.(string); ok && strings.ContainsFunc(text, isUnsafe) {
			cells[i] = strings.Map(func(r rune) rune {
				if isUnsafe(r) {
					return unicode.ReplacementChar
				}
				return r
			}, text)
		}
	}
	return cells
}

// Row prints one object. include selects the embedded object: None, Metadata (the default) or Object.
func (p *Printer) Row(obj manifest.Object, include metav1.IncludeObjectPolicy, now time.Time) metav1.TableRow {
	row := metav1.TableRow{Cells: p.SafeCells(obj, now)}
	switch include {
	case metav1.IncludeNone:
	case metav1.IncludeObject:
		row.Object.Object = obj
	default:
		row.Object.Object = PartialMetadata(obj)
	}
	return row
}
