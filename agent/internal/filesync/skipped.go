package filesync

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/manifest/clustercidr"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// skippedKinds are the kinds that the releases up to f29c854 skip in a manifest file.
var skippedKinds = []string{
	manifest.KindServiceAccount, "Role", "RoleBinding", "ClusterRole", "ClusterRoleBinding", manifest.KindRuntimeClass,
	manifest.KindService, manifest.KindServiceCIDR, clustercidr.Kind,
}

// addSkipped creates the objects that an earlier release skipped when it applied a file. It does not apply the whole file again, because
// that could undo later changes and restart pods. The next scan of the directory retries after a failure.
func (f *Consumer) addSkipped(path string, record state.AppliedFile, all []manifest.Object) {
	m := f.manager
	skipped := slices.DeleteFunc(slices.Clone(all), func(o manifest.Object) bool {
		ref := manifest.RefOf(o)
		_, applied := record.Older[objects.Key(ref)]
		return applied || !slices.Contains(skippedKinds, ref.Kind)
	})
	if len(skipped) == 0 {
		return
	}
	older := state.Contents{}
	maps.Copy(older, record.Older)
	for _, o := range skipped {
		older[objects.Key(manifest.RefOf(o))] = nil
	}
	var written []manifest.Ref
	err := m.Do(context.Background(), func() error {
		if m.CheckWritable(core.AnyKey) != nil {
			return nil // a plain host leaves it to the doors
		}
		return m.RetryOnConflict(func() (err error) {
			_, written, err = m.WriteFile(path, record, slices.DeleteFunc(slices.Clone(skipped), m.isStored))
			return err
		})
	})
	if err == nil {
		m.reportWrites(path, written)
		record.Older = older
		err = m.State.SetApplied(path, record)
	}
	if err != nil {
		m.ReportFailure(reasons.InvalidManifest, fmt.Errorf("cannot create the objects of %s that an earlier release skipped: %w", path, err))
	}
}

// isStored reports whether the fleet has an object, or has deleted it.
func (m *Manager) isStored(o manifest.Object) bool {
	_, stored := m.Store.Get(objects.Key(manifest.RefOf(o)))
	return stored
}
