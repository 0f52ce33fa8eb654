package manifest

import (
	"context"
	"crypto/sha256"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/fsnotify/fsnotify"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/poddefaults"
)

const (
	// defaultRescan is the scan interval without events. Some file systems lose events, and a missing directory has none.
	defaultRescan = 30 * time.Second
	// defaultSettle is how long the directory must be quiet after an event before it is scanned, because files are often written in several
	// steps. maxSettle bounds the delay after the first event.
	defaultSettle = 200 * time.Millisecond
	maxSettle     = 2 * time.Second
)

// FileChange is a manifest file whose content has not been applied on this host before.
type FileChange struct {
	Path string
	Hash [sha256.Size]byte // of the file's bytes
	File File
}

// DirectoryConsumer applies the files of a Directory. Its methods are not called concurrently.
type DirectoryConsumer interface {
	// Applied returns the hash of the content that was last applied on this host from the path. It survives restarts.
	Applied(path string) (hash [sha256.Size]byte, known bool)
	// Keep drops the hashes of all files not in paths, which is sorted. A removed file that reappears is applied again.
	Keep(paths []string)
	// Apply writes the file's objects and persists its path and hash. After an error, which may be an Errors, it is retried at every scan.
	Apply(ctx context.Context, change FileChange) error
	// Report is called whenever the errors of a file, or of the directory and its ignored entries, change. errs is nil once they are fixed.
	Report(path string, errs Errors)
}

// ConditionInvalid is the condition of a host's Node while its manifests directory has errors; the message lists them.
const ConditionInvalid corev1.NodeConditionType = reasons.ManifestsInvalid

// ConditionOutdated is the condition of a host's Node while the content of one of its manifest files is not in effect; the message gives
// the file and the reason.
const ConditionOutdated corev1.NodeConditionType = reasons.ManifestsOutdated

// DirectoryConfig configures a Directory. Zero durations take the defaults.
type DirectoryConfig struct {
	Path     string
	Consumer DirectoryConsumer
	Logger   *slog.Logger
	Rescan   time.Duration
	Settle   time.Duration
	// Recursive applies the manifests of subdirectories too. Without it they are reported.
	Recursive bool
}

// Directory watches a directory of manifests. A file is applied completely or not at all; a removed file deletes nothing.
type Directory struct {
	DirectoryConfig
	files       map[string]fileState
	definitions definitionIndex
	// subdirectories were found by the last scan.
	subdirectories []string
	// dirErrs is the last report about the directory itself. dir identifies the directory that is being watched.
	dirErrs string
	dir     fileStamp

	busy chan struct{} // holds a value during a scan
	last atomic.Pointer[Scan]
}

// fileState is the state of a file when it was last read.
type fileState struct {
	stamp fileStamp
	// retry forces a reread even if the stamp has not changed.
	retry bool
	errs  string // as reported
}

// NewDirectory returns a Directory; Run starts it.
func NewDirectory(cfg DirectoryConfig) *Directory {
	poddefaults.IfZero(&cfg.Rescan, defaultRescan)
	poddefaults.IfZero(&cfg.Settle, defaultSettle)
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	return &Directory{DirectoryConfig: cfg, files: map[string]fileState{}, definitions: definitionIndex{}, busy: make(chan struct{}, 1)}
}

// Run reads the directory, then again after every change in it, until ctx ends. It continues if the directory does not exist (yet) or
// cannot be watched.
func (d *Directory) Run(ctx context.Context) {
	watcher, err := fsnotify.NewWatcher()
	if err != nil {
		d.Logger.Warn("cannot watch the manifests directory; polling it instead", "path", d.Path, "every", d.Rescan, "error", err)
		watcher = &fsnotify.Watcher{} // nil channels: no event ever
	} else {
		defer func() { _ = watcher.Close() }()
	}
	for ctx.Err() == nil {
		if err == nil {
			d.watch(watcher)
		}
		settle := d.Rescan
		_ = d.exclusively(ctx, func() { // it fails only when ctx is done
			if changing := d.scan(ctx); changing {
				settle = d.Settle
			}
			if err == nil && d.watchSubdirectories(watcher) {
				settle = d.Settle // a file may have appeared between the scan and the watch
			}
		})
		d.waitForChange(ctx, watcher, settle)
	}
}

// watch adds a watch for the directory, also after it was replaced.
func (d *Directory) watch(watcher *fsnotify.Watcher) {
	info, err := os.Stat(d.Path)
	if err != nil {
		d.dir = fileStamp{}
		return
	}
	now := identityOf(info)
	if now == d.dir {
		return
	}
	if d.dir != (fileStamp{}) {
		_ = watcher.Remove(d.Path) // it fails if the old directory is gone
	}
	if err := watcher.Add(d.Path); err != nil {
		d.Logger.Error("cannot watch the manifests directory; polling it instead", "path", d.Path, "every", d.Rescan, "error", err)
		return
	}
	d.dir = now
}

