package filesync

import (
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/restored"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// isRolledBack reports whether a file's object is the last manifest of a DaemonSet that reports a failed update.
func isRolledBack(stored cluster.Object, object manifest.Object) bool {
	if _, ok := object.(*appsv1.DaemonSet); !ok || stored.Deleted {
		return false
	}
	current, _, err := objects.Read(stored)
	return err == nil && revisionmeta.HasFailed(current.(*appsv1.DaemonSet)) && manifest.WrittenHash(current) == manifest.WrittenHash(object)
}

// retries returns the DaemonSets whose unchanged manifests are applied again, because a file corrects an object that they use: those of
// the file after a rollback or an undo, and those of other files while they report a failure. On the next door the same file changes
// nothing, so the update is not repeated. For a DaemonSet of the file, a tag that has moved is a correction too. If a rollback has
// not helped, a file that only repeats the change is enough.
func (m *Manager) retries(author string, applied state.AppliedFile, wanted []manifest.Object, changes []replacement) (retries []replacement) {
	isChanged := func(ref manifest.Ref) bool { return isReplaced(changes, ref) }
	for _, ds := range core.ListCached[*appsv1.DaemonSet](m.Env, objects.Resources[manifest.KindDaemonSet]) {
		if !restored.IsPending(ds) || isChanged(manifest.RefOf(ds)) {
			continue
		}
		stored, _ := m.Store.Get(objects.Key(manifest.RefOf(ds)))
		last := lastManifest(ds)
		if last == nil || stored.Deleted {
			continue
		}
		inFile := slices.ContainsFunc(wanted, func(o manifest.Object) bool {
			return manifest.RefOf(o) == manifest.RefOf(last) && manifest.WrittenHash(o) == manifest.WrittenHash(last)
		})
		used := slices.Concat(manifest.ConfigRefs(last), manifest.NeededAccounts(last), manifest.NeededClasses(last))
		hasNewImage := inFile && m.registry.NewDigests(ds, ds.Annotations[revisionmeta.AnnotationFailed]) != nil
		isSkipped := func(o manifest.Object) bool { return m.registry.Skips(ds, manifest.RefOf(o)) }
		hasChange := inFile || slices.ContainsFunc(wanted, isSkipped)
		isRepeated := hasChange && m.repeatsLastFile(applied, wanted) && m.registry.IsVerdictInDoubt(ds)
		if !hasNewImage && !isRepeated && !slices.ContainsFunc(used, isChanged) {
			continue
		}
		if !inFile && (!revisionmeta.HasFailed(ds) || objects.HistoryOf(stored).ByHand(last) || hasOtherApplier(ds)) {
			continue
		}
		current, merged, err := m.mergeFile(author, last, stored, true)
		if err == nil && merged != nil && !restored.Overwrites(ds, merged.(*appsv1.DaemonSet), isFile) { // otherwise its file is reported as outdated
			retries = append(retries, replacement{current, merged})
		}
	}
	return retries
}

// repeatsLastFile reports whether this host has applied the same objects from the path before. A file that only arrives late, is
// renamed or returns does not.
func (m *Manager) repeatsLastFile(last state.AppliedFile, wanted []manifest.Object) bool {
	return !slices.ContainsFunc(wanted, func(o manifest.Object) bool {
		key := objects.Key(manifest.RefOf(o))
		stored, _ := m.Store.Get(key)
		older, known := last.Older[key]
		return !known || objects.HistoryOf(stored).Since(older).Index(o) != 0
	})
}

func isReplaced(changes []replacement, ref manifest.Ref) bool {
	return slices.ContainsFunc(changes, func(r replacement) bool { return manifest.RefOf(r.after) == ref })
}

func isFile(manager string) bool { return strings.HasPrefix(manager, objects.FileAuthor) }

// lastManifest decodes the last-applied annotation; nil if it has no valid manifest of the DaemonSet.
func lastManifest(ds *appsv1.DaemonSet) *appsv1.DaemonSet {
	file, err := manifest.Decode(corev1.LastAppliedConfigAnnotation, []byte(ds.Annotations[corev1.LastAppliedConfigAnnotation]))
	if err != nil || len(file.Objects) != 1 || manifest.RefOf(file.Objects[0]) != manifest.RefOf(ds) {
		return nil
	}
	return file.Objects[0].(*appsv1.DaemonSet)
}

// hasOtherApplier reports whether Helm or a server-side apply has written a DaemonSet. Neither updates the last-applied annotation.
func hasOtherApplier(ds *appsv1.DaemonSet) bool {
	return ds.Annotations["meta.helm.sh/release-name"] != "" ||
		slices.ContainsFunc(ds.ManagedFields, func(e metav1.ManagedFieldsEntry) bool { return e.Operation == metav1.ManagedFieldsOperationApply })
}
