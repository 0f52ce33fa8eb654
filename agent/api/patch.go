package api

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"

	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	appsv1 "k8s.io/api/apps/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"k8s.io/apimachinery/pkg/util/validation/field"
	kjson "sigs.k8s.io/json"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/spec/decodelimit"
	"github.com/picketd/picket/internal/spec/directives"
)

// maxPatchOperations is Kubernetes' own limit of a JSON patch.
const maxPatchOperations = 10000

// maxQuotedPatch bounds the bytes of a patch that an error quotes.
const maxQuotedPatch = 1000

var acceptedPatches = []string{string(types.JSONPatchType), string(types.MergePatchType), string(types.StrategicMergePatchType), string(types.ApplyYAMLPatchType)}

func init() {
	jsonpatch.AccumulatedCopySizeLimit = int64(decodelimit.Object.Bytes) // each "copy" operation could otherwise double the object
}

// readPatch returns the type, the options and the body of a patch.
func (c *call) readPatch(w http.ResponseWriter) (kind types.PatchType, opts writeOptions, body []byte, err error) {
	kind = types.PatchType(mediaType(c.Header.Get("Content-Type")))
	if _, known := patchers[kind]; !known {
		return kind, opts, nil, response.ErrUnsupportedMediaType(strings.Join(acceptedPatches, ", "))
	}
	opts, err = c.patchOptions(kind)
	if err == nil {
		body, err = c.readBody(w)
	}
	return kind, opts, body, err
}

func (o *objectWriter) patch(w http.ResponseWriter, c *call) error {
	kind, opts, body, err := c.readPatch(w)
	if err != nil {
		return err
	}
	if kind == types.ApplyYAMLPatchType {
		return o.apply(w, c, opts, body)
	}
	problems, err := checkPatch(kind, body)
	if err != nil {
		return err
	}
	return o.updateWithRetry(w, c, func(current cache.Object) (objectChange, error) {
		after, warnings, err := patchObject(c, opts, current, patchBody{body, slices.Clone(problems)}, patchers[kind])
		if err != nil {
			return objectChange{}, err
		}
		change := objectChange{object: after, requested: after.DeepCopyObject().(cache.Object), warnings: warnings, strategic: kind == types.StrategicMergePatchType}
		err = o.managePatch(c, c.fieldManager(opts), current, &change, body)
		return change, err
	})
}

// patchBody is a patch with the unknown and duplicate fields found in it.
type patchBody struct {
	text     []byte
	problems []error
}

type jsonPatchOperation struct {
	Op    string `json:"op"`
	Path  string `json:"path"`
	From  string `json:"from"`
	Value any    `json:"value"`
}

// checkPatch finds duplicate fields, of which a patch would silently drop one, and unknown fields of JSON patch operations.
func checkPatch(kind types.PatchType, body []byte) (problems []error, err error) {
	if kind == types.JSONPatchType {
		problems, err = kjson.UnmarshalStrict(body, &[]jsonPatchOperation{})
		for i, problem := range problems {
			problems[i] = fmt.Errorf("json patch %w", problem)
		}
	} else {
		problems, err = kjson.UnmarshalStrict(body, &map[string]any{})
	}
	if err != nil {
		return nil, apierrors.NewBadRequest("error decoding patch: " + err.Error())
	}
	return problems, nil
}

// errPatch returns the error for a patch that results in an invalid object. It quotes the beginning of the patch.
func errPatch(patch []byte, err error) error {
	if len(patch) > maxQuotedPatch {
		patch = append(slices.Clone(patch[:maxQuotedPatch]), "..."...)
	}
	return apierrors.NewInvalid(schema.GroupKind{}, "", field.ErrorList{field.Invalid(field.NewPath("patch"), string(patch), err.Error())})
}

