package api

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/agent/internal/cache"
)

// podWriter serves the writes that the ceiling allows a pod: Events, its own Node and, on the keeper, Leases.
type podWriter struct {
	objects  *objectWriter
	accounts *accountAuthorizer
}

// isPodWrite reports whether an authorized request of a service account is for podWriter.
func (c *call) isPodWrite() bool {
	return c.resource != nil && c.isWrite() && (c.name != "" || c.verb == verbCreate)
}

func (c *call) isApply() bool {
	return c.verb == verbPatch && types.PatchType(mediaType(c.Header.Get("Content-Type"))) == types.ApplyYAMLPatchType
}

func (p podWriter) serve(w http.ResponseWriter, c *call) error {
	if c.user.pod() == nil {
		return c.errForbidden("writing as a service account requires the token of a pod; impersonation is not supported")
	}
	if !c.writes.Allow() {
		return apierrors.NewTooManyRequests(fmt.Sprintf("a pod may send at most %d writes per second", podWriteRate), 1)
	}
	c.objectSize = c.targetObjectSize(p.objects.cache)
	if c.resource.Kind == "Node" {
		return p.writeNode(w, c)
	}
	if err := c.checkVerb(); err != nil {
		return err
	}
	switch c.verb {
	case verbCreate:
		return p.objects.create(w, c)
	case verbDelete:
		return p.objects.delete(w, c)
	}
	if _, err := c.cachedObject(p.objects.cache); err != nil && c.isApply() {
		creation := c.rbacRequest()
		creation.Verb = verbCreate
		if why := p.accounts.refusal(c.user, creation); why != "" {
			return c.errForbidden(why)
		}
	}
	return p.objects.updateOrPatch(w, c)
}

// nodeEdit is a decoded update, patch or apply.
type nodeEdit struct {
	// result returns the Node that the client asks for, and warnings about the request.
	result  func(current cache.Object) (cache.Object, []string, error)
	applied *corev1.Node // the manifest of an apply; nil for other requests
	manager string       // of an apply
}

// writeNode retries on conflicts, unless the client specified a resourceVersion.
func (p podWriter) writeNode(w http.ResponseWriter, c *call) error {
	edit, err := p.decodeEdit(w, c)
	if err != nil {
		return err
	}
	for attempt := 1; ; attempt++ {
		before, err := c.cachedObject(p.objects.cache)
		if err != nil {
			return err
		}
		before = c.view(before) // an update sends back what the pod has read
		after, warnings, err := edit.result(before)
		if err != nil {
			return err
		}
		status := after.(*corev1.Node).Status
		pinned, err := c.preserveServerFields(after, before)
		if err != nil {
			return err
		}
		if c.sub != nil {
			after.(*corev1.Node).Status = status
		} else if !equalJSON(status, before.(*corev1.Node).Status) {
			warnings = append(warnings, "status is ignored: write it to nodes/status")
		}
		if field := fixedNodeField(before.(*corev1.Node), after.(*corev1.Node)); field != "" {
			return c.errForbidden(aboveCeiling + "a pod may change only the conditions and annotations of its Node, not " + field)
		}
		change := edit.change(c, before.(*corev1.Node), after.(*corev1.Node))
		written, err := p.objects.backend.Write(c.Context(), cache.Write{
			Resource: c.resource.GroupResource(), Name: c.name, NodeChange: change, Pod: c.user.pod(),
			ResourceVersion: before.GetResourceVersion(), Author: c.user.name, DryRun: c.dryRun,
		})
		if apierrors.IsConflict(err) && !pinned && attempt < writeAttempts {
			continue
		}
		if err != nil {
			return err
		}
		response.Warn(w, append(warnings, nodeChangeWarnings(change, written.(*corev1.Node))...))
		return c.writeObject(w, http.StatusOK, written)
	}
}

func (p podWriter) decodeEdit(w http.ResponseWriter, c *call) (nodeEdit, error) {
	if c.verb == verbUpdate {
		opts, err := c.updateOptions()
		if err != nil {
			return nodeEdit{}, err
		}
		obj, warnings, err := p.objects.decodeObject(w, c, opts)
		if err != nil {
			return nodeEdit{}, err
		}
		return nodeEdit{result: func(cache.Object) (cache.Object, []string, error) {
			return obj.DeepCopyObject().(cache.Object), slices.Clone(warnings), nil
		}}, nil
	}
	kind, opts, body, err := c.readPatch(w)
	if err != nil {
		return nodeEdit{}, err
	}
	var edit nodeEdit
	if kind == types.ApplyYAMLPatchType { // Nodes have no managed fields for pods, so an apply is a strategic merge patch
		edit.applied, body, err = decodeAppliedNode(w, body, opts)
		if err != nil {
			return nodeEdit{}, err
		}
		kind, edit.manager = types.StrategicMergePatchType, opts.manager
	}
	problems, err := checkPatch(kind, body)
	edit.result = func(current cache.Object) (cache.Object, []string, error) {
		return patchObject(c, opts, current, patchBody{body, slices.Clone(problems)}, patchers[kind])
	}
	return edit, err
}

