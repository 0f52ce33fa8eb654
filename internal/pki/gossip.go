package pki

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/picketd/picket/internal/sys/file"
)

// FileGossipKeys holds the keys that encrypt gossip, one per line in base64. Lines that begin with # are comments.
const FileGossipKeys = "gossip.keys"

const (
	gossipKeySize = 32 // bytes: AES-256
	// maxGossipKeys bounds the keys that are tried on every unauthenticated message. A rotation needs two.
	maxGossipKeys = 8
)

// GossipKeys is a file of gossip keys.
type GossipKeys struct {
	// Keys holds at least one key; they are distinct and 32 bytes each. The first encrypts, and all of them decrypt.
	Keys [][]byte

	text []byte
}

// ParseGossipKeys parses the content of a key file. Its errors contain the line number, but never key material.
func ParseGossipKeys(text []byte) (GossipKeys, error) {
	g := GossipKeys{text: slices.Clone(text)}
	lines := make(map[string]int)
	number := 0
	for line := range strings.Lines(string(text)) {
		number++
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		key, err := base64.StdEncoding.Strict().DecodeString(line)
		switch {
		case err != nil:
			return GossipKeys{}, fmt.Errorf("line %d is not base64: a key has 44 characters and ends with =", number)
		case len(key) != gossipKeySize:
			return GossipKeys{}, fmt.Errorf("line %d contains a key of %d bytes, but keys must have %d bytes", number, len(key), gossipKeySize)
		case lines[string(key)] > 0:
			return GossipKeys{}, fmt.Errorf("line %d repeats the key in line %d: remove one of the two lines", number, lines[string(key)])
		case len(g.Keys) == maxGossipKeys:
			return GossipKeys{}, fmt.Errorf("line %d exceeds the limit of %d keys: remove the keys that no host uses as its first key", number, maxGossipKeys)
		}
		lines[string(key)] = number
		g.Keys = append(g.Keys, key)
	}
	if len(g.Keys) == 0 {
		return GossipKeys{}, errors.New("no key found: the file must have one key per line, 32 bytes in base64")
	}
	return g, nil
}

// ReadGossipKeys reads a key file, and refuses it if other users can read it. The error is fs.ErrNotExist if it is missing.
func ReadGossipKeys(path string) (GossipKeys, error) {
	text, err := readFile(path)
	if err != nil {
		return GossipKeys{}, err
	}
	if err := checkKeyFileMode(path); err != nil {
		return GossipKeys{}, err
	}
	g, err := ParseGossipKeys(text)
	if err != nil {
		return GossipKeys{}, fmt.Errorf("%s: %w", path, err)
	}
	return g, nil
}

// Text returns the content of the file, comments included.
func (g GossipKeys) Text() []byte { return slices.Clone(g.text) }

// withNewKey returns g with a new random key appended.
func (g GossipKeys) withNewKey(now time.Time) (GossipKeys, error) {
	key := make([]byte, gossipKeySize)
	_, _ = rand.Read(key) // never fails
	text := g.Text()
	if len(text) > 0 && !bytes.HasSuffix(text, []byte("\n")) {
		text = append(text, '\n')
	}
	text = fmt.Appendf(text, "# %s, made on %s\n%s\n", Fingerprint(key), formatDate(now), base64.StdEncoding.EncodeToString(key))
	return ParseGossipKeys(text)
}

// Fingerprint identifies a gossip key without revealing it, in 8 hexadecimal digits.
func Fingerprint(key []byte) string {
	sum := sha256.Sum256(append([]byte("picket gossip key\x00"), key...))
	return hex.EncodeToString(sum[:4])
}

// FirstGossipKey creates gossip.keys with one key. The error is fs.ErrExist if the file exists.
func FirstGossipKey(dir string, now time.Time) (g GossipKeys, err error) {
	err = withDirLock(dir, func() error {
		g, err = firstGossipKey(dir, now)
		return err
	})
	return g, err
}

func firstGossipKey(dir string, now time.Time) (GossipKeys, error) {
	return createKeyFile(filepath.Join(dir, FileGossipKeys), "# The first key encrypts gossip, all of them decrypt it.\n", now)
}

// createKeyFile writes a new file with a header and one key. The caller holds the directory's lock.
func createKeyFile(path, header string, now time.Time) (GossipKeys, error) {
	if err := checkNotExist(path); err != nil {
		return GossipKeys{}, err
	}
	g, err := GossipKeys{text: []byte(header)}.withNewKey(now)
	if err != nil {
		return GossipKeys{}, err
	}
	return g, file.Replace(path, g.text, 0o600)
}

// AddGossipKey appends a key to gossip.keys, so that hosts can decrypt with it before any host encrypts with it. The error is
// fs.ErrNotExist if the file is missing: a fleet whose hosts have keys must not start with a new file.
func AddGossipKey(dir string, now time.Time) (g GossipKeys, err error) {
	err = withDirLock(dir, func() error {
		path := filepath.Join(dir, FileGossipKeys)
		g, err = ReadGossipKeys(path)
		if err != nil {
			return err
		}
		if len(g.Keys) == maxGossipKeys {
			return fmt.Errorf("%s already has the maximum of %d keys: remove the keys that no host uses as its first key", path, maxGossipKeys)
		}
		g, err = g.withNewKey(now)
		if err != nil {
			return err
		}
		return file.Replace(path, g.text, 0o600)
	})
	return g, err
}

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
		g, err := createKeyFile(path, "# Encrypts the Secrets in the state of picketd on this host. Without it they cannot be read.\n", now)
		keys = g.Keys
		return err
	})
	return keys, err
}
