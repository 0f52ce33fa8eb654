// Package response writes JSON, errors and warnings as Kubernetes clients expect them.
package response

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// Errors use the reasons, codes and texts of Kubernetes: clients act on reasons and codes, and users recognize the texts.

// Errorf returns an error with a code and a reason.
func Errorf(code int, reason metav1.StatusReason, format string, args ...any) *apierrors.StatusError {
	return &apierrors.StatusError{ErrStatus: metav1.Status{
		Status: metav1.StatusFailure, Code: int32(code), Reason: reason, Message: fmt.Sprintf(format, args...),
	}}
}

// ErrNoSuchPath is the 404 for paths that are not served.
func ErrNoSuchPath() error {
	err := Errorf(http.StatusNotFound, metav1.StatusReasonNotFound, "the server could not find the requested resource")
	err.ErrStatus.Details = &metav1.StatusDetails{}
	return err
}

// ErrMethodNotAllowed sets the Allow header and returns the 405 for a non-resource path.
func ErrMethodNotAllowed(w http.ResponseWriter, r *http.Request, allowed string) error {
	w.Header().Set("Allow", allowed)
	return apierrors.NewMethodNotSupported(schema.GroupResource{Resource: r.URL.Path}, strings.ToLower(r.Method))
}

// ErrUnsupportedMediaType is the 415 for bodies.
func ErrUnsupportedMediaType(accepted string) error {
	return Errorf(http.StatusUnsupportedMediaType, metav1.StatusReasonUnsupportedMediaType,
		"the body of the request was in an unknown format - accepted media types include: %s", accepted)
}

// ErrNotAcceptable is the 406.
func ErrNotAcceptable() error {
	return Errorf(http.StatusNotAcceptable, metav1.StatusReasonNotAcceptable,
		"only the following media types are accepted: application/json, application/yaml")
}

// ErrUnknownEventList refuses a watch of events that does not start at a recorded list; clients list again.
func ErrUnknownEventList(version uint64) error {
	return apierrors.NewResourceExpired(fmt.Sprintf("too old resource version: %d does not belong to a recent list of events", version))
}

// ErrTooNew refuses a list at a version that does not exist yet; clients retry.
func ErrTooNew(version, current uint64) error {
	err := apierrors.NewTimeoutError(fmt.Sprintf("Too large resource version: %d, current: %d", version, current), 1)
	err.ErrStatus.Details.Causes = []metav1.StatusCause{{Type: metav1.CauseTypeResourceVersionTooLarge, Message: "Too large resource version"}}
	return err
}

// ErrModified is the 409 for a change that is based on an older object.
func ErrModified(gr schema.GroupResource, name string) error {
	return apierrors.NewConflict(gr, name, errors.New("the object has been modified; please apply your changes to the latest version and try again"))
}

// StatusOf converts any error to a metav1.Status. An error without a status becomes a 500.
func StatusOf(err error) metav1.Status {
	var status apierrors.APIStatus
	if !errors.As(err, &status) {
		status = apierrors.NewInternalError(err)
	}
	s := status.Status()
	s.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "Status"}
	s.Status = cmp.Or(s.Status, metav1.StatusFailure)
	if s.Code == 0 {
		s.Code = http.StatusInternalServerError
	}
	return s
}
