package api

import (
	"cmp"

	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
)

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

// entry is a cached Object or Recipe. The zero value means no entry.
type entry struct {
	named
	version uint64
}

// named is an Object, a Recipe, or an objectKey for lookups.
type named interface {
	GetNamespace() string
	GetName() string
}

type objectKey struct{ namespace, name string }

func (k objectKey) GetNamespace() string { return k.namespace }
func (k objectKey) GetName() string      { return k.name }

// less orders entries by namespace and name.
func (e entry) less(other entry) bool { return compareKeys(e.named, other.named) < 0 }

func compareKeys(a, b named) int {
	if order := cmp.Compare(a.GetNamespace(), b.GetNamespace()); order != 0 {
		return order
	}
	return cmp.Compare(a.GetName(), b.GetName())
}

// object returns the cached object, or builds it from the Recipe. The result must not be modified.
func (e entry) object() Object {
	if r, ok := e.named.(Recipe); ok {
		obj := r.Make()
		obj.SetResourceVersion(formatVersion(e.version))
		return obj
	}
	return e.named.(Object)
}

func (e entry) withVersion(version uint64) entry {
	if obj, ok := e.named.(Object); ok {
		obj = obj.DeepCopyObject().(Object)
		obj.SetResourceVersion(formatVersion(version))
		e.named = obj
	}
	e.version = version
	return e
}

// size returns the encoded size of an object, or the size of a Recipe; 0 for no entry.
func (e entry) size() int {
	if sized, ok := e.named.(interface{ Size() int }); ok {
		return sized.Size()
	}
	return 0
}
