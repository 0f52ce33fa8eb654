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
	Address
	OnlyDefault bool     `json:"onlyDefault,omitempty"`
	Join        []string `json:"join"` // see expand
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

// Load returns the zero Tracker if the file does not exist, or was saved with other seeds.
func (f File) Load(join []string) (Tracker, error) {
	text, err := os.ReadFile(string(f))
	if errors.Is(err, fs.ErrNotExist) {
		return Tracker{}, nil
	}
	if err != nil {
		return Tracker{}, err
	}
	var r record
	if err := json.Unmarshal(text, &r); err != nil {
		return Tracker{}, err
	}
	if !slices.Equal(r.Join, expand(join)) {
		return Tracker{}, nil
	}
	return Tracker{Address: r.Address, OnlyDefault: r.OnlyDefault}, nil
}

// Save writes a confirmed address unless the file has it.
func (f File) Save(t Tracker, join []string) error {
	if saved, err := f.Load(join); err == nil && saved == t {
		return nil
	}
	text, err := json.Marshal(record{Address: t.Address, OnlyDefault: t.OnlyDefault, Join: expand(join)})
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
