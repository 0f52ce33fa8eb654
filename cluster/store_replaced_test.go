package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The state file is mapped into memory, so its size is a part of a door's memory.
func TestLargeReplacedVersionsTakeLittleRoom(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state.db")
	s := openStore(t, openDB(t, path))
	if err := s.Trace(traceAll); err != nil {
		t.Fatal(err)
	}
	var versions []Object
	for i := range maxReplaced {
		versions = append(versions, put(t, s, content("web", strings.Repeat(fmt.Sprint(`{"revision": `, i, "}"), 1000)))...)
	}
	for _, want := range versions[:len(versions)-1] {
		if got, ok := s.Replaced("web", want.Version); !ok || !sameObjects([]Object{got}, []Object{want}) {
			t.Fatalf("generation %d is not kept as it was written", want.Version.Generation)
		}
	}
	if file, err := os.Stat(path); err != nil {
		t.Fatal(err)
	} else if file.Size() > maxReplacedSize/2 {
		t.Errorf("the state file has %d bytes", file.Size())
	}
}
