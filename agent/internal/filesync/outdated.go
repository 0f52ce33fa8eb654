package filesync

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/manifest/filemerge"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/internal/text/oneline"
)

const (
	// OutdatedAfter is how long after another change of its objects a file counts as outdated. Until then, a newer file may be on its way.
	OutdatedAfter = 10 * time.Minute
	// deletedAfter replaces OutdatedAfter for a deletion, because a daemon no longer runs. It leaves time for picket replace --force.
	deletedAfter = 2 * time.Second
	// maxOutdatedMessage limits the message about outdated files, in bytes. All hosts store it.
	maxOutdatedMessage = 4096
)

// appliedFile is a manifest file that was applied here, and the result of comparing it with the objects in effect.
type appliedFile struct {
	hash     [sha256.Size]byte
	objects  []manifest.Object
	invalid  bool              // an earlier release applied it
	compared []cluster.Version // of the objects at the last comparison
	outdated string            // how the file's objects were changed since; "" if they are in effect
}

// NoteDeletion makes RescanAfterDeletions compare the files with the objects soon.
func (m *Manager) NoteDeletion() {
	chans.Signal(m.deletions)
}

// RescanAfterDeletions runs until ctx ends.
func (m *Manager) RescanAfterDeletions(ctx context.Context, directory *manifest.Directory) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.deletions:
		}
		if !chans.Sleep(ctx, deletedAfter) {
			return
		}
		if scan, _ := directory.LastScan(); len(scan.Objects) > 0 {
			_ = directory.ScanNow(ctx) // it fails only when ctx is done
		}
	}
}

// compareAll finds the files that are not in effect, and publishes them. paths are all existing files, sorted.
func (f *Consumer) compareAll(paths []string) {
	maps.DeleteFunc(f.applied, func(path string, _ *appliedFile) bool {
		_, there := slices.BinarySearch(paths, path)
		return !there
	})
	for _, path := range paths {
		applied, known := f.manager.State.Applied(path)
		if cached := f.applied[path]; known && (cached == nil || cached.hash != applied.Hash) {
			file := manifest.CheckFile(path)
			if file.Hash != applied.Hash {
				continue // it is about to be applied
			}
			f.applied[path] = &appliedFile{hash: file.Hash, objects: file.File.Objects, invalid: len(file.Errors) > 0}
		}
		if cached := f.applied[path]; cached != nil {
			if known && !cached.invalid && !f.hasErrors(path) {
				f.addSkipped(path, applied, cached.objects)
			}
			f.compareFile(cached, OutdatedAfter)
		}
	}
	f.reportOutdated()
}

func (f *Consumer) reportOutdated() {
	var entries []string
	var first string
	for _, path := range slices.Sorted(maps.Keys(f.applied)) {
		if text := f.applied[path].outdated; text != "" {
			entries, first = append(entries, filepath.Base(path)+": "+text), cmp.Or(first, path)
		}
	}
	for i, size := 0, 0; i < len(entries); i++ {
		size += len(entries[i])
		if size > maxOutdatedMessage {
			entries = append(entries[:i], fmt.Sprintf("%d more files", len(entries)-i))
			break
		}
	}
	message := oneline.Of(strings.Join(entries, "; "))
	if message != "" {
		message += ". To restore the content of a file, run picket apply -f " + first + " on a door. " +
			"To keep the change, remove or update the file on every host that has it"
	}
	if message != f.lastMessage {
		f.manager.hosts.ReportProblem(context.Background(), condition.ManifestsOutdated, reasons.ManifestOutdated, message)
		f.lastMessage = message
	}
}

// compareFile compares a file with the objects in effect, unless they are unchanged since the last comparison, or an object has changed
// more recently than patience and none is deleted.
func (f *Consumer) compareFile(file *appliedFile, patience time.Duration) {
	var versions []cluster.Version
	var outdated []string
	isRecent, isDeleted := false, false
	for _, object := range file.objects {
		now, _ := f.manager.Store.Get(objects.Key(manifest.RefOf(object)))
		age := f.manager.Now().Sub(now.Time)
		versions = append(versions, now.Version)
		isRecent, isDeleted = isRecent || age < patience, isDeleted || (now.Deleted && age >= deletedAfter)
	}
	mayBeReplaced := file.outdated == "" && isRecent && !isDeleted
	if mayBeReplaced || slices.Equal(versions, file.compared) {
		return
	}
	for _, object := range file.objects {
		if now, exists := f.manager.Store.Get(objects.Key(manifest.RefOf(object))); exists && !isApplied(now, object) && !isRolledBack(now, object) {
			outdated = append(outdated, fmt.Sprintf("%s was %s", manifest.RefOf(object), describeChange(now, object)))
		}
	}
	file.compared, file.outdated = versions, strings.Join(outdated, ", ")
}

// isApplied reports whether applying a file's object would change nothing except the records of earlier writes.
func isApplied(now cluster.Object, object manifest.Object) bool {
	if now.Deleted {
		return false
	}
	current, _, err := objects.Read(now)
	if err != nil || now.Withheld {
		return true // the object that cannot be read is reported elsewhere
	}
	merged, changed, err := filemerge.Apply(current, object, "")
	if err != nil || !changed {
		return err == nil
	}
	current = current.DeepCopyObject().(manifest.Object)
	for _, o := range []manifest.Object{merged, current} {
		annotations := maps.Clone(o.GetAnnotations())
		delete(annotations, corev1.LastAppliedConfigAnnotation)
		delete(annotations, revisionmeta.AnnotationFailed)
		delete(annotations, revisionmeta.AnnotationSkipped)
		o.SetAnnotations(annotations)
		o.SetManagedFields(nil)
	}
	return apiequality.Semantic.DeepEqual(merged, current)
}

func describeChange(now cluster.Object, object manifest.Object) string {
	what := "replaced"
	switch {
	case now.Deleted && now.Origin == "": // a deletion list has no author and time
		return "deleted"
	case now.Deleted:
		what = "deleted"
	case now.Content == manifest.AppliedHash(object):
		what = "changed"
	}
	return fmt.Sprintf("%s by %s at %s", what, now.Author, now.Time.UTC().Format(time.RFC3339))
}
