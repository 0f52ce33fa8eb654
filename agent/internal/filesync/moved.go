package filesync

import (
	"context"
	"crypto/sha256"
	"maps"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/store/registry"
	"github.com/picketd/picket/internal/manifest"
)

// recheckPause is the time between the lookups for a refused file, which every scan of the directory applies again.
const recheckPause = 5 * time.Minute

// findMovedTags looks up the tags of a file that repeats a failed update. Such a file was refused, or has the very manifest that was
// rolled back, which WriteFile skips.
func (f *Consumer) findMovedTags(ctx context.Context, c manifest.FileChange, refused bool) registry.MovedTags {
	now := f.manager.Now()
	maps.DeleteFunc(f.rechecked, func(_ [sha256.Size]byte, at time.Time) bool { return now.Sub(at).Abs() >= recheckPause })
	if _, ok := f.rechecked[c.Hash]; ok {
		return nil
	}
	var names []types.NamespacedName
	for _, object := range c.File.Objects {
		ref := manifest.RefOf(object)
		stored, _ := f.manager.Store.Get(objects.Key(ref))
		if ref.Kind == manifest.KindDaemonSet && (refused || isRolledBack(stored, object)) {
			names = append(names, types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name})
		}
	}
	if refused {
		f.rechecked[c.Hash] = now
	}
	return f.manager.tags.FindMoved(ctx, names...)
}
