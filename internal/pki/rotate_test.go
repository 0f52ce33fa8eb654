package pki

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// A rotation keeps what the administrator wrote, and the comment of each key with the key.
func TestRotationOfGossipKeys(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, FileGossipKeys)
	old, err := FirstGossipKey(dir, epoch)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, append([]byte("# Ours.\n"), old.Text()...), 0o600); err != nil {
		t.Fatal(err)
	}
	added, err := AddGossipKey(dir, epoch)
	if err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{"", "00000000", added.Fingerprints()[1] + " "} {
		if _, changed, err := SwitchGossipKey(dir, key); err == nil || changed {
			t.Errorf("switched to %q", key)
		}
	}
	for i, step := range []struct {
		do      func() (GossipKeys, bool, error)
		changed bool
		keys    [][]byte
	}{
		{func() (GossipKeys, bool, error) { return SwitchGossipKey(dir, added.Fingerprints()[1]) }, true, [][]byte{added.Keys[1], added.Keys[0]}},
		{func() (GossipKeys, bool, error) { return SwitchGossipKey(dir, added.Fingerprints()[1]) }, false, [][]byte{added.Keys[1], added.Keys[0]}},
		{func() (GossipKeys, bool, error) { return DropGossipKeys(dir) }, true, added.Keys[1:]},
		{func() (GossipKeys, bool, error) { return DropGossipKeys(dir) }, false, added.Keys[1:]},
	} {
		g, changed, err := step.do()
		read, readErr := ReadGossipKeys(path)
		if err != nil || readErr != nil || changed != step.changed || !slices.EqualFunc(g.Keys, step.keys, bytes.Equal) || !bytes.Equal(read.Text(), g.Text()) {
			t.Errorf("step %d: changed %v, %v %v:\n%s", i, changed, err, readErr, read.Text())
		}
	}
	read, err := ReadGossipKeys(path)
	want := "# Ours.\n# The first key encrypts gossip, all of them decrypt it.\n# " + Fingerprint(added.Keys[1]) + ", made on 2026-01-02\n"
	if text := string(read.Text()); err != nil || !strings.HasPrefix(text, want) || strings.Count(text, "\n") != 4 {
		t.Errorf("%v: the file is\n%s", err, text)
	}
}
