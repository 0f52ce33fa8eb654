package filesync

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/agent/internal/store/registry"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// Consumer applies the files of the manifests directory (manifest.Directory) through the loop, and remembers their errors.
type Consumer struct {
	manager *Manager

	mu     sync.Mutex
	errors map[string]manifest.Errors // by path; empty for a file without errors

	// applied are the applied files, by path. lastMessage is the last published message about outdated files. Only calls from
	// manifest.Directory use these fields.
	applied     map[string]*appliedFile
	lastMessage string
	rechecked   map[[sha256.Size]byte]time.Time // by the hash of a refused file, see findMovedTags

	dropping  sync.Mutex // guards announced and the changes of State.Dropped
	announced bool       // see announceDropped
}

// NewConsumer returns a Consumer that has not seen a file yet.
func NewConsumer(m *Manager) *Consumer {
	return &Consumer{
		manager: m, errors: map[string]manifest.Errors{}, applied: map[string]*appliedFile{}, rechecked: map[[sha256.Size]byte]time.Time{},
	}
}

// Applied returns the hash of the content that was last applied here from a path.
func (f *Consumer) Applied(path string) (hash [sha256.Size]byte, known bool) {
	file, known := f.manager.State.Applied(path)
	return file.Hash, known
}

// Keep forgets the files that no longer exist, and reports which of their objects remain. If the disk is full, a later call retries. Keep
// compares the other files with the objects in effect.
func (f *Consumer) Keep(paths []string) {
	defer f.compareAll(paths)
	f.listFiles(paths)
	gone, err := f.forgetFiles(paths)
	if err != nil {
		f.manager.Log.Error("cannot record that manifest files were removed", "error", err)
		return
	}
	for path, file := range gone {
		var left []string
		for _, key := range slices.Sorted(maps.Keys(file.Older)) {
			ref, _ := objects.RefOf(key)
			if _, there := f.manager.Cache.Get(objects.Resources[ref.Kind], ref.Namespace, ref.Name); there {
				left = append(left, ref.String())
			}
		}
		if len(left) > 0 {
			f.manager.Events.Record(f.manager.Node.Reference(), corev1.EventTypeNormal, reasons.ManifestRemoved,
				fmt.Sprintf("%s was removed, but its objects still exist: %s. To delete the objects that no other file defines, run: picket prune", path, strings.Join(left, ", ")))
		}
	}
}

// Apply writes all of the file's objects or none. The record that the file was applied is saved outside the loop. If that record is lost,
// the file is applied again, which changes nothing.
func (f *Consumer) Apply(ctx context.Context, c manifest.FileChange) error {
	before, _ := f.manager.State.Applied(c.Path)
	for _, object := range c.File.Objects {
		if ds, ok := object.(*appsv1.DaemonSet); ok {
			f.manager.tags.Digests.PrefetchLocal(ctx, ds)
		}
	}
	older, err := f.write(ctx, c, before, nil)
	if moved := f.findMovedTags(ctx, c, apierrors.IsInvalid(err)); len(moved) > 0 {
		older, err = f.write(ctx, c, before, moved)
	}
	if err != nil {
		return err
	}
	for _, s := range c.File.Skipped {
		f.manager.Log.Info("skipping a manifest object that has no effect in picket", "file", c.Path, "object", s.String())
		f.manager.Events.Record(f.manager.Node.Reference(), corev1.EventTypeNormal, reasons.ManifestSkipped,
			fmt.Sprintf("%s: skipped %s, which has no effect in picket", filepath.Base(c.Path), s))
	}
	for _, w := range c.File.Warnings {
		f.manager.Log.Warn("manifest sets a field that picket ignores", "file", c.Path, "object", w.Ref.String(), "field", w.Field, "what", w.Text)
	}
	f.SetErrors(c.Path, nil)
	f.applied[c.Path] = &appliedFile{hash: c.Hash, objects: c.File.Objects}
	f.compareFile(f.applied[c.Path], 0)
	f.reportOutdated()
	if err := f.dropRemoved(c.Path, before.Older, older); err != nil {
		return err
	}
	if err := f.sharePositions(c, older); err != nil {
		return err
	}
	return f.manager.State.SetApplied(c.Path, state.AppliedFile{Format: state.AppliedFormat, Hash: c.Hash, Older: older})
}

// write calls WriteFile in the loop.
func (f *Consumer) write(ctx context.Context, c manifest.FileChange, before state.AppliedFile, moved registry.MovedTags) (state.Contents, error) {
	var older state.Contents
	var written []manifest.Ref
	m := f.manager
	write := func() (err error) {
		older, written, err = m.WriteFile(c.Path, before, c.File.Objects)
		return err
	}
	claimed := m.withClaim(c, write)
	if err := m.Do(ctx, func() error {
		return m.registry.WithMovedTags(moved, func() error { return m.RetryOnConflict(claimed) })
	}); err != nil {
		return nil, err
	}
	m.reportWrites(c.Path, written)
	return older, nil
}

// Report stores the errors of a file, or of the directory itself, and publishes them to all hosts.
func (f *Consumer) Report(path string, errs manifest.Errors) {
	f.SetErrors(path, errs)
	f.manager.hosts.ReportProblem(context.Background(), condition.ManifestsInvalid, reasons.InvalidManifest, f.ErrorSummary())
	if len(errs) == 0 {
		f.manager.Log.Info("manifest is valid again", "file", path)
		return
	}
	for _, e := range errs {
		f.manager.Warn(reasons.InvalidManifest, e)
	}
}

// SetErrors records the errors of a file without publishing them.
func (f *Consumer) SetErrors(path string, errs manifest.Errors) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.errors[path] = errs
}

// listFiles gives each file an entry, also if it was applied before the agent started. It removes the empty entries of other paths.
func (f *Consumer) listFiles(paths []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.errors, func(_ string, errs manifest.Errors) bool { return len(errs) == 0 })
	for _, path := range paths {
		if _, listed := f.errors[path]; !listed {
			f.errors[path] = nil
		}
	}
}

func (f *Consumer) hasErrors(path string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.errors[path]) > 0
}

const maxErrorsShown = 3 // of a host's manifests

// ErrorSummary returns the message of the condition: the first error of each file, then the other errors; "" if there are none. It lists
// the files whose errors are omitted.
func (f *Consumer) ErrorSummary() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	var first, others manifest.Errors
	var paths, messages []string
	for _, path := range slices.Sorted(maps.Keys(f.errors)) {
		if errs := f.errors[path]; len(errs) > 0 {
			first, others, paths = append(first, errs[0]), append(others, errs[1:]...), append(paths, filepath.Base(path))
		}
	}
	all := slices.Concat(first, others)
	for _, e := range all[:min(len(all), maxErrorsShown)] {
		messages = append(messages, nodes.Shorten(e.Error()))
	}
	if more := len(all) - maxErrorsShown; more > 0 {
		text := fmt.Sprintf("%d more errors are in the host's events", more)
		if len(paths) > maxErrorsShown {
			text += ", including errors in " + nodes.Shorten(strings.Join(paths[maxErrorsShown:], ", "))
		}
		messages = append(messages, text)
	}
	return strings.Join(messages, "; ")
}

// ErrorCounts returns the number of errors of every file, for metrics.
func (f *Consumer) ErrorCounts() map[string]int {
	f.mu.Lock()
	defer f.mu.Unlock()
	counts := make(map[string]int, len(f.errors))
	for path, errs := range f.errors {
		counts[path] = len(errs)
	}
	return counts
}
