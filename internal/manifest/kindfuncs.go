package manifest

import "k8s.io/apimachinery/pkg/util/validation/field"

// kindFuncs has the parts of Default, Validate and Warnings that are specific to the kind with the type T. Each function may be nil.
type kindFuncs[T Object] struct {
	defaults func(T)
	validate func(obj, old T) field.ErrorList // old is nil on create
	warnings func(T) []Warning
	// ownMetadataWarnings is true if metadataWarnings does not apply to the kind.
	ownMetadataWarnings bool
}

// objectFuncs is a kindFuncs of any type.
type objectFuncs interface {
	setDefaults(obj Object)
	errorsOf(obj, old Object) field.ErrorList
	warningsOf(obj Object) []Warning
}

func (f kindFuncs[T]) setDefaults(obj Object) {
	if f.defaults != nil {
		f.defaults(obj.(T))
	}
}

func (f kindFuncs[T]) errorsOf(obj, old Object) field.ErrorList {
	if f.validate == nil {
		return nil
	}
	was, _ := old.(T)
	return f.validate(obj.(T), was)
}

func (f kindFuncs[T]) warningsOf(obj Object) (warnings []Warning) {
	if f.warnings != nil {
		warnings = f.warnings(obj.(T))
	}
	if f.ownMetadataWarnings {
		return warnings
	}
	return append(warnings, metadataWarnings(obj)...)
}

// withUpdate combines the validation of every write with that of updates.
func withUpdate[T any](always func(*T) field.ErrorList, update func(obj, old *T) field.ErrorList) func(obj, old *T) field.ErrorList {
	return func(obj, old *T) field.ErrorList {
		if old == nil {
			return always(obj)
		}
		return append(always(obj), update(obj, old)...)
	}
}

// ifChanged skips a validation for updates that change only metadata. It is for kinds that earlier releases stored unvalidated.
func ifChanged[T interface {
	comparable
	Object
}](validate func(obj, old T) field.ErrorList) func(obj, old T) field.ErrorList {
	return func(obj, old T) field.ErrorList {
		var none T
		if old != none && equalIgnoringMetadata(obj, old) {
			return nil
		}
		return validate(obj, old)
	}
}
