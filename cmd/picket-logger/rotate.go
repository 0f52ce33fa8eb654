package main

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/picketd/picket/internal/protocol/prunedlog"
)

// These are the kubelet's names: 0.log.20060102-150405, with .gz when it is compressed and .tmp while it is being compressed.
const (
	rotatedLayout    = "20060102-150405"
	compressedSuffix = ".gz"
	tempSuffix       = ".tmp"
)

type rotatedFile struct {
	timestamp string // in rotatedLayout; files are sorted by it
	path      string
}

func (r rotatedFile) isCompressed() bool { return strings.HasSuffix(r.path, compressedSuffix) }

// rotate renames the full file, removes the oldest and starts a new one. If the file cannot be renamed, it continues to grow: a log
// that is too long is better than lost lines.
func (l *logFile) rotate() {
	if l.file == nil || l.ensureOpen() != nil || l.size == 0 {
		return
	}
	old := l.rotatedFiles()
	err := os.Rename(l.path, l.path+"."+nextName(old, time.Now()))
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // if it does not exist, someone else has moved it
		l.spare += l.maxSize / 8
		return
	}
	l.spare = 0
	l.closeFile()
	_ = l.open() // flush tries again, and counts
	l.prune(l.rotatedFiles())
	l.compressor.wake()
}

// nextName returns the time in UTC. If the newest file has that time or a later one, it returns the second after the newest.
func nextName(old []rotatedFile, now time.Time) string {
	name := now.UTC().Format(rotatedLayout)
	if len(old) == 0 || old[len(old)-1].timestamp < name {
		return name
	}
	newest, err := time.Parse(rotatedLayout, old[len(old)-1].timestamp)
	if err != nil {
		return name // cannot happen: rotatedFiles has parsed it
	}
	return newest.Add(time.Second).Format(rotatedLayout)
}

// rotatedFiles returns the rotated files of this log, oldest first. A file is listed twice if it exists in both forms, because a
// logger was killed in between.
func (l *logFile) rotatedFiles() []rotatedFile {
	dir, prefix := filepath.Dir(l.path), filepath.Base(l.path)+"."
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil
	}
	var files []rotatedFile
	for _, e := range entries {
		when, ok := strings.CutPrefix(e.Name(), prefix)
		if !ok || !e.Type().IsRegular() {
			continue
		}
		when = strings.TrimSuffix(when, compressedSuffix)
		if _, err := time.Parse(rotatedLayout, when); err == nil {
			files = append(files, rotatedFile{when, filepath.Join(dir, e.Name())})
		}
	}
	slices.SortStableFunc(files, func(a, b rotatedFile) int { return strings.Compare(a.timestamp, b.timestamp) })
	return files
}

// prune removes the oldest files, so that maxFiles remain, including the current one.
func (l *logFile) prune(files []rotatedFile) {
	kept := 1
	for i := len(files) - 1; i >= 0; i-- {
		if i == len(files)-1 || files[i].timestamp != files[i+1].timestamp {
			kept++
		}
		if kept > l.maxFiles {
			if mark, err := openRegular(l.path+prunedlog.Suffix, os.O_WRONLY|os.O_CREATE, 0o640); err == nil { // else the next rotation tries again
				mark.Close()
			}
			_ = os.Remove(files[i].path) // the next rotation tries again
			_ = os.Remove(files[i].path + tempSuffix)
		}
	}
}
