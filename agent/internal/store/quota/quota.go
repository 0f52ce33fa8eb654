// Package quota limits the objects that users store in a fleet. Every door keeps all of them in memory.
//
// The limits apply where users write: in the API, to manifest files and to a restore. They never apply to objects from other hosts or from
// the disk, so a fleet above a limit keeps working.
package quota

import (
	"fmt"
	"net/http"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
)

// The limits of a fleet. docs/reference/limits.md lists the resulting memory usage.
const (
	MaxObjects = 5000
	MaxBytes   = 64 << 20 // as stored: with the last applied manifest, managed fields, revisions and their snapshots
)

// Store is the part of cluster.Store that has the objects.
type Store interface {
	All() []cluster.Object
	Get(key string) (cluster.Object, bool)
}

// Usage is what a fleet stores, plus the writes of one transaction.
type Usage struct {
	store          Store
	counted        bool
	objects, bytes int
}

// Of returns the usage of a store. It counts only when a write makes the store larger.
func Of(store Store) *Usage { return &Usage{store: store} }

// isLimited reports whether the limits apply to a key. Nodes are exempt: a cordon must always work.
func isLimited(key string) bool {
	return (objects.IsUserKey(key) && !strings.HasPrefix(key, manifest.KindNode+"/")) || objects.IsSnapshotKey(key)
}

// AddAll is Add for each write of a transaction. If the transaction frees space as a whole, only its new objects count.
func (u *Usage) AddAll(writes []cluster.Write) error {
	growth := 0
	for _, w := range writes {
		previous, _ := u.store.Get(w.Key)
		growth += len(w.Body) - len(previous.Body)
	}
	for _, w := range writes {
		if previous, _ := u.store.Get(w.Key); growth <= 0 && (objects.IsUserObject(previous) || objects.IsSnapshotKey(w.Key)) {
			continue
		}
		if err := u.Add(w); err != nil {
			return err
		}
	}
	return nil
}

// Add counts a write, or returns the error for the user. A fleet that is already above a limit can still update every object.
func (u *Usage) Add(w cluster.Write) error {
	previous, exists := u.store.Get(w.Key)
	isNew, growth := !exists || previous.Deleted, len(w.Body)-len(previous.Body)
	if w.Deleted || !isLimited(w.Key) || previous.Withheld || growth <= 0 {
		return nil
	}
	u.countStored()
	ref, _ := objects.RefOf(w.Key)
	fix := "delete or shrink large ConfigMaps and Secrets"
	if s, ok := objects.ParseSnapshotKey(w.Key); ok { // it is a part of an update, and only its bytes count
		ref, isNew, fix = s.Source(), false, fix+", or lower the revisionHistoryLimit of the DaemonSets that use it, whose revisions have copies"
	}
	switch {
	case isNew && u.objects >= MaxObjects:
		return quotaError("%s: exceeded quota: the fleet has %d objects, and the limit is %d: delete objects that are no longer needed", ref, u.objects, MaxObjects)
	case u.bytes+growth > MaxBytes && (isNew || u.bytes <= MaxBytes):
		return quotaError("%s: exceeded quota: the fleet's objects would have %.1f MiB, and the limit is %d MiB: %s",
			ref, float64(u.bytes+growth)/(1<<20), MaxBytes>>20, fix)
	case isNew:
		u.objects++
	}
	u.bytes += growth
	return nil
}

func (u *Usage) countStored() {
	if u.counted {
		return
	}
	u.counted = true
	for _, o := range u.store.All() {
		if o.Deleted || !isLimited(o.Key) {
			continue
		}
		u.bytes += len(o.Body)
		if !objects.IsSnapshotKey(o.Key) {
			u.objects++
		}
	}
}

// quotaError returns 403 Forbidden, as Kubernetes does for a ResourceQuota.
func quotaError(format string, args ...any) error {
	return &apierrors.StatusError{ErrStatus: metav1.Status{
		Status: metav1.StatusFailure, Code: http.StatusForbidden, Reason: metav1.StatusReasonForbidden, Message: fmt.Sprintf(format, args...),
	}}
}
