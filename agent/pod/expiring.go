package pod

import (
	"cmp"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/picketd/picket/internal/sys/file"
)

const (
	// LogRetention is how long a log stays after the API has stopped serving it. Log shippers look for new files every 5 to 10 seconds.
	LogRetention = 30 * time.Second
	// maxExpiringLogs and maxExpiringBytes bound the logs that stay, on the whole host.
	maxExpiringLogs  = 256
	maxExpiringBytes = 512 << 20
)

// ExpiringLogs keeps the logs of old attempts and of removed pods, with their links, for LogRetention. Containers restart and pods are
// replaced faster than log shippers find their files. It is safe for concurrent use.
type ExpiringLogs struct {
	file string // persists the list across restarts of the agent; it does not exist while the list is empty
	dirs logDirs
	log  *slog.Logger

	mu   sync.Mutex
	list []expiringLog // oldest first
}

type expiringLog struct {
	logSet
	bytes int64
	until time.Time
}

// OpenExpiringLogs returns the expiring logs in the directories of cfg. Logs that an earlier agent listed in file are kept for another
// LogRetention, because the log shipper may have been stopped as well.
func OpenExpiringLogs(cfg *Config, file string, now time.Time) *ExpiringLogs {
	e := &ExpiringLogs{file: file, dirs: cfg.logDirs(), log: cfg.Log}
	var sets []logSet
	data, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(data, &sets)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		e.log.Warn("cannot read the list of expiring logs; logs of removed pods may remain on disk", "file", file, "error", err)
		return e
	}
	for _, s := range sets {
		if s.isValid() {
			e.list = append(e.list, expiringLog{s, e.dirs.size(s), now.Add(LogRetention)})
		}
	}
	return e
}

// add keeps a set of logs for LogRetention. It returns false if the caller has to remove the set: e is nil, a removed pod has written
// nothing, or the list cannot be saved, as on a full disk.
func (e *ExpiringLogs) add(s logSet, now time.Time) bool {
	if e == nil {
		return false
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if slices.ContainsFunc(e.list, func(l expiringLog) bool { return l.logSet == s }) {
		return true
	}
	bytes := e.dirs.size(s)
	if bytes == 0 && s.isWholePod() {
		return false
	}
	e.list = append(e.list, expiringLog{s, bytes, now.Add(LogRetention)})
	if err := e.save(); err != nil {
		e.log.Warn("removing an old log early, because the list of expiring logs cannot be saved", "log", s, "error", err)
		e.list = e.list[:len(e.list)-1]
		return false
	}
	e.enforceLimits()
	return true
}

// enforceLimits removes logs early until the list is within its bounds. For space the largest go first, because the log of a container that
// crashed before a log shipper found it is usually small.
func (e *ExpiringLogs) enforceLimits() {
	for {
		total := int64(0)
		for _, l := range e.list {
			total += l.bytes
		}
		victim := logSet{}
		switch {
		case total > maxExpiringBytes:
			victim = slices.MaxFunc(e.list, func(a, b expiringLog) int { return cmp.Compare(a.bytes, b.bytes) }).logSet
		case len(e.list) > maxExpiringLogs:
			victim = e.list[0].logSet
		default:
			return
		}
		e.log.Warn("removing an old log early, because the logs that are kept for log shippers exceed the limit", "log", victim, "logs", len(e.list), "bytes", total)
		e.remove(func(l expiringLog) bool { return l.logSet == victim })
	}
}

// Expire removes the logs whose time is over. Call it every few seconds.
func (e *ExpiringLogs) Expire(now time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.list = append(e.list, e.remove(func(l expiringLog) bool { return !now.Before(l.until) })...)
}

// reclaimPath removes expiring logs at the path of a new attempt's log. A pod's uid and an attempt's number can be used again after the
// loss of the agent's state. The new attempt would append to the old log, and lose its own when that expires.
func (e *ExpiringLogs) reclaimPath(attempt logSet) {
	if e == nil {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.remove(func(l expiringLog) bool { return l.contains(attempt.String()) })
}

// remove deletes the matching logs and takes them off the list. It returns the logs that it could not delete.
func (e *ExpiringLogs) remove(match func(expiringLog) bool) (failed []expiringLog) {
	before := len(e.list)
	e.list = slices.DeleteFunc(e.list, func(l expiringLog) bool {
		if !match(l) {
			return false
		}
		if err := e.dirs.remove(l.logSet); err != nil {
			e.log.Warn("cannot remove an old log", "log", l.logSet, "error", err)
			failed = append(failed, l)
		}
		return true
	})
	if len(e.list) < before && len(failed) == 0 {
		if err := e.save(); err != nil {
			e.log.Warn("cannot save the list of expiring logs", "error", err)
		}
	}
	return failed
}

// save writes the list without fsync, because the restart of a container must not wait for the disk.
func (e *ExpiringLogs) save() error {
	if len(e.list) == 0 {
		return os.RemoveAll(e.file)
	}
	sets := make([]logSet, 0, len(e.list))
	for _, l := range e.list {
		sets = append(sets, l.logSet)
	}
	data, err := json.Marshal(sets)
	if err != nil {
		return err
	}
	return file.ReplaceState(e.file, data, false)
}

// filesOf returns the files of a container's expiring attempts.
func (e *ExpiringLogs) filesOf(pod, container string) (paths []string) {
	if e == nil {
		return nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, l := range e.list {
		if l.Pod == pod && l.Container == container {
			for _, name := range e.dirs.listFiles(l.logSet) {
				paths = append(paths, filepath.Join(e.dirs.pods, name))
			}
		}
	}
	return paths
}
