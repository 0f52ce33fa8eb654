package api

import (
	"cmp"

	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
)

// Recipe makes an object whenever somebody reads it. A large fleet has a hundred thousand pods, and a recipe takes a fraction of the
// memory of a pod. Once in the cache it must never change.
type Recipe interface {
	GetNamespace() string
	GetName() string
	// Make returns a new object, with its kind and without a resourceVersion.
	Make() Object
	// Same reports whether another recipe of this name makes an equal object.
	Same(Recipe) bool
	// Excluded reports whether the selectors cannot select the object, as far as that is known without making it.
	Excluded(labels.Selector, fields.Selector) bool
	// Size is about how many bytes the recipe takes.
	Size() int
}

// entry is what the cache holds of an object: the object itself, or a Recipe. The zero entry is none.
type entry struct {
	named
	version uint64
}

// named is an Object, a Recipe, or the objectKey of one that is looked for.
type named interface {
	GetNamespace() string
	GetName() string
}

type objectKey struct{ namespace, name string }

func (k objectKey) GetNamespace() string { return k.namespace }
func (k objectKey) GetName() string      { return k.name }

// less is the order of lists: by namespace and name.
func (e entry) less(other entry) bool { return compareKeys(e.named, other.named) < 0 }

func compareKeys(a, b named) int {
	if order := cmp.Compare(a.GetNamespace(), b.GetNamespace()); order != 0 {
		return order
	}
	return cmp.Compare(a.GetName(), b.GetName())
}

// object returns the object. It must not be changed.
func (e entry) object() Object {
	if r, ok := e.named.(Recipe); ok {
		obj := r.Make()
		obj.SetResourceVersion(formatVersion(e.version))
		return obj
	}
	return e.named.(Object)
}

// withVersion returns the entry with another resourceVersion.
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
