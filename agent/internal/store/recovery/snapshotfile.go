package recovery

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"time"

	"github.com/picketd/picket/agent/internal/store/archive"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/pki"
)

// A snapshot is one line with a checksum and the header, followed by the encrypted backup: see docs/design/formats.md. The header has what
// the state file does not encrypt either, so that a loss can be named without the state key.

const snapshotFormat = 1

type header struct {
	Format int           `json:"format"`
	Time   time.Time     `json:"time"`
	Owner  archive.Owner `json:"owner"`
	// State is when the state file was created.
	State time.Time `json:"state"`
	// Key is the fingerprint of the state key.
	Key     string  `json:"key"`
	Entries []entry `json:"entries"`
}

// entry is an object or a tombstone, as it was stored at the time of a snapshot.
type entry struct {
	Key        string    `json:"key"`
	Generation uint64    `json:"generation"`
	Hash       []byte    `json:"hash"`
	Deleted    bool      `json:"deleted,omitempty"`
	Author     string    `json:"author,omitempty"`
	Time       time.Time `json:"time"`
	// Ephemeral means that the object is forgotten with its host, without a tombstone.
	Ephemeral bool `json:"ephemeral,omitempty"`
	// Revocation is set for a revocation, which a backup does not have.
	Revocation *pki.Revocation `json:"revocation,omitempty"`
}

func newCipher(stateKey []byte) (cipher.AEAD, error) {
	key, err := hkdf.Key(sha256.New, stateKey, nil, "picket snapshot", 32)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

func headerLine(text []byte) []byte {
	return fmt.Appendf(nil, "%08x %s\n", crc32.ChecksumIEEE(text), text)
}

func encodeSnapshot(h header, b backup.File, stateKey []byte) ([]byte, error) {
	var packed bytes.Buffer
	zip, _ := gzip.NewWriterLevel(&packed, gzip.BestSpeed) // the level is valid
	out, list := json.NewEncoder(zip), b.Objects
	b.Objects = nil
	err := out.Encode(b)
	for _, o := range list { // one by one, so that the text is never in memory as a whole
		err = errors.Join(err, out.Encode(o))
	}
	text, headerErr := json.Marshal(h)
	aead, keyErr := newCipher(stateKey)
	if err := errors.Join(err, zip.Close(), headerErr, keyErr); err != nil {
		return nil, err
	}
	line := headerLine(text)
	return aead.Seal(slices.Clone(line), nil, packed.Bytes(), line), nil
}

var errDamaged = errors.New("the snapshot is damaged")

func decodeHeader(line []byte) (h header, err error) {
	_, text, _ := bytes.Cut(bytes.TrimSpace(line), []byte(" "))
	if !bytes.Equal(headerLine(text), line) || json.Unmarshal(text, &h) != nil {
		return header{}, errDamaged
	}
	if h.Format > snapshotFormat {
		return header{}, errors.New("a newer picketd has written the snapshot")
	}
	return h, nil
}

func readHeader(path string) (header, error) {
	f, err := os.Open(path)
	if err != nil {
		return header{}, err
	}
	defer f.Close()
	line, _ := bufio.NewReader(f).ReadBytes('\n') // the checksum shows an error
	return decodeHeader(line)
}

// decryptSnapshot verifies a snapshot, and returns its compressed backup.
func decryptSnapshot(path string, stateKeys [][]byte) ([]byte, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	line := data[:bytes.IndexByte(data, '\n')+1]
	h, err := decodeHeader(line)
	if err != nil {
		return nil, err
	}
	key, err := h.findKey(stateKeys)
	if err != nil {
		return nil, err
	}
	aead, err := newCipher(key)
	if err != nil {
		return nil, err
	}
	sealed := data[len(line):]
	packed, err := aead.Open(sealed[:0], nil, sealed, line)
	if err != nil {
		return nil, errDamaged
	}
	return packed, nil
}

func readSnapshot(path string, stateKeys [][]byte) (b backup.File, err error) {
	packed, err := decryptSnapshot(path, stateKeys)
	if err != nil {
		return b, err
	}
	zip, err := gzip.NewReader(bytes.NewReader(packed))
	if err != nil {
		return b, err
	}
	in := json.NewDecoder(zip)
	for err = in.Decode(&b); err == nil; {
		var o backup.Object
		if err = in.Decode(&o); err == nil {
			b.Objects = append(b.Objects, o)
		}
	}
	if !errors.Is(err, io.EOF) {
		return b, err
	}
	err = b.AddChecksums(nil) // the cipher has verified the objects
	return b, err
}

func (h header) findKey(stateKeys [][]byte) ([]byte, error) {
	i := slices.IndexFunc(stateKeys, func(key []byte) bool { return pki.Fingerprint(key) == h.Key })
	if i < 0 {
		return nil, fmt.Errorf("the state key %s is missing: add it to %s, and restart picketd", h.Key, pki.FileStateKey)
	}
	return stateKeys[i], nil
}