// decodeAppliedNode returns the manifest of a server-side apply, as an object and as JSON.
func decodeAppliedNode(w http.ResponseWriter, body []byte, opts writeOptions) (*corev1.Node, []byte, error) {
	wanted, warnings, err := decodeManifest(body, opts)
	if err != nil {
		return nil, nil, err
	}
	response.Warn(w, warnings)
	node := &corev1.Node{}
	body, err = json.Marshal(wanted.Object)
	if err == nil {
		err = json.Unmarshal(body, node)
	}
	if err != nil {
		return nil, nil, apierrors.NewBadRequest("error decoding patch: " + err.Error())
	}
	return node, body, nil
}

// fixedNodeField returns a changed field that pods may not change, or "" if there is none.
func fixedNodeField(before, after *corev1.Node) string {
	meta, status := after.ObjectMeta, after.Status
	meta.Annotations, meta.ManagedFields, status.Conditions = before.Annotations, before.ManagedFields, before.Status.Conditions
	switch {
	case !maps.Equal(before.Labels, after.Labels):
		return "metadata.labels, which decide where pods run and which hosts get Secrets"
	case !equalJSON(before.Spec, after.Spec):
		return "spec, whose taints and cordon decide where pods run"
	case !equalJSON(before.ObjectMeta, meta):
		return "other fields of metadata"
	case !equalJSON(before.Status, status):
		return "other fields of status, which the host reports"
	}
	return ""
}

// equalJSON compares values as clients see them: times have whole seconds.
func equalJSON(a, b any) bool {
	x, _ := json.Marshal(a) // API types can always be encoded
	y, _ := json.Marshal(b)
	return slices.Equal(x, y)
}

// change returns the differences between two Nodes or, for an apply, the content of its manifest.
func (e nodeEdit) change(c *call, before, after *corev1.Node) *cache.NodeChange {
	if e.applied != nil {
		change := &cache.NodeChange{Annotations: e.applied.Annotations, Applier: c.resourceName() + " " + e.manager}
		if c.sub != nil {
			change.Conditions = e.applied.Status.Conditions
		}
		return change
	}
	change := &cache.NodeChange{Annotations: map[string]string{}}
	for key, value := range after.Annotations {
		if old, ok := before.Annotations[key]; !ok || old != value {
			change.Annotations[key] = value
		}
	}
	for _, key := range slices.Sorted(maps.Keys(before.Annotations)) {
		if !metav1.HasAnnotation(after.ObjectMeta, key) {
			change.RemovedAnnotations = append(change.RemovedAnnotations, key)
		}
	}
	for _, condition := range after.Status.Conditions {
		if !equalJSON(findCondition(before, condition.Type), condition) {
			change.Conditions = append(change.Conditions, condition)
		}
	}
	for _, condition := range before.Status.Conditions {
		if findCondition(after, condition.Type) == nil {
			change.RemovedConditions = append(change.RemovedConditions, string(condition.Type))
		}
	}
	return change
}

func findCondition(node *corev1.Node, kind corev1.NodeConditionType) *corev1.NodeCondition {
	if i := slices.IndexFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Type == kind }); i >= 0 {
		return &node.Status.Conditions[i]
	}
	return nil
}

// nodeChangeWarnings lists the parts of a change that the resulting Node does not show.
func nodeChangeWarnings(n *cache.NodeChange, result *corev1.Node) (list []string) {
	for _, key := range slices.Sorted(maps.Keys(n.Annotations)) {
		if result.Annotations[key] != n.Annotations[key] {
			list = append(list, fmt.Sprintf("annotation %s was not changed, because a user has set it", key))
		}
	}
	for _, c := range n.Conditions {
		if shown := findCondition(result, c.Type); shown != nil && shown.Message != c.Message {
			list = append(list, fmt.Sprintf("the message of condition %s was truncated", c.Type))
		}
	}
	kept := slices.Concat(
		slices.DeleteFunc(slices.Clone(n.RemovedAnnotations), func(key string) bool { return !metav1.HasAnnotation(result.ObjectMeta, key) }),
		slices.DeleteFunc(slices.Clone(n.RemovedConditions), func(kind string) bool { return findCondition(result, corev1.NodeConditionType(kind)) == nil }),
	)
	if len(kept) > 0 {
		list = append(list, fmt.Sprintf("a daemon can remove only what it has written itself, so the Node keeps %v", kept))
	}
	return list
}
