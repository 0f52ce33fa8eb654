package main

import (
	"context"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/fsnotify/fsnotify"
)

// pollInterval is how often the file is read if there are no events. Some file systems send none, the directory may not exist yet, and in a
// chain of links only the first and the last directory are watched.
const pollInterval = 30 * time.Second

// watchFile sends a value after every change near the file; the receiver checks whether the content differs. It watches the file's
// directory and not the file, because editors, Ansible and Kubernetes replace the file. If the file is a link, it also watches the
// directory of its target.
func watchFile(ctx context.Context, path string, log *slog.Logger) <-chan struct{} {
	changed := make(chan struct{}, 1)
	watcher, err := fsnotify.NewWatcher()
	if err != nil {
		log.Warn("cannot watch the configuration file; polling it instead", "file", path, "every", pollInterval, "error", err)
		watcher = &fsnotify.Watcher{} // nil channels: no event ever
	}
	go func() {
		if err == nil {
			defer func() { _ = watcher.Close() }()
		}
		ticker := time.NewTicker(pollInterval)
		defer ticker.Stop()
		for {
			if err == nil {
				watchDirectories(watcher, path)
			}
			select { // after the watch is set, so that no change is missed
			case changed <- struct{}{}:
			default:
			}
			select {
			case <-ctx.Done():
				return
			case <-ticker.C:
			case <-watcher.Events:
			case lost := <-watcher.Errors: // the kernel dropped events: read the file
				log.Debug("missed change notifications for the directory of the configuration file", "error", lost)
			}
		}
	}()
	return changed
}

// watchDirectories adds the directories that are not watched yet. If one cannot be watched now, the next call tries again.
func watchDirectories(watcher *fsnotify.Watcher, path string) {
	_ = watcher.Add(filepath.Dir(path))
	if target, err := filepath.EvalSymlinks(path); err == nil && filepath.Dir(target) != filepath.Dir(path) {
		_ = watcher.Add(filepath.Dir(target))
	}
}
