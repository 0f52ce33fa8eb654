package recovery

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/pki"
)

func TestASnapshotNeedsItsKeyAndEveryByte(t *testing.T) {
	key, path := bytes.Repeat([]byte{1}, 32), filepath.Join(t.TempDir(), "snapshot")
	body := []byte(`{"password":"hunter2"}`)
	data, err := encodeSnapshot(header{Format: snapshotFormat, Key: pki.Fingerprint(key)}, backup.File{Objects: []backup.Object{{Body: body}}}, key)
	if err != nil {
		t.Fatal(err)
	}
	read := func(data []byte, keys ...[]byte) (backup.File, error) {
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
		return readSnapshot(path, keys)
	}
	if b, err := read(data, nil, key); err != nil || len(b.Objects) != 1 || !bytes.Equal(b.Objects[0].Body, body) {
		t.Fatal(b, err)
	}
	if _, err := read(data, nil); err == nil || !strings.Contains(err.Error(), pki.Fingerprint(key)) {
		t.Errorf("without the key: %v", err)
	}
	for i := range data {
		changed := bytes.Clone(data)
		changed[i] ^= 1
		for _, damaged := range [][]byte{changed, data[:i]} {
			if _, err := read(damaged, key); err == nil {
				t.Errorf("damage at byte %d is not noticed", i)
			}
		}
	}
}

func TestRotation(t *testing.T) {
	start := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	after := func(minutes int, size int64) (ages []int) {
		var files []snapshotFile
		for i := range minutes {
			files = slices.Insert(files, 0, snapshotFile{i, start.Add(time.Duration(i) * time.Minute), size})
			old := expired(files)
			files = slices.DeleteFunc(files, func(f snapshotFile) bool { return slices.Contains(old, f) })
		}
		for _, f := range files {
			ages = append(ages, minutes-1-f.number)
		}
		return ages
	}
	const day = 24 * 60
	if got, want := after(10*day, 1), []int{0, 1, 2, 3, 4, 10, 20, 60, 120, day, 2 * day, 3 * day, 4 * day, 5 * day, 6 * day}; !slices.Equal(got, want) {
		t.Errorf("the ages in minutes are %v, want %v", got, want)
	}
	if got := after(day, maxTotalSize/3); len(got) != 3 {
		t.Errorf("large snapshots: %v", got)
	}
}

// A Secret that was deleted 31 days ago is in the third snapshot, and one that was deleted yesterday in the second.
func TestSnapshotsOfAQuietFleetExpire(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Date(2027, 3, 1, 0, 0, 0, 0, time.UTC)
	files := []snapshotFile{{number: 3, time: now.Add(-day)}, {number: 2, time: now.Add(-31 * day)}, {number: 1, time: now.Add(-90 * day)}}
	for later, want := range map[time.Duration]int{-2 * day: 0, 0: 1, 30 * day: 2, 999 * day: 2} {
		if got := replacedLongAgo(files, now.Add(later)); !slices.Equal(got, files[3-want:]) {
			t.Errorf("after %s, %v expire", later, got)
		}
	}
}
