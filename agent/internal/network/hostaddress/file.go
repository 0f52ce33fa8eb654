package hostaddress

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"net/netip"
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

// expand returns the entries of cluster.join with the content of its files.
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

// Load returns the zero Memory if the file does not exist. If the host no longer has any seeds, as after it has left its fleet, Load
// removes the file.
func (f File) Load(join []string) (Memory, error) {
	text, err := os.ReadFile(string(f))
	if errors.Is(err, fs.ErrNotExist) {
		return Memory{}, nil
	}
	if err != nil {
		return Memory{}, err
	}
	var r record
	if err := json.Unmarshal(text, &r); err != nil {
		return Memory{}, err
	}

	if len(join) == 0 && len(r.Join) > 0 {
		return Memory{}, f.Remove()
	}
	// Earlier releases have saved only the entries. If these were edited, all seeds count as new.
	if r.Seeds == nil && !slices.Equal(r.Join, expand(join)) {
		r.Seeds = []netip.Addr{}
	}
	return r.Memory, nil
}

// Save writes the file unless it is current.
func (f File) Save(m Memory, join []string) error {
	text, err := json.Marshal(record{Memory: m, Join: expand(join)})
	if err != nil {
		return err
	}
	if saved, err := os.ReadFile(string(f)); err == nil && bytes.Equal(saved, text) {
		return nil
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
