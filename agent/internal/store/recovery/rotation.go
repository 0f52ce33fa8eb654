package recovery

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/picketd/picket/internal/manifest/losses"
)

const timeInName = "20060102T150405Z"

// snapshotFile is a file in the directory of snapshots. Its number orders it, because the clock may have been wrong.
type snapshotFile struct {
	number int
	time   time.Time
	size   int64
}

func (f snapshotFile) name() string {
	return fmt.Sprintf("%06d-%s%s", f.number, f.time.UTC().Format(timeInName), losses.SnapshotSuffix)
}

// listFiles returns the snapshots in a directory, the newest first.
func listFiles(dir string) (files []snapshotFile, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, e := range entries {
		var f snapshotFile
		number, date, _ := strings.Cut(strings.TrimSuffix(e.Name(), losses.SnapshotSuffix), "-")
		f.number, _ = strconv.Atoi(number) // the name of another file does not match below
		f.time, _ = time.Parse(timeInName, date)
		if info, err := e.Info(); err == nil && f.name() == e.Name() {
			f.size = info.Size()
			files = append(files, f)
		}
	}
	slices.SortFunc(files, func(a, b snapshotFile) int { return b.number - a.number })
	return files, nil
}

// retention keeps the last snapshot of each of the last count periods that have one.
var retention = []struct {
	period time.Duration
	count  int
}{{time.Second, 5}, {10 * time.Minute, 3}, {time.Hour, 3}, {24 * time.Hour, 7}}

// maxTotalSize bounds all snapshots together. It is several times the size of the largest possible snapshot.
const maxTotalSize = 256 << 20

// expired returns the files that are no longer kept. files has the newest first.
func expired(files []snapshotFile) (old []snapshotFile) {
	kept := map[int]bool{}
	for _, r := range retention {
		periods := slices.CompactFunc(slices.Clone(files), func(a, b snapshotFile) bool { return a.time.Truncate(r.period).Equal(b.time.Truncate(r.period)) })
		for _, f := range periods[:min(len(periods), r.count)] {
			kept[f.number] = true
		}
	}
	var total int64
	for i, f := range files {
		if i == 0 || (kept[f.number] && total+f.size <= maxTotalSize) {
			total += f.size
		} else {
			old = append(old, f)
		}
	}
	return old
}

// maxReplacedAge is how long a snapshot is kept after the next one was taken. It bounds how long a changed or deleted Secret stays.
const maxReplacedAge = 30 * 24 * time.Hour

// replacedLongAgo returns the files that were replaced more than maxReplacedAge ago. files has the newest first, which has the present
// objects.
func replacedLongAgo(files []snapshotFile, now time.Time) []snapshotFile {
	for i, f := range files {
		if now.Sub(f.time) > maxReplacedAge {
			return files[i+1:]
		}
	}
	return nil
}
