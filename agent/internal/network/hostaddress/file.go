package hostaddress

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/picketd/picket/internal/sys/file"
)

// File is the path of the file that keeps the host's address for the next start.
type File string

// record is the content of a File.
type record struct {
	Memory
	Join []string `json:"join"` // see expand
}

// expand returns the entries of cluster.join with the content of its files. Names are not resolved, which may be impossible at a boot.
func expand(join []string) (entries []string) {
	for _, entry := range join {
		if path, isFile := strings.CutPrefix(entry, "file:"); isFile {
			text, _ := os.ReadFile(path) // the membership reports an unreadable file
			entry = string(text)
		}
		entries = append(entries, entry)
	}
	return entries
}

// Load returns the zero Memory if the file does not exist. sameSeeds is false if it was saved with other seeds.
func (f File) Load(join []string) (m Memory, sameSeeds bool, err error) {
	text, err := os.ReadFile(string(f))
	if errors.Is(err, fs.ErrNotExist) {
		return Memory{}, false, nil
	}
	if err != nil {
		return Memory{}, false, err
	}
	var r record
	if err := json.Unmarshal(text, &r); err != nil {
		return Memory{}, false, err
	}
	return r.Memory, slices.Equal(r.Join, expand(join)), nil
}

// Save writes the file unless it is current.
func (f File) Save(m Memory, join []string) error {
	if saved, sameSeeds, _ := f.Load(join); sameSeeds && saved == m {
		return nil
	}
	text, err := json.Marshal(record{Memory: m, Join: expand(join)})
	if err != nil {
		return err
	}
	return file.ReplaceState(string(f), text, true)
}

// Remove forgets the address. Unlike Save, it works on a full disk.
func (f File) Remove() error {
	if err := os.Remove(string(f)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
