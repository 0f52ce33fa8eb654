package api

import (
	"cmp"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/picketd/picket/internal/spec/decodelimit"
)

// selectableFields are the field selectors of a resource besides metadata.name and metadata.namespace.
type selectableFields struct {
	names    []string
	valuesOf func(Object) fields.Set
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

// selection selects objects of a resource for a list, watch or deletion. The zero value selects all.
type selection struct {
	resource  *resource
	namespace string // "": all
	labels    labels.Selector
	fields    fields.Selector
	// name is set if the field selector matches exactly one name, as in most watches of kubectl.
	name string
	// only has the objects that the caller may see; nil means all.
	only map[objectKey]bool
}

// newSelection parses the selectors of a list or watch. Unknown fields are refused: ignoring one would select too much.
func newSelection(r *resource, namespace, labelSelector, fieldSelector string) (selection, error) {
	asked := r
	r = r.storedAs()
	s := selection{resource: r, namespace: namespace}
	err := cmp.Or(decodelimit.Selector(labelSelector), decodelimit.Selector(fieldSelector))
	if err != nil {
		return s, apierrors.NewBadRequest(err.Error())
	}
	s.labels, err = labels.Parse(labelSelector)
	if err != nil {
		return s, apierrors.NewBadRequest(err.Error())
	}
	s.fields, err = fields.ParseAndTransformSelector(fieldSelector, asked.storedField)
	if err != nil {
		return s, apierrors.NewBadRequest(err.Error())
	}
	for _, requirement := range s.fields.Requirements() {
		if !r.Fields.supports(requirement.Field, r.Namespaced) {
			return s, apierrors.NewBadRequest("field label not supported: " + requirement.Field)
		}
	}
	s.name, _ = s.fields.RequiresExactMatch("metadata.name")
	return s, nil
}

func (f selectableFields) supports(field string, namespaced bool) bool {
	if field == "metadata.name" || (field == "metadata.namespace" && namespaced) {
		return true
	}
	return slices.Contains(f.names, field)
}

func (s selection) isEmpty() bool {
	return s.only == nil && (s.labels == nil || s.labels.Empty()) && (s.fields == nil || s.fields.Empty())
}

// matchesEntry reports whether an entry is selected. It builds the object of a Recipe only if necessary.
func (s selection) matchesEntry(e entry) bool {
	if e.named == nil || (s.namespace != "" && e.GetNamespace() != s.namespace) || (s.name != "" && e.GetName() != s.name) {
		return false
	}
	if s.only != nil && !s.only[objectKey{e.GetNamespace(), e.GetName()}] {
		return false
	}
	if s.isEmpty() {
		return true
	}
	if r, ok := e.named.(Recipe); ok && r.Excluded(s.labels, s.fields) {
		return false
	}
	return s.matches(e.object())
}

// matches reports whether the object is selected. It is on the hot path of lists and watches, so it builds the field set lazily.
func (s selection) matches(obj Object) bool {
	if obj == nil || (s.namespace != "" && obj.GetNamespace() != s.namespace) || (s.name != "" && obj.GetName() != s.name) {
		return false
	}
	if s.labels != nil && !s.labels.Empty() && !s.labels.Matches(labels.Set(obj.GetLabels())) {
		return false
	}
	return s.fields == nil || s.fields.Empty() || s.fields.Matches(s.fieldSet(obj))
}

func (s selection) fieldSet(obj Object) fields.Set {
	set := fields.Set{}
	if s.resource.Fields.valuesOf != nil {
		set = s.resource.Fields.valuesOf(obj)
	}
	set["metadata.name"] = obj.GetName()
	set["metadata.namespace"] = obj.GetNamespace()
	return set
}
