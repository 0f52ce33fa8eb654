package recipes

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestSearchReadsEachFileOnce(t *testing.T) {
	const value = "ABCDEFGHIJKLMNOP1234"
	linked, others := t.TempDir(), t.TempDir()
	err := errors.Join(
		os.WriteFile(filepath.Join(linked, "a"), []byte(value), 0o600),
		os.Link(filepath.Join(linked, "a"), filepath.Join(linked, "b")),
		os.WriteFile(filepath.Join(others, "a copy"), []byte(value), 0o600),
		os.WriteFile(filepath.Join(others, "clean"), []byte("nothing"), 0o600),
	)
	if err != nil {
		t.Fatal(err)
	}
	out, err := exec.CommandContext(t.Context(), "sh", "-ec", Search(value, linked, others)).CombinedOutput()
	files := strings.Split(strings.TrimSpace(string(out)), "\n")
	slices.Sort(files)
	if err != nil || len(files) != 2 || filepath.Dir(files[0]) != linked || files[1] != filepath.Join(others, "a copy") {
		t.Errorf("got %q and %v, want one name of the linked file, and its copy", files, err)
	}
}
