package pod

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/picketd/picket/internal/file"
)

// statusFile has the state that a restarted agent cannot get from containerd.
const statusFile = "status.json"

// checkpointFormat is the number of the format of status.json; the first release wrote no number.
const checkpointFormat = 1

// readCheckpoint reads a pod's status.json. A corrupt file is renamed and reported. A file of a newer agent, left after a rollback, is used
// as far as this release understands it, and is never renamed.
func readCheckpoint(dir, uid string) (*checkpoint, error) {
	path := filepath.Join(dir, statusFile)
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read what is known of the pod: %w", err)
	}
	s := &checkpoint{}
	err = json.Unmarshal(data, s)
	if err != nil && s.Format > checkpointFormat {
		return nil, fmt.Errorf("cannot use %s, which a newer picketd has written: %w", path, err)
	}
	if err == nil && s.UID != uid {
		err = fmt.Errorf("it speaks of pod %q", s.UID)
	}
	if err != nil {
		if aside := os.Rename(path, path+".corrupt"); aside != nil {
			err = errors.Join(err, aside)
		}
		return nil, fmt.Errorf("cannot use %s, set aside: %w", path, err)
	}
	return s, nil
}

// writeCheckpoint replaces status.json without fsync, because the start of a container must not wait for the disk.
func writeCheckpoint(dir string, s checkpoint) error {
	data, err := json.Marshal(s)
	if err != nil {
		return fmt.Errorf("cannot encode %s: %w", statusFile, err)
	}
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return fmt.Errorf("cannot make the pod's directory: %w", err)
	}
	path := filepath.Join(dir, statusFile)
	if err := file.ReplaceState(path, data, false); err != nil {
		return fmt.Errorf("cannot write %s: %w", path, err)
	}
	return nil
}