// watchSubdirectories reports whether it added a watch. A subdirectory that cannot be watched is still read at every rescan.
func (d *Directory) watchSubdirectories(watcher *fsnotify.Watcher) bool {
	watched := len(watcher.WatchList())
	for _, path := range d.subdirectories {
		_ = watcher.Add(path) // does nothing if it is watched already
	}
	return len(watcher.WatchList()) > watched
}

// waitForChange returns after atMost, when the directory has settled after an event, or when ctx is done.
func (d *Directory) waitForChange(ctx context.Context, watcher *fsnotify.Watcher, atMost time.Duration) {
	rescan := time.NewTimer(atMost)
	defer rescan.Stop()
	var quiet, enough <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-rescan.C:
			return
		case <-quiet:
			return
		case <-enough:
			return
		case err := <-watcher.Errors:
			d.Logger.Warn("error while watching the manifests directory; reading it again", "path", d.Path, "error", err)
			return
		case <-watcher.Events:
			quiet = time.After(d.Settle)
			if enough == nil {
				enough = time.After(max(maxSettle, d.Settle))
			}
		}
	}
}

// scan applies the changed files. It reports whether any file was being written.
func (d *Directory) scan(ctx context.Context) (changing bool) {
	found, err := listManifests(d.Path, d.Recursive)
	missing := errors.Is(err, fs.ErrNotExist)
	switch {
	case missing: // perhaps not mounted yet: keep the hashes of its files
		found = &listing{}
	case err != nil:
		d.reportDirectory(Errors{{Source: d.Path, Text: withoutPath(err).Error()}})
		d.publishScan(Scan{}, true)
		return false // an unreadable directory is not an empty one
	}
	d.reportDirectory(found.ignored)
	d.subdirectories = found.directories
	changed := d.definitions.update(found.files)
	conflicts := d.definitions.findConflicts(found.files)
	for _, path := range slices.Sorted(maps.Keys(conflicts)) { // before Keep, so that the consumer uses nothing of these files
		d.markForRetry(path)
		d.reportFile(path, conflicts[path])
	}
	if err == nil && !found.incomplete {
		d.Consumer.Keep(found.files)
	}
	for _, path := range found.files {
		if ctx.Err() != nil {
			return false
		}
		if conflicts[path] == nil && d.syncFile(ctx, path) {
			changing = true
		}
	}
	for path := range d.files {
		if _, present := slices.BinarySearch(found.files, path); !present {
			d.reportFile(path, nil)
			delete(d.files, path)
		}
	}
	d.publishScan(Scan{Missing: missing, Changing: changing}, changed)
	return changing
}

// syncFile applies one file if it has changed.
func (d *Directory) syncFile(ctx context.Context, path string) (changing bool) {
	was, err := statManifest(path)
	state, seen := d.files[path]
	if seen && state.stamp == was && !state.retry {
		return false
	}
	state.stamp, state.retry = was, false
	d.files[path] = state
	if err == nil {
		err = d.applyFile(ctx, path, was)
	}
	if errors.Is(err, errChanging) || errors.Is(err, fs.ErrNotExist) { // it was removed after the directory was listed
		d.markForRetry(path)
		return true
	}
	d.reportFile(path, toErrors(path, err))
	return false
}

// applyFile reads, decodes and applies one file.
func (d *Directory) applyFile(ctx context.Context, path string, was fileStamp) error {
	data, err := readManifest(path, was)
	if err != nil {
		if !errors.Is(err, errChanging) {
			d.markForRetry(path) // permissions may change while the file's stamp stays the same
		}
		return err
	}
	if age := time.Since(was.modTime()); age >= 0 && age < d.Settle {
		return errChanging // the file may be partly written
	}
	if d.definitions[path].stamp != was {
		return errChanging // this content was not compared with the other files
	}
	// A file that was applied is decoded too: an earlier release may have dropped a part of it.
	file, err := Decode(path, data)
	if err != nil {
		return err
	}
	if errs := jobFileErrors(path, file); len(errs) > 0 {
		return errs
	}
	hash := sha256.Sum256(data)
	applied, known := d.Consumer.Applied(path)
	if known && applied == hash {
		return nil
	}
	if len(file.Objects)+len(file.Skipped) == 0 && !known {
		return nil // nothing to remember: a file that is created empty and then filled is still new
	}
	if err := d.Consumer.Apply(ctx, FileChange{Path: path, Hash: hash, File: file}); err != nil {
		d.markForRetry(path)
		errs := toErrors(path, err)
		for i := range errs {
			errs[i].Source = path
		}
		return errs
	}
	return nil
}

func (d *Directory) markForRetry(path string) {
	state := d.files[path]
	state.retry = true
	d.files[path] = state
}

// reportFile calls the consumer if the errors have changed.
func (d *Directory) reportFile(path string, errs Errors) {
	state := d.files[path]
	text := errs.Error()
	if text == state.errs {
		return
	}
	state.errs = text
	d.files[path] = state
	d.Consumer.Report(path, errs)
}

func (d *Directory) reportDirectory(errs Errors) {
	if text := errs.Error(); text != d.dirErrs {
		d.dirErrs = text
		d.Consumer.Report(d.Path, errs)
	}
}
