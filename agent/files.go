package agent

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/internal/state"
	"github.com/picketd/picket/agent/manifest"
)

// files applies the files of the manifests directory (manifest.Directory) through the loop, and remembers their errors.
type files struct {
	loop *loop

	mu     sync.Mutex
	errors map[string]manifest.Errors // by path; empty for a file without errors

	// applied are the files that were applied, by path. told is the last message that all hosts received about files that are not in
	// force. Only the directory's calls use these two.
	applied     map[string]*appliedFile
	lastMessage string
}

func newFiles(l *loop) *files {
	return &files{loop: l, errors: map[string]manifest.Errors{}, applied: map[string]*appliedFile{}}
}

// Applied returns the hash of the content that was last applied here from a path.
func (f *files) Applied(path string) (hash [sha256.Size]byte, known bool) {
	file, known := f.loop.state.Applied(path)
	return file.Hash, known
}

// Keep forgets the files that no longer exist, and reports which of their objects still do. If the disk is full, a later call forgets
// them. Keep compares the other files with the objects in force.
func (f *files) Keep(paths []string) {
	defer f.compareAll(paths)
	gone, err := f.loop.state.KeepApplied(paths)
	if err != nil {
		f.loop.log.Error("manifest files that are gone cannot be forgotten yet", "error", err)
		return
	}
	for path, file := range gone {
		var left []string
		for _, key := range slices.Sorted(maps.Keys(file.Older)) {
			ref, _ := objects.RefOf(key)
			if _, there := f.loop.cache.Get(resources[ref.Kind], ref.Namespace, ref.Name); there {
				left = append(left, ref.String())
			}
		}
		if len(left) > 0 {
			f.loop.events.Record(f.loop.node.Reference(), corev1.EventTypeNormal, "ManifestRemoved",
				fmt.Sprintf("%s is gone, which deletes nothing: until kubectl delete there is still %s", path, strings.Join(left, ", ")))
		}
	}
}

// Apply writes all of the file's objects or none. The loop does not wait until it is saved that the file was applied. If that is
// lost, the file is applied again, which changes nothing.
func (f *files) Apply(ctx context.Context, c manifest.FileChange) error {
	before, _ := f.loop.state.Applied(c.Path)
	var older state.Contents
	for _, object := range c.File.Objects {
		if ds, ok := object.(*appsv1.DaemonSet); ok {
			f.loop.digests.prefetchLocal(ctx, ds)
		}
	}
	err := f.loop.do(ctx, func() error {
		return f.loop.retryOnConflict(func() (err error) {
			older, err = f.loop.writeFile(c.Path, before, c.File.Objects)
			return err
		})
	})
	if err != nil {
		return err
	}
	for _, s := range c.File.Skipped {
		f.loop.log.Info("manifest has an object that does nothing here; it is left out", "file", c.Path, "object", s.String())
		f.loop.events.Record(f.loop.node.Reference(), corev1.EventTypeNormal, "ManifestSkipped",
			fmt.Sprintf("%s: %s does nothing here and is left out", filepath.Base(c.Path), s))
	}
	for _, w := range c.File.Warnings {
		f.loop.log.Warn("manifest asks for something that is not honoured", "file", c.Path, "object", w.Ref.String(), "field", w.Field, "what", w.Text)
	}
	f.setErrors(c.Path, nil)
	f.applied[c.Path] = &appliedFile{hash: c.Hash, objects: c.File.Objects}
	f.compareFile(f.applied[c.Path], 0)
	f.reportOutdated()
	return f.loop.state.SetApplied(c.Path, state.AppliedFile{Format: state.AppliedFormat, Hash: c.Hash, Older: older})
}

// Report stores the errors of a file, or of the directory itself, and publishes them to all hosts.
func (f *files) Report(path string, errs manifest.Errors) {
	f.setErrors(path, errs)
	wrong := f.errorSummary()
	_ = f.loop.do(context.Background(), func() error { f.loop.setProblem(manifest.ConditionInvalid, "InvalidManifest", wrong); return nil }) // fails when the agent ends
	if len(errs) == 0 {
		f.loop.log.Info("manifest is fine again", "file", path)
		return
	}
	for _, e := range errs {
		f.loop.warn("InvalidManifest", e)
	}
}

func (f *files) setErrors(path string, errs manifest.Errors) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.errors[path] = errs
}

const (
	maxErrorsShown = 3    // of a host's manifests
	maxMessage     = 1024 // bytes of one
)

// errorSummary returns the message for other hosts: one error of every file, then the other errors, or "" if there are none. It names the
// files whose errors do not fit in.
func (f *files) errorSummary() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	var first, others manifest.Errors
	var paths, told []string
	for _, path := range slices.Sorted(maps.Keys(f.errors)) {
		if errs := f.errors[path]; len(errs) > 0 {
			first, others, paths = append(first, errs[0]), append(others, errs[1:]...), append(paths, filepath.Base(path))
		}
	}
	all := slices.Concat(first, others)
	for _, e := range all[:min(len(all), maxErrorsShown)] {
		told = append(told, shorten(e.Error()))
	}
	if more := len(all) - maxErrorsShown; more > 0 {
		text := fmt.Sprintf("%d more are in the events of the host", more)
		if len(paths) > maxErrorsShown {
			text += ", also of " + shorten(strings.Join(paths[maxErrorsShown:], ", "))
		}
		told = append(told, text)
	}
	return strings.Join(told, "; ")
}

func shorten(text string) string {
	if len(text) > maxMessage {
		return strings.ToValidUTF8(text[:maxMessage], "") + "…"
	}
	return text
}

// errorCounts returns the number of errors of every file, for metrics.
func (f *files) errorCounts() map[string]int {
	f.mu.Lock()
	defer f.mu.Unlock()
	counts := make(map[string]int, len(f.errors))
	for path, errs := range f.errors {
		counts[path] = len(errs)
	}
	return counts
}
