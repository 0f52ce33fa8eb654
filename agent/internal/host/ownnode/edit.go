package ownnode

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/internal/spec/decodelimit"
)

// The limits of the stored fields, in bytes of JSON. One daemon cannot use up the host's limit.
const maxDaemonBytes, maxHostBytes = 16 << 10, 32 << 10

// edit is a NodeChange with the facts that its result depends on.
type edit struct {
	*cache.NodeChange
	node    string
	writer  nodes.Owner
	present map[nodes.Owner]bool
	now     time.Time
}

func clone(f nodes.DaemonFields) nodes.DaemonFields {
	out := nodes.DaemonFields{Conditions: map[string]nodes.DaemonField[corev1.NodeCondition]{}, Annotations: map[string]nodes.DaemonField[string]{}}
	maps.Copy(out.Conditions, f.Conditions)
	maps.Copy(out.Annotations, f.Annotations)
	return out
}

// applyTo returns the changed fields, or an API error. A field whose content is unchanged keeps its times, and its owner unless that is gone or replaced.
func (e edit) applyTo(before nodes.DaemonFields) (nodes.DaemonFields, error) {
	if err := e.validate(); err != nil {
		return before, err
	}
	after := clone(before)
	removeOwn(e, after.Conditions, e.RemovedConditions)
	removeOwn(e, after.Annotations, e.RemovedAnnotations)
	for _, c := range e.Conditions {
		after.Conditions[string(c.Type)] = e.condition(before.Conditions[string(c.Type)], c)
	}
	for key, value := range e.Annotations {
		f := before.Annotations[key]
		if f.Value != value || !e.present[f.Owner] {
			f = nodes.DaemonField[string]{Value: value, Owner: nodes.Owner{Daemon: e.writer.Daemon}, Applier: e.Applier}
		}
		after.Annotations[key] = f
	}
	return after, e.checkSize(after)
}

// removeOwn removes the fields of the writer's daemon that are in keys, or that come from its previous apply.
func removeOwn[T any](e edit, fields map[string]nodes.DaemonField[T], keys []string) {
	maps.DeleteFunc(fields, func(key string, f nodes.DaemonField[T]) bool {
		return f.Daemon == e.writer.Daemon && (slices.Contains(keys, key) || (e.Applier != "" && f.Applier == e.Applier))
	})
}

func (e edit) condition(old nodes.DaemonField[corev1.NodeCondition], c corev1.NodeCondition) nodes.DaemonField[corev1.NodeCondition] {
	c.Message = nodes.Shorten(c.Message)
	sameStatus := old.Value.Status == c.Status
	successor := old.Daemon == e.writer.Daemon && old.Pod != "" && old.Pod != e.writer.Pod
	if sameStatus && old.Value.Reason == c.Reason && old.Value.Message == c.Message && e.present[old.Owner] && !successor {
		return old
	}
	if sameStatus {
		c.LastTransitionTime = old.Value.LastTransitionTime
	} else if c.LastTransitionTime.IsZero() || c.LastTransitionTime.Unix() == old.Value.LastTransitionTime.Unix() {
		c.LastTransitionTime = metav1.NewTime(e.now) // the client sent no time, so a patch has kept the stored time
	}
	owner := e.writer
	if c.LastHeartbeatTime.IsZero() {
		owner.Pod = "" // a repeated write by the next pod would be no change, and could not confirm the condition
	}
	return nodes.DaemonField[corev1.NodeCondition]{Value: c, Owner: owner, Applier: e.Applier}
}

var statuses = []corev1.ConditionStatus{corev1.ConditionTrue, corev1.ConditionFalse, corev1.ConditionUnknown}

func (e edit) validate() error {
	for _, key := range slices.Sorted(maps.Keys(e.Annotations)) {
		if nodes.IsReservedAnnotation(key) {
			return apierrors.NewForbidden(nodes.Resource, e.node, fmt.Errorf("a pod may not write the annotation %s, which is reserved: use another key", key))
		}
	}
	errs := apivalidation.ValidateAnnotations(e.Annotations, field.NewPath("metadata", "annotations"))
	seen := map[corev1.NodeConditionType]bool{}
	for _, c := range e.Conditions {
		if nodes.IsReservedCondition(string(c.Type)) {
			return apierrors.NewForbidden(nodes.Resource, e.node, fmt.Errorf("a pod may not write the condition %s, which picketd reports: use another type", c.Type))
		}
		path := field.NewPath("status", "conditions").Key(string(c.Type))
		errs = append(errs, metavalidation.ValidateLabelName(string(c.Type), path.Child("type"))...)
		if seen[c.Type] {
			errs = append(errs, field.Duplicate(path.Child("type"), c.Type))
		}
		seen[c.Type] = true
		if !slices.Contains(statuses, c.Status) {
			errs = append(errs, field.NotSupported(path.Child("status"), c.Status, statuses))
		}
	}
	if len(errs) > 0 {
		return apierrors.NewInvalid(schema.GroupKind{Kind: "Node"}, e.node, decodelimit.Errors(errs))
	}
	return nil
}

func (e edit) checkSize(all nodes.DaemonFields) error {
	own := clone(all)
	maps.DeleteFunc(own.Conditions, func(_ string, f nodes.DaemonField[corev1.NodeCondition]) bool { return f.Daemon != e.writer.Daemon })
	maps.DeleteFunc(own.Annotations, func(_ string, f nodes.DaemonField[string]) bool { return f.Daemon != e.writer.Daemon })
	for _, limit := range []struct {
		of     string
		fields nodes.DaemonFields
		bytes  int
	}{{"one daemon", own, maxDaemonBytes}, {"all daemons of a host", all, maxHostBytes}} {
		text, err := json.Marshal(limit.fields)
		if err != nil {
			return apierrors.NewBadRequest(err.Error())
		}
		if len(text) > limit.bytes {
			return apierrors.NewForbidden(nodes.Resource, e.node, fmt.Errorf(
				"the conditions and annotations of %s are limited to %d bytes, but would have %d bytes: write fewer or shorter values", limit.of, limit.bytes, len(text)))
		}
	}
	return nil
}
