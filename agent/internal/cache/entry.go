package cache

import (
	"cmp"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
)

// Object is a typed API object with metadata. Once in the cache it must never be changed.
type Object interface {
	runtime.Object
	metav1.Object
}

// Recipe builds an object on demand. A large fleet has a hundred thousand pods, and a recipe needs a fraction of a pod's memory. A cached
// recipe must not be modified.
type Recipe interface {
	GetNamespace() string
	GetName() string
	// Make returns a new object, with its kind and without a resourceVersion.
	Make() Object
	// Same reports whether another recipe with the same name builds an equal object.
	Same(Recipe) bool
	// Excluded reports whether the selectors are known not to match, without building the object.
	Excluded(labels.Selector, fields.Selector) bool
	// Size returns the approximate size of the recipe in bytes.
	Size() int
}

// Entry is a cached Object or Recipe. The zero value means no entry.
type Entry struct {
	named
	version uint64
}

// named is an Object, a Recipe, or a Key for lookups.
type named interface {
	GetNamespace() string
	GetName() string
}

// Key identifies an object of a resource.
type Key struct{ Namespace, Name string }

func (k Key) GetNamespace() string { return k.Namespace }
func (k Key) GetName() string      { return k.Name }

// less orders entries by namespace and name.
func (e Entry) less(other Entry) bool { return compareKeys(e.named, other.named) < 0 }

func compareKeys(a, b named) int {
	if order := cmp.Compare(a.GetNamespace(), b.GetNamespace()); order != 0 {
		return order
	}
	return cmp.Compare(a.GetName(), b.GetName())
}

// Object returns the cached object, or builds it from the Recipe. The result must not be modified.
func (e Entry) Object() Object {
	if r, ok := e.named.(Recipe); ok {
		obj := r.Make()
		obj.SetResourceVersion(FormatVersion(e.version))
		return obj
	}
	return e.named.(Object)
}

func (e Entry) WithVersion(version uint64) Entry {
	if obj, ok := e.named.(Object); ok {
		obj = obj.DeepCopyObject().(Object)
		obj.SetResourceVersion(FormatVersion(version))
		e.named = obj
	}
	e.version = version
	return e
}

// Size returns the encoded size of an object, or the size of a Recipe; 0 for no entry.
func (e Entry) Size() int {
	if sized, ok := e.named.(interface{ Size() int }); ok {
		return sized.Size()
	}
	return 0
}

// SizeOf returns the encoded size of an object; 0 for nil.
func SizeOf(obj Object) int { return Entry{named: obj}.Size() }