// patchObject returns a patched copy of an object.
func patchObject(c *call, opts writeOptions, current cache.Object, body patchBody, apply patchFunc) (cache.Object, []string, error) {
	known := c.resource.toServedVersion(current)
	before, err := json.Marshal(known)
	if err != nil {
		return nil, nil, err
	}
	after, err := apply(before, body.text, known)
	if err != nil {
		return nil, nil, err
	}
	limits := decodelimit.Object
	if limits.JSON(before) != nil { // stored by an earlier release, or enlarged by its managed fields
		limits = decodelimit.Collection
	}
	if err := limits.JSON(after); err != nil {
		return nil, nil, errPatch(body.text, fmt.Errorf("cannot decode the patched object: %w", err))
	}
	obj, err := codecs.newObject(c.resource)
	if err != nil {
		return nil, nil, err
	}
	problems, err := codecs.decode(after, response.MediaJSON, obj)
	if err != nil {
		return nil, nil, errPatch(body.text, err)
	}
	warnings, err := opts.checkProblems(append(body.problems, problems...))
	if err != nil {
		return nil, nil, errPatch(body.text, err)
	}
	if err := c.checkNames(obj); err != nil {
		return nil, nil, err
	}
	if obj.GetResourceVersion() == current.GetResourceVersion() && !strings.Contains(string(body.text), "resourceVersion") {
		obj.SetResourceVersion("") // the patch has no precondition
	}
	return toStoredVersion(obj), warnings, nil
}

// checkProblems turns unknown and duplicate fields into an error (Strict), warnings (Warn) or nothing (Ignore).
func (o writeOptions) checkProblems(problems []error) (warnings []string, err error) {
	if len(problems) == 0 || o.fieldValidation == metav1.FieldValidationIgnore {
		return nil, nil
	}
	if o.fieldValidation == metav1.FieldValidationStrict {
		return nil, runtime.NewStrictDecodingError(problems)
	}
	return warningsOf(problems), nil
}

func warningsOf(problems []error) []string {
	var warnings []string
	for _, problem := range problems {
		warnings = append(warnings, problem.Error())
	}
	return warnings
}

// patchFunc patches a JSON document; like is an object of its type.
type patchFunc func(doc, patch []byte, like cache.Object) ([]byte, error)

// patchers are the supported patch types. Server-side apply is not a patch of a document and has its own code (apply.go).
var patchers = map[types.PatchType]patchFunc{
	types.JSONPatchType:           applyJSONPatch,
	types.MergePatchType:          applyMergePatch,
	types.StrategicMergePatchType: applyStrategicPatch,
	types.ApplyYAMLPatchType:      nil,
}

func applyJSONPatch(doc, body []byte, _ cache.Object) ([]byte, error) {
	operations, err := jsonpatch.DecodePatch(body)
	if err != nil {
		return nil, apierrors.NewBadRequest(err.Error())
	}
	if len(operations) > maxPatchOperations {
		return nil, apierrors.NewRequestEntityTooLargeError(fmt.Sprintf("The allowed maximum operations in a JSON patch is %d, got %d", maxPatchOperations, len(operations)))
	}
	out, err := recoverPatch(func() ([]byte, error) { return operations.Apply(doc) })
	if err != nil {
		return nil, response.Errorf(http.StatusUnprocessableEntity, metav1.StatusReasonInvalid, "the server rejected our request due to an error in our request: %v", err)
	}
	return out, nil
}

func applyMergePatch(doc, body []byte, _ cache.Object) ([]byte, error) {
	out, err := recoverPatch(func() ([]byte, error) { return jsonpatch.MergePatch(doc, body) })
	if err != nil {
		return nil, apierrors.NewBadRequest(err.Error())
	}
	return out, nil
}

func applyStrategicPatch(doc, body []byte, like cache.Object) ([]byte, error) {
	out, err := recoverPatch(func() ([]byte, error) { return strategicpatch.StrategicMergePatch(doc, body, like) })
	if err != nil {
		return nil, apierrors.NewBadRequest(err.Error())
	}
	if _, ok := like.(*appsv1.DaemonSet); ok {
		return directives.Resolve(out)
	}
	return out, nil
}

// recoverPatch turns a panic of the patch library into an error about the patch.
func recoverPatch(apply func() ([]byte, error)) (out []byte, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("the patch cannot be applied to the object: %v", p)
		}
	}()
	return apply()
}
