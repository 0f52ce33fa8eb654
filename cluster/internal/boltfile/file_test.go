package boltfile

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestALockedFileThatWasMovedIsNotUsed(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state.db")
	f, err := openLocked(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := checkSameFile(f, path); err != nil {
		t.Error(err)
	}
	if _, err := moveToArchive(path); err != nil {
		t.Fatal(err)
	}
	if err := checkSameFile(f, path); !errors.Is(err, errMoved) {
		t.Errorf("after it was moved: %v", err)
	}
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := checkSameFile(f, path); !errors.Is(err, errMoved) {
		t.Errorf("after another took its place: %v", err)
	}
}
