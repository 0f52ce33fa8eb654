package api

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/spec/droppedfields"
)

// apply handles a server-side apply. It creates the object if it does not exist.
func (o *objectWriter) apply(w http.ResponseWriter, c *call, opts writeOptions, body []byte) error {
	wanted, warnings, err := decodeManifest(body, opts)
	if err != nil {
		return err
	}
	for range writeAttempts {
		err = o.updateWithRetry(w, c, func(current cache.Object) (objectChange, error) {
			return c.appliedChange(opts, current, wanted, warnings)
		})
		if !apierrors.IsNotFound(err) || c.sub != nil || !slices.Contains(c.resource.Verbs, verbCreate) {
			return err
		}
		if err = o.createApplied(w, c, opts, wanted, warnings); !apierrors.IsAlreadyExists(err) {
			return err
		}
	}
	return err
}

// decodeManifest decodes the applied YAML or JSON. The result is unstructured, because a missing field differs from a zero value.
func decodeManifest(body []byte, opts writeOptions) (*unstructured.Unstructured, []string, error) {
	wanted := &unstructured.Unstructured{}
	if err := yaml.Unmarshal(body, &wanted.Object); err != nil {
		return nil, nil, apierrors.NewBadRequest("error decoding patch: " + yamlText(err))
	}
	if opts.fieldValidation == metav1.FieldValidationIgnore {
		return wanted, nil, nil
	}
	err := yaml.UnmarshalStrict(body, &map[string]any{})
	switch {
	case err == nil:
		return wanted, nil, nil
	case opts.fieldValidation == metav1.FieldValidationStrict:
		return nil, nil, apierrors.NewBadRequest("error strict decoding patch: " + err.Error())
	default:
		return wanted, yamlProblems(err), nil
	}
}

// yamlProblems splits a multi-line YAML error into one message per line.
func yamlProblems(err error) []string {
	_, list, several := strings.Cut(err.Error(), "unmarshal errors:\n")
	if !several {
		return []string{err.Error()}
	}
	lines := strings.Split(list, "\n")
	for i := range lines {
		lines[i] = strings.TrimSpace(lines[i])
	}
	return lines
}

// appliedChange returns the change that a manifest makes to an object.
func (c *call) appliedChange(opts writeOptions, current cache.Object, wanted *unstructured.Unstructured, warnings []string) (objectChange, error) {
	after, err := c.mergeRestored(opts, current, wanted)
	if err != nil {
		return objectChange{}, err
	}
	requested, err := codecs.newObject(c.resource)
	if err != nil {
		return objectChange{}, err
	}
	if err := runtime.DefaultUnstructuredConverter.FromUnstructured(wanted.Object, requested); err != nil {
		return objectChange{}, apierrors.NewBadRequest("error decoding patch: " + err.Error())
	}
	return objectChange{object: after, requested: droppedfields.Requested(toStoredVersion(requested)), warnings: slices.Clone(warnings)}, nil
}

// mergeApplied merges a manifest into an object. It fails on conflicts with other managers and on invalid manifests.
func (c *call) mergeApplied(opts writeOptions, current cache.Object, wanted *unstructured.Unstructured) (cache.Object, error) {
	fields, err := fieldManagerFor(c.resource.GroupVersionKind())
	if err != nil {
		return nil, err
	}
	merged, err := fields.Apply(c.resource.toServedVersion(current), wanted.DeepCopy(), opts.manager, opts.force)
	if err != nil {
		if apierrors.ReasonForError(err) == metav1.StatusReasonUnknown {
			err = apierrors.NewBadRequest(err.Error())
		}
		return nil, err
	}
	after, ok := merged.(cache.Object)
	if !ok {
		return nil, fmt.Errorf("server-side apply returned a %T, which has no metadata", merged)
	}
	if wanted.GetResourceVersion() == "" {
		after.SetResourceVersion("") // the manifest has no precondition
	}
	return toStoredVersion(after), c.checkNames(after)
}

// createApplied creates the object of a server-side apply.
func (o *objectWriter) createApplied(w http.ResponseWriter, c *call, opts writeOptions, wanted *unstructured.Unstructured, warnings []string) error {
	creation := *c
	creation.verb = verbCreate
	if err := creation.authorize(); err != nil && c.user.account == nil { // podWriter has asked RBAC
		return err
	}
	if uid := wanted.GetUID(); uid != "" {
		return apierrors.NewConflict(c.resource.GroupResource(), c.name,
			fmt.Errorf("uid mismatch: the provided object specified uid %s, and no existing object was found", uid))
	}
	if err := o.checkNamespace(c); err != nil {
		return err
	}
	empty, err := codecs.newObject(c.resource)
	if err != nil {
		return err
	}
	change, err := c.appliedChange(opts, empty, wanted, warnings)
	if err != nil {
		return err
	}
	clearServerFields(change.object)
	c.audited = creationAttrs(change.object) // the audit log reads c, not its copy
	return o.createObject(w, &creation, change)
}
