package pki

import (
	"path/filepath"
	"time"

	"github.com/picketd/picket/internal/file"
)

// FileStateKey holds the keys that encrypt Secrets in a host's state, in the form of FileGossipKeys: the first encrypts, all of them decrypt.
const FileStateKey = "state.key"

// ReadStateKeys reads at least one key from a file that other users cannot read. The error is fs.ErrNotExist if it is missing.
func ReadStateKeys(path string) ([][]byte, error) {
	g, err := ReadGossipKeys(path)
	return g.Keys, err
}

// FirstStateKey creates a file with one key. The error is fs.ErrExist if the file exists.
func FirstStateKey(path string, now time.Time) (keys [][]byte, err error) {
	err = withDirLock(filepath.Dir(path), func() error {
		if err := checkNotExist(path); err != nil {
			return err
		}
		g, err := GossipKeys{text: []byte("# Encrypts the Secrets in the state of picketd on this host. Without it they cannot be read.\n")}.withNewKey(now)
		if err != nil {
			return err
		}
		keys = g.Keys
		return file.Replace(path, g.text, 0o600)
	})
	return keys, err
}
