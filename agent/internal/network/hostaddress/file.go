package hostaddress

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"slices"

	"github.com/picketd/picket/internal/sys/file"
)

// File is the path of the file that keeps the host's address for the next start.
type File string

// record is the content of a File.
type record struct {
	Address
	OnlyDefault bool     `json:"onlyDefault,omitempty"`
	Join        []string `json:"join"`
}

// Load returns the zero Tracker if the file does not exist, or was saved with another cluster.join.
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
	if !slices.Equal(r.Join, join) {
		return Tracker{}, nil
	}
	return Tracker{Address: r.Address, OnlyDefault: r.OnlyDefault}, nil
}

// Save writes a confirmed address unless the file has it.
func (f File) Save(t Tracker, join []string) error {
	if saved, err := f.Load(join); err == nil && saved == t {
		return nil
	}
	text, err := json.Marshal(record{Address: t.Address, OnlyDefault: t.OnlyDefault, Join: join})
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
