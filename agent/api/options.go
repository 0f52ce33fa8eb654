package api

import (
	"cmp"
	"fmt"
	"net/http"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/internalversion"
	internalvalidation "k8s.io/apimachinery/pkg/apis/meta/internalversion/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/agent/internal/cache"
)

// writeOptions are the query parameters that create, update and patch share. dryRun is a field of call.
type writeOptions struct {
	fieldValidation string
	// manager is the field manager; "" uses the client's User-Agent.
	manager string
	// force lets server-side apply take fields from other managers instead of failing with a conflict.
	force bool
}

// newWriteOptions also sets the call's dryRun; only handlers that support dry runs may call it.
func (c *call) newWriteOptions(dryRun []string, fieldValidation, manager string) writeOptions {
	c.dryRun = len(dryRun) > 0
	return writeOptions{fieldValidation: cmp.Or(fieldValidation, metav1.FieldValidationWarn), manager: manager}
}

// invalidOptions returns the 422 for invalid query parameters, as Kubernetes does: kind "CreateOptions" and so on.
func invalidOptions(kind string, errs field.ErrorList) error {
	if len(errs) == 0 {
		return nil
	}
	return apierrors.NewInvalid(schema.GroupKind{Group: metav1.GroupName, Kind: kind}, "", errs)
}

func (c *call) createOptions() (writeOptions, error) {
	var o metav1.CreateOptions
	q := c.URL.Query()
	if err := metav1.Convert_url_Values_To_v1_CreateOptions(&q, &o, nil); err != nil {
		return writeOptions{}, apierrors.NewBadRequest(err.Error())
	}
	return c.newWriteOptions(o.DryRun, o.FieldValidation, o.FieldManager), invalidOptions("CreateOptions", metavalidation.ValidateCreateOptions(&o))
}

func (c *call) updateOptions() (writeOptions, error) {
	var o metav1.UpdateOptions
	q := c.URL.Query()
	if err := metav1.Convert_url_Values_To_v1_UpdateOptions(&q, &o, nil); err != nil {
		return writeOptions{}, apierrors.NewBadRequest(err.Error())
	}
	return c.newWriteOptions(o.DryRun, o.FieldValidation, o.FieldManager), invalidOptions("UpdateOptions", metavalidation.ValidateUpdateOptions(&o))
}

func (c *call) patchOptions(patch types.PatchType) (writeOptions, error) {
	var o metav1.PatchOptions
	q := c.URL.Query()
	if err := metav1.Convert_url_Values_To_v1_PatchOptions(&q, &o, nil); err != nil {
		return writeOptions{}, apierrors.NewBadRequest(err.Error())
	}
	opts := c.newWriteOptions(o.DryRun, o.FieldValidation, o.FieldManager)
	opts.force = o.Force != nil && *o.Force
	return opts, invalidOptions("PatchOptions", metavalidation.ValidatePatchOptions(&o, patch))
}

// listOptions parses the parameters and selectors of a list, watch or deletecollection.
func (c *call) listOptions() (o metav1.ListOptions, sel cache.Selection, err error) {
	q := c.URL.Query()
	if err := metav1.Convert_url_Values_To_v1_ListOptions(&q, &o, nil); err != nil {
		return o, sel, apierrors.NewBadRequest(err.Error())
	}
	// The validation needs the internal type, and reads only these fields.
	errs := internalvalidation.ValidateListOptions(&internalversion.ListOptions{
		Watch: o.Watch, ResourceVersion: o.ResourceVersion, ResourceVersionMatch: o.ResourceVersionMatch,
		Continue: o.Continue, SendInitialEvents: o.SendInitialEvents,
	}, true)
	if len(errs) > 0 {
		return o, sel, invalidOptions("ListOptions", errs)
	}
	sel, err = newSelection(c.resource, c.namespace, o.LabelSelector, o.FieldSelector)
	sel.Only = c.only
	return o, sel, err
}

// deleteOptions parses the options of a deletion from the body, or from the query when the body is empty, as Kubernetes does.
// Unknown fields of a newer client cause a warning, not an error.
func (c *call) deleteOptions(w http.ResponseWriter) (metav1.DeleteOptions, error) {
	var o metav1.DeleteOptions
	body, err := c.readBody(w)
	if err != nil {
		return o, err
	}
	if q := c.URL.Query(); len(body) > 0 {
		problems, err := codecs.decodeOptions(body, c.Header.Get("Content-Type"), &o)
		if err != nil {
			return o, err
		}
		response.Warn(w, warningsOf(problems))
	} else if err := metav1.Convert_url_Values_To_v1_DeleteOptions(&q, &o, nil); err != nil {
		return o, apierrors.NewBadRequest(err.Error())
	}
	c.dryRun = len(o.DryRun) > 0
	return o, invalidOptions("DeleteOptions", metavalidation.ValidateDeleteOptions(&o))
}

// decodeOptions decodes DeleteOptions, which clients send with the apiVersion of any group, or with none.
func (c *codec) decodeOptions(body []byte, contentType string, o *metav1.DeleteOptions) ([]error, error) {
	decoder := c.decoder(contentType)
	if decoder == nil {
		return nil, response.ErrUnsupportedMediaType(acceptedBodies)
	}
	defaults := metav1.SchemeGroupVersion.WithKind("DeleteOptions")
	out, _, err := decoder.Decode(body, &defaults, o)
	problems, err := splitStrict(err)
	if err == nil && out != runtime.Object(o) {
		err = fmt.Errorf("expected DeleteOptions, got %T", out)
	}
	if err != nil {
		return nil, apierrors.NewBadRequest("cannot read the DeleteOptions: " + err.Error())
	}
	return problems, nil
}
