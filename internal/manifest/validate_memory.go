package manifest

import (
	"fmt"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// Size limits in bytes. One host keeps up to a thousand Events and Leases each in memory, with their previous states.
const (
	maxEvent = 4 << 10
	maxLease = 2 << 10
)

func validateEvent(e *corev1.Event) field.ErrorList {
	errs := validateInMemory(e, e.Size(), maxEvent)
	about := field.NewPath("involvedObject", "namespace")
	switch e.InvolvedObject.Namespace {
	case e.Namespace:
	case "":
		if e.Namespace != metav1.NamespaceDefault && e.Namespace != metav1.NamespaceSystem {
			errs = append(errs, field.Invalid(about, "", "events about cluster-scoped objects must be in the default namespace"))
		}
	default:
		errs = append(errs, field.Invalid(about, e.InvolvedObject.Namespace, "does not match event.namespace"))
	}
	return errs
}

func validateLease(l *coordinationv1.Lease) field.ErrorList {
	errs, spec := validateInMemory(l, l.Size(), maxLease), field.NewPath("spec")
	if seconds := l.Spec.LeaseDurationSeconds; seconds != nil && *seconds <= 0 {
		errs = append(errs, field.Invalid(spec.Child("leaseDurationSeconds"), *seconds, "must be greater than 0"))
	}
	if n := l.Spec.LeaseTransitions; n != nil && *n < 0 {
		errs = append(errs, field.Invalid(spec.Child("leaseTransitions"), *n, "must be greater than or equal to 0"))
	}
	return errs
}

func validateInMemory(obj metav1.Object, size, limit int) field.ErrorList {
	errs := apivalidation.ValidateObjectMetaAccessor(obj, true, apivalidation.NameIsDNSSubdomain, field.NewPath("metadata"))
	if size > limit {
		errs = append(errs, field.Forbidden(nil, fmt.Sprintf("may not be more than %d bytes (got %d)", limit, size)))
	}
	return errs
}
