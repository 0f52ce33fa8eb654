package pki

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/picketd/picket/internal/sys/file"
)

// AnnotationGossipKeys is on every Node: the comma-separated fingerprints of the host's gossip keys. The first key encrypts.
const AnnotationGossipKeys = "picket.io/gossip-keys"

// SwitchGossipKey moves the key with this fingerprint to the top of gossip.keys, so that it encrypts. The other keys are kept.
func SwitchGossipKey(dir, fingerprint string) (g GossipKeys, changed bool, err error) {
	return changeGossipKeys(dir, func(g GossipKeys, lines [][]byte) ([][]byte, error) {
		i := slices.IndexFunc(g.Keys, func(key []byte) bool { return Fingerprint(key) == fingerprint })
		if i < 0 {
			return nil, fmt.Errorf("key %q not found: the file has the keys %v", fingerprint, g.Fingerprints())
		}
		if i == 0 {
			return lines, nil
		}
		from, to := keyLineRange(lines, g.Keys[i])
		moved := slices.Clone(lines[from:to])
		lines = slices.Delete(lines, from, to)
		first, _ := keyLineRange(lines, g.Keys[0])
		return slices.Insert(lines, first, moved...), nil
	})
}

// DropGossipKeys removes every key of gossip.keys but the first.
func DropGossipKeys(dir string) (g GossipKeys, changed bool, err error) {
	return changeGossipKeys(dir, func(g GossipKeys, lines [][]byte) ([][]byte, error) {
		for _, key := range g.Keys[1:] {
			from, to := keyLineRange(lines, key)
			lines = slices.Delete(lines, from, to)
		}
		return lines, nil
	})
}

func changeGossipKeys(dir string, change func(GossipKeys, [][]byte) ([][]byte, error)) (g GossipKeys, changed bool, err error) {
	err = withDirLock(dir, func() error {
		path := filepath.Join(dir, FileGossipKeys)
		g, err = ReadGossipKeys(path)
		if err != nil {
			return err
		}
		// Every line ends with a line break, also the last one, which may be moved.
		lines, err := change(g, bytes.SplitAfter(append(bytes.TrimRight(g.Text(), "\r\n"), '\n'), []byte("\n")))
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		next, err := ParseGossipKeys(bytes.Join(lines, nil))
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		if slices.EqualFunc(next.Keys, g.Keys, bytes.Equal) {
			return nil
		}
		g, changed = next, true
		return file.Replace(path, g.text, 0o600)
	})
	return g, changed, err
}

// keyLineRange returns the range of a key's line, including the comment above it if that contains the key's fingerprint.
func keyLineRange(lines [][]byte, key []byte) (from, to int) {
	text := []byte(base64.StdEncoding.EncodeToString(key))
	i := slices.IndexFunc(lines, func(line []byte) bool { return bytes.Equal(bytes.TrimSpace(line), text) })
	if i > 0 && bytes.HasPrefix(lines[i-1], []byte("#")) && bytes.Contains(lines[i-1], []byte(Fingerprint(key))) {
		return i - 1, i + 1
	}
	return i, i + 1
}

// Fingerprints returns the fingerprints of the keys, in order.
func (g GossipKeys) Fingerprints() []string {
	var all []string
	for _, key := range g.Keys {
		all = append(all, Fingerprint(key))
	}
	return all
}
