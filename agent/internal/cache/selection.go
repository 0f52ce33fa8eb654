package cache

import (
	"cmp"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// selectableFields are the field selectors of a resource besides metadata.name and metadata.namespace.
type selectableFields struct {
	names    []string
	valuesOf func(Object) fields.Set
}

var selectable = map[schema.GroupResource]selectableFields{
	corev1.Resource("events"):     eventFields,
	corev1.Resource("namespaces"): namespaceFields,
	corev1.Resource("nodes"):      nodeFields,
	corev1.Resource("pods"):       podFields,
	corev1.Resource("secrets"):    secretFields,
	corev1.Resource("services"):   serviceFields,
}

var podFields = selectableFields{
	names: []string{
		"spec.nodeName", "spec.restartPolicy", "spec.schedulerName", "spec.serviceAccountName", "spec.hostNetwork",
		"status.phase", "status.podIP", "status.podIPs", "status.nominatedNodeName",
	},
	valuesOf: func(obj Object) fields.Set {
		pod := obj.(*corev1.Pod)
		return fields.Set{
			"spec.nodeName":            pod.Spec.NodeName,
			"spec.restartPolicy":       string(pod.Spec.RestartPolicy),
			"spec.schedulerName":       pod.Spec.SchedulerName,
			"spec.serviceAccountName":  pod.Spec.ServiceAccountName,
			"spec.hostNetwork":         strconv.FormatBool(pod.Spec.HostNetwork),
			"status.phase":             string(pod.Status.Phase),
			"status.podIP":             pod.Status.PodIP,
			"status.podIPs":            pod.Status.PodIP,
			"status.nominatedNodeName": pod.Status.NominatedNodeName,
		}
	},
}

var nodeFields = selectableFields{
	names: []string{"spec.unschedulable"},
	valuesOf: func(obj Object) fields.Set {
		return fields.Set{"spec.unschedulable": strconv.FormatBool(obj.(*corev1.Node).Spec.Unschedulable)}
	},
}

var namespaceFields = selectableFields{
	names: []string{"status.phase"},
	valuesOf: func(obj Object) fields.Set {
		return fields.Set{"status.phase": string(obj.(*corev1.Namespace).Status.Phase)}
	},
}

var secretFields = selectableFields{
	names:    []string{"type"},
	valuesOf: func(obj Object) fields.Set { return fields.Set{"type": string(obj.(*corev1.Secret).Type)} },
}

var serviceFields = selectableFields{
	names: []string{"spec.clusterIP", "spec.type"},
	valuesOf: func(obj Object) fields.Set {
		spec := &obj.(*corev1.Service).Spec
		return fields.Set{"spec.clusterIP": spec.ClusterIP, "spec.type": string(spec.Type)}
	},
}

var eventFields = selectableFields{
	names: []string{
		"involvedObject.kind", "involvedObject.namespace", "involvedObject.name", "involvedObject.uid", "involvedObject.apiVersion",
		"involvedObject.resourceVersion", "involvedObject.fieldPath", "reason", "reportingComponent", "source", "type",
	},
	valuesOf: func(obj Object) fields.Set {
		event := obj.(*corev1.Event)
		return fields.Set{
			"involvedObject.kind":            event.InvolvedObject.Kind,
			"involvedObject.namespace":       event.InvolvedObject.Namespace,
			"involvedObject.name":            event.InvolvedObject.Name,
			"involvedObject.uid":             string(event.InvolvedObject.UID),
			"involvedObject.apiVersion":      event.InvolvedObject.APIVersion,
			"involvedObject.resourceVersion": event.InvolvedObject.ResourceVersion,
			"involvedObject.fieldPath":       event.InvolvedObject.FieldPath,
			"reason":                         event.Reason,
			"reportingComponent":             event.ReportingController,
			"source":                         cmp.Or(event.Source.Component, event.ReportingController),
			"type":                           event.Type,
		}
	},
}

// Selection selects objects of a resource for a list, watch or deletion. The zero value selects all.
type Selection struct {
	Resource  schema.GroupResource
	Namespace string // "": all
	Labels    labels.Selector
	Fields    fields.Selector
	// Name is set if the field selector matches exactly one name, as in most watches of kubectl.
	Name string
	// Only has the objects that the caller may see; nil means all.
	Only map[Key]bool
}

// IsSelectable reports whether a field selector of a resource may use a field.
func IsSelectable(gr schema.GroupResource, field string, namespaced bool) bool {
	if field == "metadata.name" || (field == "metadata.namespace" && namespaced) {
		return true
	}
	return slices.Contains(selectable[gr].names, field)
}

func (s Selection) IsEmpty() bool {
	return s.Only == nil && (s.Labels == nil || s.Labels.Empty()) && (s.Fields == nil || s.Fields.Empty())
}

// MatchesEntry reports whether an entry is selected. It builds the object of a Recipe only if necessary.
func (s Selection) MatchesEntry(e Entry) bool {
	if e.named == nil || (s.Namespace != "" && e.GetNamespace() != s.Namespace) || (s.Name != "" && e.GetName() != s.Name) {
		return false
	}
	if s.Only != nil && !s.Only[Key{e.GetNamespace(), e.GetName()}] {
		return false
	}
	if s.IsEmpty() {
		return true
	}
	if r, ok := e.named.(Recipe); ok && r.Excluded(s.Labels, s.Fields) {
		return false
	}
	return s.Matches(e.Object())
}

// Matches reports whether the object is selected. It is on the hot path of lists and watches, so it builds the field set lazily.
func (s Selection) Matches(obj Object) bool {
	if obj == nil || (s.Namespace != "" && obj.GetNamespace() != s.Namespace) || (s.Name != "" && obj.GetName() != s.Name) {
		return false
	}
	if s.Labels != nil && !s.Labels.Empty() && !s.Labels.Matches(labels.Set(obj.GetLabels())) {
		return false
	}
	return s.Fields == nil || s.Fields.Empty() || s.Fields.Matches(s.fieldSet(obj))
}

func (s Selection) fieldSet(obj Object) fields.Set {
	set := fields.Set{}
	if f, ok := selectable[s.Resource]; ok {
		set = f.valuesOf(obj)
	}
	set["metadata.name"] = obj.GetName()
	set["metadata.namespace"] = obj.GetNamespace()
	return set
}
