package objects

import (
	"bytes"
	"maps"
	"slices"

	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
)

// Written caches the decoded bodies of some of this door's writes, by key. An edit of a ConfigMap rewrites every DaemonSet that follows it,
// and would otherwise decode each of them four times. A nil Written caches nothing.
type Written map[string]decoded

// decoded is a body, apart from the fields that depend on the version.
type decoded struct {
	encoded []byte
	object  manifest.Object
	body    Body
}

// Add decodes a write. It skips a write with a version: that is a restored body, which may have fields that this release does not know.
func (c Written) Add(w cluster.Write) error {
	o := cluster.Object{Key: w.Key, Body: w.Body}
	if c.Has(o) || w.Version != nil {
		return nil
	}
	d, err := decode(o)
	if err == nil {
		c[w.Key] = d
	}
	return err
}

// Has reports whether an object has the body of a write. If so, it has no unknown fields.
func (c Written) Has(o cluster.Object) bool {
	d, cached := c[o.Key]
	return cached && bytes.Equal(d.encoded, o.Body)
}

// Read is the function Read. The caller owns the result, except for Body.Object and Body.Scope.
func (c Written) Read(o cluster.Object) (manifest.Object, Body, error) {
	if !c.Has(o) {
		return Read(o)
	}
	d := c[o.Key]
	d.object, d.body.Revisions = d.object.DeepCopyObject().(manifest.Object), slices.Clone(d.body.Revisions)
	for i, r := range d.body.Revisions {
		d.body.Revisions[i] = r.DeepCopy()
	}
	if t := d.body.Tentative; t != nil {
		d.body.Tentative = new(*t)
	}
	if u := d.body.Update; u != nil {
		d.body.Update = new(*u)
	}
	return d.asVersion(o)
}

// Peek is Read for a write that is not stored yet. The caller must not change the result.
func (c Written) Peek(w cluster.Write) (manifest.Object, Body, error) {
	o := cluster.Object{Key: w.Key, Body: w.Body}
	if !c.Has(o) {
		return Read(o)
	}
	return c[w.Key].object, c[w.Key].body, nil
}

// Prune removes the writes that have failed or have been replaced.
func (c Written) Prune(store Getter) {
	maps.DeleteFunc(c, func(key string, _ decoded) bool {
		stored, _ := store.Get(key)
		return !c.Has(stored)
	})
}
