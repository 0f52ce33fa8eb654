package hostaddress

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"

	"github.com/picketd/picket/internal/sys/file"
)

// File is the path of the file that keeps the host's address for the next start.
type File string

// Load returns the zero Address if the file does not exist.
func (f File) Load() (Address, error) {
	text, err := os.ReadFile(string(f))
	if errors.Is(err, fs.ErrNotExist) {
		return Address{}, nil
	}
	if err != nil {
		return Address{}, err
	}
	var a Address
	if err := json.Unmarshal(text, &a); err != nil {
		return Address{}, err
	}
	return a, nil
}

// Save writes the address unless the file has it.
func (f File) Save(a Address) error {
	if saved, err := f.Load(); err == nil && saved == a {
		return nil
	}
	text, err := json.Marshal(a)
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
